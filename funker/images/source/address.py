"""Parses the address of a function's source. Pure.

    add/  ./jobs/add                           a directory
    add.py                                     one file
    https://HOST/PATH//SUBDIR@REF              a git repository; also http, ssh and file
    git@HOST:PATH//SUBDIR@REF                  a repository over ssh
    github.com/OWNER/REPO//SUBDIR@REF          a repository over https, on any HOST.TLD

`//` precedes a directory or file in the repository, and `@` a branch, tag or commit. The result is
safe to pass to git: it is validated against option injection, command injection and path traversal.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from funker.protocol.errors import FunkerError

#: Allowed git protocols. `ext::` would run a command, and `git://` is unauthenticated.
PROTOCOLS = ("https", "http", "ssh", "file")

_EXAMPLE = "github.com/owner/repo//sub/dir@v1"
_SYNTAX_HINT = f"Write an address like {_EXAMPLE} or git@host:owner/repo."

_HOSTNAME = r"[A-Za-z0-9](?:[A-Za-z0-9._\-]*[A-Za-z0-9])?"
_SCHEME = re.compile(r"([A-Za-z][A-Za-z0-9+.\-]*)://")
_HELPER = re.compile(r"([A-Za-z0-9][A-Za-z0-9+.\-]*)::")  # git would run git-remote-NAME
# `add@sha256:...` is an image, not a repository.
_SCP = re.compile(rf"([A-Za-z0-9_][\w.\-]*@(?!sha\d+:){_HOSTNAME}:)([^:].*)", re.A | re.S)
#: Matches the shorthand `HOST/OWNER/REPO`, which has no scheme. Captures the host.
_SHORT = re.compile(r"((?!-)(?:[A-Za-z0-9\-]+\.)+[A-Za-z]{2,})/[^/\s:]+/[^/\s:][^\s:]*", re.A)
#: Matches the `[USER@]HOST[:PORT]` part of a URL.
_AUTHORITY = re.compile(
    rf"(?:[^\s/@\-][^\s/@]*@)?(?:{_HOSTNAME}|\[[0-9A-Fa-f:.]+\])(?::\d+)?", re.A
)
#: Hosts of container registries, whose image references look like short git addresses.
_REGISTRY = re.compile(r"(?:registry(?:-\d)?\..+|(?:.+\.)?(?:docker|ghcr|gcr|quay)\.io)", re.I)
#: Hosts on which a repository is always OWNER/REPO, so a longer path must be a missing `//`.
_OWNER_REPO_HOSTS = ("github.com", "bitbucket.org")
#: The `@` before a ref. An `@` that starts a path segment is literal: `packages/@scope/add`.
_REF_SIGN = re.compile(r"(?<=[^/@])@")
#: Matches what is invalid in a branch or tag name, mostly as in `git check-ref-format`.
_BAD_IN_REF = re.compile(
    r"[\x00-\x20\x7f~^:?*\[\\]|\.\.|@\{|//|/\.|\.lock(?:/|$)|[/.]$|^[/.\-]|^@$"
)
_BAD_IN_PATH = re.compile(r"[\x00-\x1f\x7f\\]")


class AddressError(FunkerError):
    """Raised when the address of a source is malformed."""

    exit_code = 2


@dataclass(frozen=True)
class Git:
    """A directory or file in a git repository.

    `url` may contain credentials. `str()` returns a redacted address that is safe to display.
    """

    url: str
    subdir: str = ""  # relative to the repository, with slashes; "" for the whole repository
    ref: str = ""  # a branch, tag or commit; "" for the default branch

    @property
    def name(self) -> str:
        """The function's default name: the last part of the path, without `.git` or `.py`."""
        if self.subdir:
            return self.subdir.rpartition("/")[2].removesuffix(".py")
        return re.split(r"[/:]", self.url)[-1].removesuffix(".git")

    @property
    def repository(self) -> str:
        """The repository's URL without a password or token."""
        return _redacted(self.url)

    def __str__(self) -> str:
        subdir = f"//{self.subdir}" if self.subdir else ""
        ref = f"@{self.ref}" if self.ref else ""
        return f"{self.repository}{subdir}{ref}"


def is_git(text: str) -> bool:
    """Return whether the text is meant as a git address, even if it is invalid."""
    if _SCHEME.match(text) or _HELPER.match(text) or _SCP.fullmatch(text):
        return True
    short = _SHORT.fullmatch(text)
    return short is not None and not _REGISTRY.fullmatch(short[1])


def parse_source_address(text: str) -> str | Git:
    """Parse the address of a source. A local path is returned unchanged. Raises `AddressError`.

    The path needn't exist. Callers should check for an existing path first, because
    `github.com/owner/repo` could be either.
    """
    if not text or "\0" in text:
        raise AddressError("a source can't be empty", hint=f"Give a directory or {_EXAMPLE}.")
    if not is_git(text):
        return text
    if scheme := _SCHEME.match(text):
        head, path = _split_scheme(text, scheme[1].lower(), text[scheme.end() :])
    elif helper := _HELPER.match(text):
        raise AddressError(f"{text}: {helper[1]}:: addresses are not supported", hint=_SYNTAX_HINT)
    elif scp := _SCP.fullmatch(text):
        head = scp[1]
        path = scp[2]
    else:
        host, _, path = text.partition("/")
        head = f"https://{host.lower()}/"
    return _parse_git(_redacted(text), head, path)


def _split_scheme(text: str, scheme: str, rest: str) -> tuple[str, str]:
    """Split a URL into `scheme://authority/` and everything after it."""
    shown = _redacted(text)
    if scheme not in PROTOCOLS:
        raise AddressError(
            f"{shown}: {scheme}:// addresses are not supported",
            hint=f"Use one of {', '.join(f'{protocol}://' for protocol in PROTOCOLS)}.",
        )
    authority, _, path = rest.partition("/")
    if scheme == "file":
        if authority or path.startswith("/"):
            raise AddressError(
                f"{shown}: a file address needs an absolute path",
                hint="Write file:///path/to/repo//sub/dir@ref.",
            )
    elif not _AUTHORITY.fullmatch(authority):
        raise AddressError(f"{shown}: the address names no host", hint=_SYNTAX_HINT)
    elif path.startswith("/"):
        raise AddressError(f"{shown}: the address names no repository", hint=_SYNTAX_HINT)
    return f"{scheme}://{authority}/", path


def _parse_git(shown: str, head: str, rest: str) -> Git:
    # No ref contains `//`, so the first `//` ends the repository's path.
    path, separator, subdir = rest.partition("//")
    path, ref = _split_ref(path)
    if separator and ref is not None:
        directory = subdir.partition("@")[0]
        raise AddressError(
            f"{shown}: the ref comes last",
            hint=f"Write {_redacted(head)}{path}//{directory}@{ref}.",
        )
    if separator:
        subdir, ref = _split_ref(subdir)
    path = _check_path(shown, head, path.rstrip("/"))
    return Git(head + path, _check_subdir(shown, subdir), _check_ref(shown, ref))


def _split_ref(path: str) -> tuple[str, str | None]:
    sign = _REF_SIGN.search(path)
    return (path[: sign.start()], path[sign.end() :]) if sign else (path, None)


def _check_path(shown: str, head: str, path: str) -> str:
    """Return the repository's path on its host, without a leading slash."""
    if not path or path.startswith("-") or _BAD_IN_PATH.search(path):
        raise AddressError(f"{shown}: the address names no repository", hint=_SYNTAX_HINT)
    if "?" in path or "#" in path:
        raise AddressError(
            f"{shown}: ? and # have no meaning in a repository's address",
            hint=f"A branch, tag or commit follows an @, like {_EXAMPLE}.",
        )
    host = re.split(r"[/@:]", head.rstrip("/:"))[-1].lower()
    parts = path.strip("/").split("/")
    if host not in _OWNER_REPO_HOSTS or len(parts) == 2:
        return path
    if len(parts) == 1:
        raise AddressError(f"{shown}: the address names no repository", hint=_SYNTAX_HINT)
    raise AddressError(
        f"{shown}: a repository at {host} is OWNER/REPO",
        hint="Write // before a directory in the repository: "
        f"{host}/{'/'.join(parts[:2])}//sub/dir@branch.",
    )


def _check_subdir(shown: str, subdir: str) -> str:
    parts = [part for part in subdir.split("/") if part not in ("", ".")]
    if (
        ".." in parts
        or _BAD_IN_PATH.search(subdir)
        or any(segment.lower() == ".git" for segment in parts)
    ):
        raise AddressError(
            f"{shown}: {subdir} is not a directory in a repository",
            hint="Write its path from the top of the repository, like //sub/dir.",
        )
    return "/".join(parts)


def _check_ref(shown: str, ref: str | None) -> str:
    if ref is None:
        return ""
    if not ref or _BAD_IN_REF.search(ref):
        raise AddressError(
            f'{shown}: "{ref}" can\'t be a branch, tag or commit',
            hint=f"Write its name after the @, like {_EXAMPLE}.",
        )
    return ref


def _redacted(address: str) -> str:
    """Remove the password from a URL. For HTTP, also remove the user name, which may be a token."""
    address = re.sub(r"(?i)^(https?://)[^/@]*@", r"\1", address)
    return re.sub(r"(?i)^(ssh://[^/@:]*):[^/@]*@", r"\1@", address)
