"""Issues warnings at the line of the program that uses the SDK."""

from __future__ import annotations

import sys
import warnings
from types import FrameType


def warn_caller(text: str) -> None:
    """Issue a `UserWarning` at the first line outside this package."""
    level = 1
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_globals.get("__name__", "").startswith("funker."):
        frame = frame.f_back
        level += 1
    warnings.warn(text, stacklevel=level)
