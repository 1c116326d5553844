"""Options to suggest when an image's replicas fail to start, such as `--user root`. Pure.

They are stored in a service label, so that `funker ls` can show them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

#: Outside the reserved `funker.` prefix, so it is preserved as a user label up to release 0.2.0-1.
LABEL = "io.funker.remedies"


def label(options: Sequence[str]) -> dict[str, str]:
    """Return the label that stores these options, or {} if there are none."""
    return {LABEL: ", ".join(options)} if options else {}


def hint(labels: Mapping[str, str]) -> str:
    """Return a hint to add to a startup error, or "" if the labels suggest no option."""
    options = [f"`{option}`" for option in labels.get(LABEL, "").split(", ") if option]
    return f"Its image may need {' or '.join(options)}." if options else ""
