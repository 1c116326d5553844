"""An image before the build: name, Dockerfile and labels.

The name contains a hash of everything in the image. A patched base image, another runtime, another
Dockerfile or another source therefore rebuilds the image; nothing else does.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

LABEL_RUNTIME = "funker.runtime"
LABEL_BASE = "funker.base"
LABEL_PLATFORM = "funker.platform"
LABEL_SOURCE = "funker.source"
LABEL_HANDLER = "funker.handler"
#: Hex digits of a hash in a tag. Labels contain the whole hash.
TAG_DIGITS = 12


def has_runtime(config: Mapping[str, Any]) -> bool:
    """Return whether an image with this configuration has the runtime."""
    return LABEL_RUNTIME in (config.get("Labels") or {})


@dataclass(frozen=True)
class Plan:
    tag: str
    dockerfile: str
    labels: Mapping[str, str]  # hashes of the image and its base
    alias: str = ""  # the name of a runtime in users' own Dockerfiles: `FROM funker-python`

    def labelled(self, dockerfile: str) -> str:
        """Add the labels, which contain hashes, so that no hash can cover them."""
        pairs = " ".join(f"{key}={json.dumps(value)}" for key, value in self.labels.items())
        return f"{dockerfile}LABEL {pairs}\n"


def repository(name: str) -> str:
    """Return a function's image repository. Docker allows fewer consecutive separators than DNS."""
    return f"funker/{re.sub('[-_]{2,}', '-', name)}"


def digest(parts: Iterable[Any]) -> str:
    # JSON keeps the parts apart: ["ab"] and ["a", "b"] differ.
    return hashlib.sha256(json.dumps(list(parts)).encode()).hexdigest()


def file_digests(files: Mapping[str, bytes]) -> list[tuple[str, str]]:
    """Return each path with the hash of its content, in order."""
    return sorted((path, hashlib.sha256(data).hexdigest()) for path, data in files.items())


def join_lines(*lines: str) -> str:
    return "\n".join(lines) + "\n"
