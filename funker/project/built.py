"""Describes an image that a client with a key has built. Pure."""

from __future__ import annotations

from funker.spec.attachments import Value


class Built(Value):
    """What the controller can't tell from the image itself."""

    #: The human-readable name.
    image_name: str = ""
    #: Equal for the functions of a deploy that have the same code.
    source: str = ""
    #: The commit of a git source, and its subject.
    commit: str = ""
    subject: str = ""
    warnings: tuple[str, ...] = ()
