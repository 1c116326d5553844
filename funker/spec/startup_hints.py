"""Options to try if an image's replicas don't come up, like `--user root`. Pure.

A label keeps them at the service, for `funker ls`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

#: Looks like a user's label: earlier releases keep such labels.
LABEL = "io.funker.remedies"


def label(options: Sequence[str]) -> dict[str, str]:
    """Return the label for these options, if there are any."""
    return {LABEL: ", ".join(options)} if options else {}


def hint(labels: Mapping[str, str]) -> str:
    """Return a sentence for the error. Empty: no option is known."""
    options = [f"`{option}`" for option in labels.get(LABEL, "").split(", ") if option]
    return f"Its image may need {' or '.join(options)}." if options else ""
