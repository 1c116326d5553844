"""Records the variables whose values a build is known to put into an image, in a label. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from fnmatch import fnmatchcase

from funker.spec.function import FunctionConfig

#: Holds glob patterns, separated by spaces. Only an image with a build command or a site has it.
LABEL = "io.funker.build-variables"
#: The variables that Next.js, Vite, Create React App, Astro and others write into their bundles.
_INLINED = ("NEXT_PUBLIC_*", "VITE_*", "REACT_APP_*", "PUBLIC_*", "GATSBY_*", "VUE_APP_*")


def label(config: FunctionConfig) -> dict[str, str]:
    if config.static:  # no code runs after the build
        return {LABEL: "*"}
    if not config.build_command:
        return {}
    named = sorted({*re.findall(r"\$\{?(\w+)", config.build_command)})
    return {LABEL: " ".join((*_INLINED, *named))}


def used(labels: Mapping[str, str], names: Iterable[str]) -> list[str]:
    """Return those variables whose new value would need a build."""
    patterns = labels.get(LABEL, "").split()
    return [name for name in names if any(fnmatchcase(name, pattern) for pattern in patterns)]
