"""Options to suggest when an image's replicas fail to start, such as `--user root`. Pure.

They are stored in a service label, so that `funker ls` can show them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

#: Holds the options that may fix a failed start.
LABEL = "io.funker.remedies"
#: Matches the errors of a program that lacks root's permissions.
_mentions_permissions = re.compile(
    r"permission|not permitted|access denied|EACCES|EPERM|(as|be|requires?) root|privilege|"
    r"superuser|not writable|read-?only database|unable to open database",
    re.IGNORECASE,
).search


def label(options: Sequence[str]) -> dict[str, str]:
    """Return the label that stores these options, or {} if there are none."""
    return {LABEL: ", ".join(options)} if options else {}


def hint(labels: Mapping[str, str], output: str | None = None) -> str:
    """Return a hint to add to a startup error, or "" if no option can help.

    `output` has the error and the replica's last output. None if that isn't known.
    """
    options = [f"`{option}`" for option in labels.get(LABEL, "").split(", ") if option]
    if output is None or not _mentions_permissions(output):
        user = [option for option in options if option.startswith("`--user")]
        options = [option for option in options if option not in user]
        if output is None:
            options += [f"{option} if its log reports missing permissions" for option in user]
    return f"Its image may need {' or '.join(options)}." if options else ""
