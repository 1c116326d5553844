"""Opens a function's source: a path on this machine, or a git repository.

    address ── in the cache? ──► cached files ──► check links ──► Source
                    └─ no, or -u ── fetch one commit ──┘

A fetched repository is reused from the cache until `-u` requests an update.

Repositories are untrusted, and must not get access to files on this machine. Hooks and submodules
are ignored, and a symlink that points outside the repository is an error.
"""

from __future__ import annotations

import contextlib
import difflib
import os
import re
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

from funker.images.errors import SourceError
from funker.images.files.selection import text_of
from funker.images.source.address import Git, parse_source_address
from funker.images.source.copied_files import check_copied_files, copied_files
from funker.images.source.git_cache import COMMIT, Checkout, RepositoryCache
from funker.images.source.git_command import (
    FETCH_TIMEOUT_S,
    LIST_TIMEOUT_S,
    SUBJECT_COMMAND,
    FetchError,
    parse_subject,
    run_git,
)
from funker.images.source.reader import Source, name_of, read_source
from funker.progress_log import report_progress, report_warning
from funker.spec.parse.build_options import NO_OPTIONS, BuildOptions

#: Matches the directory of a submodule in `.gitmodules`.
_SUBMODULE_PATH = re.compile(r'^\s*path\s*=\s*"?(.+?)"?\s*$', re.MULTILINE)


class NoSuchRef(SourceError):
    """Raised when the repository has no such branch, tag or commit."""


def default_name(src: str) -> str:
    """Return the default function name, the last part of the address. Raises `AddressError`."""
    address = _parse_local_first(src)
    return address.name if isinstance(address, Git) else name_of(Path(address))


def open_source(
    src: str | Path,
    *,
    update: bool = False,
    name: str | None = None,
    handler: str | None = None,
    runtime: str | None = None,
    command: str | None = None,
    options: BuildOptions = NO_OPTIONS,
) -> Source:
    """Return the source at an address (see `address`). Fetched files are cached for at least a day.

    With `update`, a cached repository is updated. Raises `AddressError` or `FetchError`, and
    `SourceError` or `SpecError` for an invalid source.
    """
    address = _parse_local_first(src)

    def read(path: str | Path, *, name: str | None, within: Path | None = None) -> Source:
        source = read_source(
            path,
            name=name,
            handler=handler,
            runtime=runtime,
            command=command,
            within=within,
            options=options,
        )
        warnings = check_copied_files(source, is_committed=within is not None)
        return replace(source, warnings=(*source.warnings, *warnings))

    if isinstance(address, Git):
        root, subject = checkout(address, update=update)
        source = _read(address, root, name=name or address.name, read=read)
        source = replace(source, commit=root.name[:7], subject=subject)
    else:
        source = read(address, name=name)
    for line in source.warnings:
        report_warning(line, source=source.location)
    return source


def checkout(address: Git, *, update: bool) -> tuple[Path, str]:
    """Return the directory with a repository's files at a ref, and the subject of their commit.

    Callers must not change the files. Raises `FetchError` or `NoSuchRef`.
    """
    cache = RepositoryCache(address.url, address.ref)
    with (
        _cache_errors(address, cache),
        cache.locked(
            lambda: report_progress(f"waiting for another command that fetches {address}")
        ),
    ):
        copy = cache.current()
        if copy is None or (update and not COMMIT.fullmatch(address.ref)):
            copy = _fetch(address, cache, copy)
        else:
            report_progress(f"using {address} {_describe_checkout(address, copy)}")
        cache.mark_used(copy.commit)
    return cache.path(copy.commit), copy.subject


def _parse_local_first(src: str | Path) -> str | Git:
    """Parse an address. An existing path takes precedence over a short git address."""
    text = str(src)
    if isinstance(src, Path) or os.path.exists(text):  # noqa: PTH110  # never raises
        return text
    return parse_source_address(text)


# Fetching


def _fetch(address: Git, cache: RepositoryCache, cached: Checkout | None) -> Checkout:
    """Fetch the ref's newest commit into the cache, unless it is the `cached` one."""
    name, commit = _resolve(address)
    if cached is None or commit != cached.commit:
        report_progress(f"fetching {address}")
        commit, subject = _fetch_files(address, name, cache)
    else:
        subject = cached.subject
    if cached is not None and commit == cached.commit:
        report_progress(f"{address} is up to date (commit {commit[:10]})")
    newest = Checkout(commit, time.time(), subject)
    cache.record(newest, repository=address.repository, ref=address.ref)
    return newest


def _resolve(address: Git) -> tuple[str, str]:
    """Return the ref's full name, and its commit if the remote lists the ref."""
    ref = address.ref
    if not ref:
        return "HEAD", ""
    if COMMIT.fullmatch(ref):
        return ref, ref
    refs = _list_refs(address)
    # `git clone --branch` also prefers a branch to a tag of the same name. The last name is for
    # refs written in full, like refs/pull/7/head.
    for name in (f"refs/heads/{ref}", f"refs/tags/{ref}", ref):
        if name in refs:
            return name, refs[name]
    raise _no_such_ref(address, [name.split("/", 2)[-1] for name in refs])


def _list_refs(address: Git) -> dict[str, str]:
    """Return the commits of the remote's branches and tags, by full name.

    Only an address with a full ref, like that of a pull request, lists all refs. Raises
    `FetchError`.
    """
    filters = () if address.ref.startswith("refs/") else ("--heads", "--tags")
    lines = run_git(
        address, "ls-remote", "--quiet", *filters, "--", address.url, timeout=LIST_TIMEOUT_S
    )
    refs: dict[str, str] = {}
    for line in lines.splitlines():  # `NAME^{}` follows an annotated tag, with the tagged commit
        commit, _, name = line.partition("\t")
        refs[name.removesuffix("^{}")] = commit
    return refs


def _fetch_files(address: Git, name: str, cache: RepositoryCache) -> tuple[str, str]:
    with cache.scratch() as scratch:
        database = scratch / "git"
        files = scratch / "files"
        files.mkdir()

        def git(*words: str) -> str:
            git_dirs = (f"--git-dir={database}", f"--work-tree={files}")
            return run_git(address, *git_dirs, *words, timeout=FETCH_TIMEOUT_S)

        # Disable the template, because the user's template may install hooks.
        init = ("init", "--quiet", "--bare", "--template=", str(database))
        run_git(address, *init, timeout=FETCH_TIMEOUT_S)
        shallow = ("--depth=1", "--no-tags", "--no-recurse-submodules", "--no-auto-gc")
        try:
            git("fetch", "--quiet", *shallow, "--", address.url, name)
        except FetchError as exc:
            if "not our ref" in exc.message:
                raise _no_such_ref(address, []) from exc
            raise
        commit = git("rev-parse", "--verify", "FETCH_HEAD^{commit}").strip()
        git("checkout", "--quiet", "--detach", "--force", commit)
        subject = parse_subject(git(*SUBJECT_COMMAND, commit))
        cache.put(files, commit)
    return commit, subject


def _no_such_ref(address: Git, names: list[str]) -> NoSuchRef:
    close = difflib.get_close_matches(address.ref, sorted(set(names)), n=1)
    if close:
        hint = f"Did you mean {Git(address.url, address.subdir, close[0])}?"
    elif names:
        ellipsis = ", ..." if len(names) > 8 else ""
        hint = f"There are: {', '.join(sorted(set(names))[:8])}{ellipsis}."
    else:
        hint = "Use a branch, a tag, or a full commit hash."
    repository = address.repository
    return NoSuchRef(f"{repository} has no branch, tag or commit {address.ref}", hint=hint)


# Reading the checkout


def _read(address: Git, root: Path, *, name: str, read: Callable[..., Source]) -> Source:
    path = root / address.subdir
    if not os.path.lexists(path):  # a broken symlink is left to `_check_links`
        raise _no_such_path(address, root)
    _check_links(address, root, path)
    try:
        source = read(path, name=name, within=root)
    except SourceError as exc:  # replace cache paths, which mean nothing to users, with the address
        message, hint = (
            text.replace(str(path), str(address)).replace(str(root), address.repository)
            for text in (exc.message, exc.hint)
        )
        functions = _functions(address, root) if path.is_dir() and "handler" in message else []
        if functions:
            hint = _functions_hint(functions)
        raise SourceError(message, hint=hint) from exc
    # Packages in other directories of the repository may also contain links.
    _check_inside(address, root, {file.path: file.location for file in source.files})
    _require_no_submodule(address, root, source)
    warnings = (warning.replace(str(root), address.repository) for warning in source.warnings)
    return replace(source, warnings=tuple(warnings))


def _require_no_submodule(address: Git, root: Path, source: Source) -> None:
    """Raise `SourceError` if the build would get the empty directory of a submodule."""
    if not (listing := root / ".gitmodules").is_file():
        return
    _check_inside(address, root, {listing.name: listing})
    submodules = {root / path for path in _SUBMODULE_PATH.findall(text_of(listing))}
    for file in copied_files(source):
        is_listed = file.kind == "directory" and file.location in submodules
        if is_listed and not any(file.location.iterdir()):
            raise SourceError(
                f"{address}: {file.path} is a submodule, which Funker doesn't fetch",
                hint="Run `git clone --recurse-submodules`, and deploy that directory. If the "
                "function doesn't need the submodule, list it in .dockerignore.",
            )


def _check_links(address: Git, root: Path, path: Path) -> None:
    paths = [path]  # `path` itself may lead through a symlink
    for directory, directories, files in os.walk(path):
        paths += [Path(directory) / entry for entry in (*directories, *files)]
    _check_inside(address, root, {path.relative_to(root).as_posix(): path for path in paths})


def _check_inside(address: Git, root: Path, paths: Mapping[str, Path]) -> None:
    """Raise `SourceError` if a path resolves to a location outside the repository.

    Otherwise a malicious repository could use symlinks to read the user's files.
    """
    real_root = os.path.realpath(root)
    for name, entry in paths.items():
        if os.path.commonpath([real_root, os.path.realpath(entry)]) != real_root:
            raise SourceError(
                f"{address}: the link {name} leads out of the repository",
                hint="The author has to replace the link with the file.",
            )


def _no_such_path(address: Git, root: Path) -> SourceError:
    paths = [path.relative_to(root).as_posix() for path in sorted(root.rglob("*"))
             if path.is_dir() or path.suffix == ".py"]  # fmt: skip
    last = address.subdir.rpartition("/")[2]
    close = [path for path in paths if path.rpartition("/")[2] == last]
    close = close or difflib.get_close_matches(address.subdir, paths, n=1)
    functions = _functions(address, root)
    if close:
        hint = f"Did you mean {Git(address.url, close[0], address.ref)}?"
    elif functions:
        hint = _functions_hint(functions)
    else:
        hint = "Write a path from the top of the repository after //."
    return SourceError(f"{address}: no {address.subdir} in the repository", hint=hint)


def _functions_hint(functions: list[str]) -> str:
    ellipsis = ", ..." if len(functions) > 5 else ""
    return f"Functions in it: {', '.join(functions[:5])}{ellipsis}."


def _functions(address: Git, root: Path) -> list[str]:
    """Return the addresses of directories with a `handler.py`."""
    directories = sorted(
        path.parent.relative_to(root).as_posix() for path in root.rglob("handler.py")
    )
    return [str(Git(address.url, path, address.ref)) for path in directories if path != "."]


def _describe_checkout(address: Git, copy: Checkout) -> str:
    if COMMIT.fullmatch(address.ref):
        return f"(commit {copy.commit[:10]})"
    age = _age(time.time() - copy.fetched)
    return f"as fetched {age} (commit {copy.commit[:10]}); -u fetches a newer commit"


def _age(seconds: float) -> str:
    for unit, unit_s in (("day", 86400), ("hour", 3600), ("minute", 60)):
        count = int(seconds // unit_s)
        if count >= 1:
            return f"{count} {unit}{'' if count == 1 else 's'} ago"
    return "just now"


@contextlib.contextmanager
def _cache_errors(address: Git, cache: RepositoryCache) -> Iterator[None]:
    try:
        yield
    except OSError as exc:
        raise FetchError(
            f"can't keep {address} in the cache: {exc.filename or cache.directory}: {exc.strerror}",
            hint="Set XDG_CACHE_HOME to move the cache.",
        ) from exc
