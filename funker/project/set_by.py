"""What has given a deployed function one of its settings, if no file has. Pure."""

from __future__ import annotations

from enum import StrEnum, auto


class SetBy(StrEnum):
    OPTION = auto()
    #: `--env-file`, whose variables the next one replaces.
    ENV_FILE = auto()
    #: An option that has opened the function in a command without a file. `funker init` may have
    #: copied it into a file since, whose owner expects that removing it there closes the function.
    OPTION_WITHOUT_FILE = auto()
    #: `--public` up to release 0.4.0. The next deploy then closed the function, so neither keeping
    #: nor dropping that is safe to assume.
    OPTION_FOR_ONE_DEPLOY = auto()
