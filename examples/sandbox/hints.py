"""Tells a model what an error means in the sandbox, and what to do instead."""

import errno
import importlib.metadata
from pathlib import Path

import limits

#: What an error number means in the sandbox.
_BY_ERRNO = {
    errno.ENETUNREACH: "There is no network. Send data in `files`, or upload it to a session.",
    errno.EACCES: "Only the working directory and Python's packages are there.",
    errno.EFBIG: f"Files may have {limits.DISK_BYTES // limits.MIB} MiB together.",
    errno.EMFILE: f"At most {limits.OPEN_FILES} files may be open.",
    errno.EPERM: "No other process can start, not even pip.",
    errno.ENOSYS: "No other process can start, not even pip.",
}
#: Where ChatGPT's interpreter keeps files, so models often look there.
_FOREIGN_DIRECTORY = "/mnt/data"
_LISTED_NAMES = 20


def hint_for(error: BaseException, directory: Path) -> str:
    if isinstance(error, MemoryError):
        return f"A run may use {limits.MEMORY_BYTES // limits.MIB} MiB of memory."
    if isinstance(error, ImportError):
        return packages_hint()
    if isinstance(error, NameError):
        return "Variables and imports of earlier runs aren't kept."
    if isinstance(error, SyntaxError):
        return _syntax_hint((error.text or "").lstrip())
    cause = getattr(error, "reason", error)  # urllib wraps the error
    if not isinstance(cause, OSError):
        return ""
    if isinstance(cause, FileNotFoundError) or _FOREIGN_DIRECTORY in str(cause):
        return _missing_file_hint(directory)
    return _BY_ERRNO.get(cause.errno or 0, "")


def packages_hint() -> str:
    names = {package.name.lower() for package in importlib.metadata.distributions()}
    installed = ", ".join(["the standard library", *sorted(names)])
    return f"No package can be installed. Available: {installed}."


def _syntax_hint(line: str) -> str:
    if line.startswith(("%", "!")):
        return "This is plain Python: there are no magics and no shell. Use the standard library."
    return "Send only Python, without Markdown." if line.startswith("```") else ""


def _missing_file_hint(directory: Path) -> str:
    try:
        names = sorted(path.name for path in directory.iterdir() if not path.name.startswith("."))
    except OSError:  # the code has made the directory unreadable
        names = []
    listed = ", ".join(names[:_LISTED_NAMES]) + (", …" if len(names) > _LISTED_NAMES else "")
    return (
        f"Use paths relative to the working directory, which has {listed or 'no files'}. "
        "Uploads and the files of earlier runs are there only if the call has the `session` of "
        'an earlier result. session="new" starts an empty session each time.'
    )
