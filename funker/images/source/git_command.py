"""Runs git and translates its errors.

Git uses the user's configuration and credentials (ssh agent, credential helpers). Interactive
prompts are disabled, because the user wouldn't see them and the command would hang.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path

from funker.images.source.address import PROTOCOLS, Git
from funker.protocol.errors import FunkerError

#: Timeout for `git ls-remote`.
LIST_TIMEOUT_S = 60
#: Prints a commit's ID and subject. Unlike `git log`, it ignores the user's display settings.
SUBJECT_COMMAND = ("rev-list", "--max-count=1", "--encoding=UTF-8", "--format=%s")
#: Longer subjects of commits are truncated.
_MAX_SUBJECT_CHARS = 200
#: Timeout for fetching one commit, regardless of the repository's size.
FETCH_TIMEOUT_S = 900
#: An HTTP transfer is aborted after staying below 1 kB/s for this long.
STALL_TIMEOUT_S = 30
#: Timeout for `git describe --dirty`, which checks every file in the working tree.
_DESCRIBE_TIMEOUT_S = 5.0

# Git sets these for hooks. If Funker runs in a hook, they would point git at the hook's repository.
_HOOK_VARIABLES = (
    "GIT_DIR",
    "GIT_WORK_TREE",
    "GIT_INDEX_FILE",
    "GIT_OBJECT_DIRECTORY",
    "GIT_ALTERNATE_OBJECT_DIRECTORIES",
    "GIT_COMMON_DIR",
    "GIT_NAMESPACE",
    "GIT_PREFIX",
    "GIT_SHALLOW_FILE",
)
#: The ssh command if the user has configured none. The timeout is in seconds.
_SSH = "ssh -o ConnectTimeout=20"
#: Matches network failures in git's error output.
_UNREACHABLE = re.compile(
    r"could not resolve|name resolution|connection refused|connection reset|connection timed out"
    r"|operation timed out|failed to connect|couldn't connect|no route to host"
    r"|network is unreachable|too slow|timeout was reached|empty reply",
    re.IGNORECASE,
)
#: Matches authentication and permission failures in git's error output.
_NO_ACCESS = re.compile(
    r"could not read username|could not read password|authentication failed|permission denied"
    r"|access denied|not found|does not exist|not appear to be a git repository|returned error: 40",
    re.IGNORECASE,
)
_HOST_KEY = re.compile(r"host key verification failed", re.IGNORECASE)
#: Matches the command that git suggests, in any language, for a repository of another user.
_TRUST_COMMAND = re.compile(r"git config --global --add safe\.directory .+")
#: Boilerplate lines in git's error output, which don't describe the cause.
_BOILERPLATE = re.compile(
    r"fatal: Could not read from remote repository|Please make sure you have|and the repository "
    r"exists|^$|^warning: "
)


class FetchError(FunkerError):
    """Raised when a repository can't be fetched: no git, no such repository, no access."""


class Unreachable(FetchError):
    """Raised for a network error or timeout, after which a cached checkout can be used instead."""


def run_git(address: Git, *arguments: str, timeout: float) -> str:
    """Run git and return its output. Raises `FetchError` with git's error message."""
    command = ["git", *_settings(), *arguments]
    try:
        process = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            errors="replace",
            cwd="/",  # the current directory may be in another repository
            env=_environment(),
            start_new_session=True,  # without a controlling terminal, ssh can't prompt either
        )
    except FileNotFoundError as exc:
        raise FetchError(
            f"git is needed to fetch {address}, and is not installed",
            hint="Install it (apt install git), or give a directory.",
        ) from exc
    with process:
        try:
            output, errors = process.communicate(timeout=timeout)
        except BaseException as exc:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # also kills git's children: ssh, git-remote
            if isinstance(exc, subprocess.TimeoutExpired):
                raise Unreachable(
                    f"can't fetch {address}: no response within {timeout:g} s",
                    hint="Check the network and the address.",
                ) from exc
            raise
    if process.returncode:
        raise _failure(address, errors)
    return output


def _settings() -> list[str]:
    pairs = {
        "core.hooksPath": os.devnull,
        "core.autocrlf": "false",  # the same content on every machine
        "core.symlinks": "true",
        "http.lowSpeedLimit": "1000",
        "http.lowSpeedTime": str(STALL_TIMEOUT_S),
        "gc.auto": "0",
    }
    return [word for name, value in pairs.items() for word in ("-c", f"{name}={value}")]


def _environment() -> dict[str, str]:
    environ = {name: value for name, value in os.environ.items() if name not in _HOOK_VARIABLES}
    environ |= {
        "GIT_ALLOW_PROTOCOL": ":".join(PROTOCOLS),
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_ASKPASS": "",  # empty: neither core.askPass nor SSH_ASKPASS runs
        "SSH_ASKPASS_REQUIRE": "never",
        "GCM_INTERACTIVE": "never",
        "GIT_LFS_SKIP_SMUDGE": "1",
        "LC_ALL": "C",  # `_failure` matches the English messages
        "LANGUAGE": "C",
    }
    if "GIT_SSH_COMMAND" not in environ and "GIT_SSH" not in environ:
        environ["GIT_SSH_COMMAND"] = f"{_user_ssh_command(environ) or _SSH} -o BatchMode=yes"
    return environ


def _user_ssh_command(environ: Mapping[str, str]) -> str:
    """Return the user's `core.sshCommand`, which setting GIT_SSH_COMMAND would override."""
    process = subprocess.run(
        ["git", "config", "--get", "core.sshCommand"],
        capture_output=True,
        text=True,
        cwd="/",
        env=dict(environ),
        check=False,
    )
    return process.stdout.strip()


def _failure(address: Git, errors: str) -> FetchError:
    lines = [line.strip() for line in errors.splitlines()]
    relevant = [line for line in lines if not _BOILERPLATE.search(line)]
    reason = (relevant or lines or ["git gave no error message"])[-1]
    reason = re.sub(r"^(?:fatal|error|remote|ERROR): (?:fatal: |ERROR: )?", "", reason)
    reason = reason.replace(address.url, address.repository)
    # Strip control characters, so that a remote can't inject terminal escape sequences.
    reason = re.sub(r"[\x00-\x1f\x7f]+", " ", reason)
    if "couldn't find remote ref HEAD" in reason:
        return FetchError(
            f"{address} has no commit on its default branch",
            hint=f"Commit something, or name a branch: {address}@BRANCH.",
        )
    message = f"can't fetch {address}: {reason}"
    if _UNREACHABLE.search(errors):
        return Unreachable(message, hint="Check the network and the host's name.")
    if _HOST_KEY.search(errors):
        return FetchError(
            message, hint="Connect once with ssh, to see the host's key and trust it."
        )
    if _NO_ACCESS.search(errors):
        hint = "Check the address. For a private repository git needs a credential helper or an ssh"
        return FetchError(
            message, hint=f"{hint} key in your agent, because funker can't ask for a password."
        )
    return FetchError(message)


def subject_of(path: Path) -> str:
    """Return the subject of a directory's commit, or "" outside of a repository."""
    try:
        process = subprocess.run(
            ["git", *SUBJECT_COMMAND, "HEAD"],
            cwd=path if path.is_dir() else path.parent,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=_DESCRIBE_TIMEOUT_S,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return ""
    return parse_subject(process.stdout)


def parse_subject(output: str) -> str:
    """Return the subject in the output of `SUBJECT_COMMAND`, without control characters."""
    subject = output.partition("\n")[2].strip()[:_MAX_SUBJECT_CHARS]
    return "".join(char if char.isprintable() else " " for char in subject)


def commit_of(path: Path, *, warn: Callable[[str], object] = str) -> str:
    """Return the commit of a directory, like `9f3c2a1`, or "" outside of a repository.

    A trailing `+` marks uncommitted changes. `warn` is called if git distrusts the repository. That
    isn't overridden, because a repository's configuration can make git run programs.
    """
    directory = path if path.is_dir() else path.parent
    command = ["git", "describe", "--always", "--abbrev=7", "--dirty=+", "--exclude=*"]
    try:
        process = subprocess.run(
            command,
            cwd=directory,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=_DESCRIBE_TIMEOUT_S,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return ""
    if remedy := _TRUST_COMMAND.search(process.stderr):
        warn(
            "the version gets no commit, because git doesn't read a repository of another user. "
            f"If you trust it, run `{remedy[0]}`"
        )
    return process.stdout.strip() if process.returncode == 0 else ""
