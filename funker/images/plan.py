"""The plan of an image: its tag, Dockerfile and labels, computed before the build.

Tags are content-addressed: they contain a hash of all build inputs. An image is therefore rebuilt
only when its base image, runtime, Dockerfile or source changes.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

#: The image label with the content hash of the runtime image.
LABEL_RUNTIME = "funker.runtime"
#: The image label with the ID of the base image.
LABEL_BASE = "funker.base"
#: The image label with the platform, such as `linux/amd64`.
LABEL_PLATFORM = "funker.platform"
#: The image label with the content hash of the build's inputs: Dockerfile, runtime and files.
LABEL_SOURCE = "funker.source"
#: The image label with the function's handler, such as `handler:handle`.
LABEL_HANDLER = "funker.handler"
#: Hex digits of the hash in a tag. Labels contain the full hash.
TAG_DIGITS = 12


def has_runtime(config: Mapping[str, Any]) -> bool:
    """Return whether an image with this configuration has the runtime."""
    return LABEL_RUNTIME in (config.get("Labels") or {})


@dataclass(frozen=True)
class Plan:
    tag: str
    dockerfile: str
    labels: Mapping[str, str]  # hashes of the image and its base
    alias: str = ""  # a runtime image's stable name for users' Dockerfiles: `FROM funker-python`

    def labelled(self, dockerfile: str) -> str:
        """Append the `LABEL` line. It is added after hashing, because it contains the hashes."""
        pairs = " ".join(f"{key}={json.dumps(value)}" for key, value in self.labels.items())
        return f"{dockerfile}LABEL {pairs}\n"


def repository(name: str) -> str:
    """Return a function's image repository. Docker allows fewer consecutive separators than DNS."""
    return f"funker/{re.sub('[-_]{2,}', '-', name)}"


def tag_of(name: str, content_hash: str) -> str:
    """Return the tag of a function's image."""
    return f"{repository(name)}:{content_hash[:TAG_DIGITS]}"


def digest(parts: Iterable[Any]) -> str:
    # JSON preserves boundaries, so ["ab"] and ["a", "b"] hash differently.
    return hashlib.sha256(json.dumps(list(parts)).encode()).hexdigest()


def file_digests(files: Mapping[str, bytes]) -> list[tuple[str, str]]:
    """Return each path with the SHA-256 of its content, sorted by path."""
    return sorted((path, hashlib.sha256(data).hexdigest()) for path, data in files.items())


def join_lines(*lines: str) -> str:
    return "\n".join(lines) + "\n"
