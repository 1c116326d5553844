"""Exit codes and error formatting. Each error class declares its `exit_code`.

The first line of a formatted error states the problem. Details follow, such as a traceback or the
output of a build step. The last line is a hint on what to do.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

from funker.protocol.call_record import CLIENT_ERROR, SERVER_ERROR
from funker.protocol.errors import CODES, CallError, FunkerError
from funker.util.data_loss import VOLUME_HINT
from funker.util.elision import elide_middle

#: The command succeeded, or the call returned a result.
OK = 0
#: The function failed: it raised an error, responded with 400 or more, crashed, or can't be
#: loaded. Includes failed builds.
FUNCTION_FAILED = 1
#: The command line is invalid. Nothing was done.
USAGE = 2
#: `--dry-run`: the command would change something.
CHANGES_PENDING = 3
#: The key is unknown, or lacks the required permission.
NOT_AUTHORISED = 4
#: The call exceeded its timeout or its deadline.
TIMED_OUT = 124
#: The Docker engine, the network or the controller failed.
INFRASTRUCTURE_ERROR = 125
#: No function has this name.
NO_SUCH_FUNCTION = 127
#: The command was interrupted by Ctrl-C or SIGTERM.
INTERRUPTED = 130  # 128 + SIGINT, as a shell reports it

_NOEXEC_HINT = (
    "With `--isolation process` a call may write to TMPDIR, and to the paths "
    "of `--writable`. Files in /tmp can't be executed, unless you deploy with `--no-read-only`."
)
_DATABASE_HINT = (
    f"The database's directory is missing, or the function may not write there. {VOLUME_HINT}. "
    "A volume that already has files keeps its owner."
)
#: Hints for handler errors that a deploy option fixes, by lowercase fragment of the error text.
_OPTION_HINTS = {
    "permission denied: '/tmp/": _NOEXEC_HINT,
    "failed to map segment from shared object": _NOEXEC_HINT,
    "read-only file system": (
        "A function may write to its temporary directory and to its mounts. On a swarm, "
        "`funker deploy --no-read-only` allows the rest."
    ),
    "operation not permitted": (
        "A function runs without root and without capabilities. `funker deploy` adds them "
        "with `--user` and `--cap-add`."
    ),
    "unable to open database file": _DATABASE_HINT,
    "attempt to write a readonly database": _DATABASE_HINT,
    "bdbquit": "`breakpoint()` works only under `funker run` on this machine.",
    "can't start new thread": "Raise the limit with `funker deploy --limit-pids`.",
    "address already in use": "A web server has to listen on the port in the variable PORT.",
}
#: Matches EAGAIN near the start of a process or thread. A lock that is held gives the same error.
_is_out_of_processes = re.compile(
    r"(?s)(fork|spawn|thread).{0,200}resource temporarily unavailable"
).search
#: The file that lists dependencies, by lowercase fragment of a program's missing-package error.
#: Errors from Funker's own runtimes already name the file.
_DEPENDENCY_FILES = {
    "no module named '": "requirements.txt or pyproject.toml",
    "cannot find package '": "package.json",
    "cannot find module '": "package.json",
    "cannot load such file -- ": "the Gemfile",
}
#: Worded exactly like the Python runtime's hint, so that a duplicate can be detected.
_OWN_CODE_HINT = "If it is your own code, put it or a link to it into the function's directory."
_PACKAGE_HINT = "If it is a third-party package, list it in"


class UsageError(FunkerError):
    """Raised for an invalid command line, before anything was done."""

    exit_code = USAGE


def outcome_code(code: str) -> int:
    """Return the exit code for a call's outcome: `ok`, or an error's code."""
    if code in (CLIENT_ERROR, SERVER_ERROR):
        return FUNCTION_FAILED
    return OK if code == "ok" else CODES.get(code, CallError).exit_code


def describe(error: FunkerError, sources: Sequence[Path] = ()) -> Iterator[tuple[str, str]]:
    """Yield an error's lines as (kind, text): one "error", any "detail", at most one "hint".

    `sources` are the directories that the command builds.
    """
    first, *details = error.message.splitlines() or [""]
    # Not only call errors have these attributes: a failed deploy does too.
    traceback = getattr(error, "traceback", "")
    output = getattr(error, "output_tail", "")
    first = first if traceback else elide_middle(first)  # a handler's message is shown in full
    yield "error", f"{error.code}: {first}" if isinstance(error, CallError) else first
    left_out = _left_out_hint(error, sources).split()
    is_own_module = bool(left_out or _own_module_hint(error))
    for line in details:
        if not (is_own_module and line.startswith((_OWN_CODE_HINT, _PACKAGE_HINT))):
            yield "detail", line
    if isinstance(error, CallError) and error.replica:
        yield "detail", f"replica: {error.replica}"
    yield from _detail_lines("", traceback)
    # A handler that failed to load has also printed the traceback. Don't show it twice.
    yield from _detail_lines("last output:", output.replace(traceback.strip(), "").lstrip("\n"))
    hints = [*(left_out or fix_hints(error)), *error.hint.split()]
    if traceback or output:
        from funker.project.error_hints import variable_hint

        hints += variable_hint(traceback + output, _source_of(error)).split()
    if hint := " ".join(hints):
        yield "hint", elide_middle(hint)


def fix_hints(error: FunkerError) -> Iterator[str]:
    """Yield hints on the options and files that would fix a handler's error."""
    error_text = getattr(error, "traceback", "") + getattr(error, "output_tail", "")
    if error_text:  # only handler errors have a traceback or output
        error_text = f"{error.message}{error_text}".lower()
        yield from (hint for fragment, hint in _OPTION_HINTS.items() if fragment in error_text)
        if _is_out_of_processes(error_text) and not re.search(r"\bf?lock", error_text):
            yield "`funker deploy --limit-pids` allows more processes."
        if own_module := _own_module_hint(error):
            yield own_module
        elif _PACKAGE_HINT.lower() not in error_text:
            yield from (
                f"{_OWN_CODE_HINT} {_PACKAGE_HINT} {file} there, and deploy again."
                for fragment, file in _DEPENDENCY_FILES.items()
                if re.search(f"{fragment}(?![./])", error_text)  # a path is no package
            )


def _left_out_hint(error: FunkerError, sources: Sequence[Path]) -> str:
    if error.exit_code != FUNCTION_FAILED:
        return ""
    from funker.project.error_hints import left_out_hint, sources_of

    texts = (getattr(error, name, "") for name in ("message", "traceback", "output_tail"))
    return left_out_hint("\n".join(texts), sources or sources_of(getattr(error, "function", "")))


def _own_module_hint(error: FunkerError) -> str:
    from funker.project.error_hints import module_hint

    text = getattr(error, "traceback", "") + getattr(error, "output_tail", "")
    return module_hint(error.message + text, _source_of(error))


def _source_of(error: FunkerError) -> Path:
    """Return the usual directory of the function that has failed, which has its name."""
    return Path(getattr(error, "function", "") or error.message.partition(":")[0][:64])


def _detail_lines(title: str, text: str) -> Iterator[tuple[str, str]]:
    if not text.strip():
        return
    if title:
        yield "detail", title
    for line in text.rstrip().splitlines():
        yield "detail", line
