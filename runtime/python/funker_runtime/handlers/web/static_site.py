"""The server of `--static`: `python3 -m ... DIRECTORY [FALLBACK]`. Listens on `PORT`.

`FUNKER_STATIC_ASSETS` names the directories with a build tool's hashed files, separated by commas.

Only static sites have Starlette and uvicorn installed, so the replica never imports this module.
Starlette refuses paths and links that lead out of the directory.
"""

from __future__ import annotations

import hashlib
import os
import re
import stat
import sys
from functools import lru_cache
from http import HTTPStatus
from pathlib import Path, PurePosixPath
from urllib.parse import quote

from starlette.concurrency import run_in_threadpool
from starlette.datastructures import Headers
from starlette.exceptions import HTTPException
from starlette.responses import FileResponse, PlainTextResponse, RedirectResponse, Response
from starlette.staticfiles import NotModifiedResponse, PathLike, StaticFiles
from starlette.types import Scope

#: The one directory with a leading dot that is meant to be public (RFC 8615).
_WELL_KNOWN = ".well-known"
_SETTINGS_FILES = ("funker.yaml", "funker.yml")
_MAX_CACHED_ETAGS = 10_000
#: `private`, because a shared cache must not keep the files of a site that needs a sign-in.
_CACHE_FOR_A_YEAR = "private, max-age=31536000, immutable"
#: Matches a name with a hash in hex, or in base64 of eight characters that aren't a word.
_has_hash = re.compile(r"(^|[.-])([0-9a-f]{8,}|(?![A-Z]?[a-z_-]+\.)[\w-]{8})\.").search
#: The directories of a source whose files the build tools copy under the same name.
_COPIED_DIRECTORIES = ("public", "static", "docs")


class StaticSite(StaticFiles):
    """Serves a directory without its hidden files. Raises `ValueError` if it can't be served."""

    def __init__(self, directory: str, fallback: str = "") -> None:
        self._root = Path(directory).resolve()
        self._fallback = fallback
        self._asset_directories = [*filter(None, os.getenv("FUNKER_STATIC_ASSETS", "").split(","))]
        if not self._root.is_dir():
            raise ValueError(f"--static: there is no directory {directory} after the build")
        if not self._root.is_relative_to(Path.cwd()):
            raise ValueError(f"--static: {directory} is a link that leads out of the source")
        super().__init__(directory=self._root, html=True)
        if fallback and not Path(self.lookup_path(fallback)[0]).is_file():
            raise ValueError(f"--static-fallback: {directory} has no file {fallback}")

    def lookup_path(self, path: str) -> tuple[str, os.stat_result | None]:
        try:
            target, status = super().lookup_path(path)
        except (OSError, ValueError):  # such as a loop of links, or a NUL in the path
            return "", None
        if status is None or _is_hidden(path) or _is_hidden(os.path.relpath(target, self._root)):
            return "", None
        if Path(target).is_file():  # this method runs in a thread, so a large file blocks nothing
            _etag(target, status.st_mtime_ns, status.st_size)
        return target, status

    async def get_response(self, path: str, scope: Scope) -> Response:
        try:
            response = await super().get_response(path, scope)
        except HTTPException as error:
            response = PlainTextResponse(error.detail, error.status_code, error.headers)
        name = quote(scope["path"].rstrip("/").rpartition("/")[2])
        if isinstance(response, RedirectResponse):
            return _redirect(f"./{name}/", scope)
        is_missing = response.status_code == HTTPStatus.NOT_FOUND
        if is_missing:
            page, status = await run_in_threadpool(self.lookup_path, f"{path}.html")
            if status and stat.S_ISREG(status.st_mode):
                if scope["path"].endswith("/"):  # the page's relative links would break
                    return _redirect(f"../{name}", scope)
                return self.file_response(page, status, scope)
        if is_missing and self._fallback and _is_page(path, Headers(scope=scope)):
            return await super().get_response(self._fallback, scope)
        return response

    def file_response(
        self,
        full_path: PathLike,
        stat_result: os.stat_result,
        scope: Scope,
        status_code: int = HTTPStatus.OK,
    ) -> Response:
        # All versions of a file have the same time in images, so only the content tells them apart.
        etag = _etag(str(full_path), stat_result.st_mtime_ns, stat_result.st_size)
        is_immutable = self._is_hashed_asset(Path(os.path.relpath(full_path, self._root)))
        headers = {"etag": etag, "cache-control": _CACHE_FOR_A_YEAR if is_immutable else "no-cache"}
        response = FileResponse(full_path, status_code, headers, stat_result=stat_result)
        del response.headers["last-modified"]
        if self.is_not_modified(response.headers, Headers(scope=scope)):
            return NotModifiedResponse(response.headers)
        return response

    def _is_hashed_asset(self, path: Path) -> bool:
        return (
            any(map(path.is_relative_to, self._asset_directories))
            and path.suffix != ".html"
            and _has_hash(path.name) is not None
            and not any((directory / path).exists() for directory in _COPIED_DIRECTORIES)
        )


def _redirect(location: str, scope: Scope) -> Response:
    """`location` is relative, because the gateway may have stripped a prefix from the path."""
    query = scope["query_string"].decode("latin-1")
    return RedirectResponse(f"{location}?{query}" if query else location)


def _is_hidden(path: str) -> bool:
    parts = PurePosixPath(path).parts
    names = parts[1:] if parts[:1] == (_WELL_KNOWN,) else parts
    return any(name.startswith(".") or name.lower() in _SETTINGS_FILES for name in names)


def _is_page(path: str, headers: Headers) -> bool:
    """Whether a request may be for a route of a single-page app, rather than for a file."""
    if _is_hidden(path) or path.startswith(_WELL_KNOWN):
        return False
    return not PurePosixPath(path).suffix or "text/html" in headers.get("accept", "")


@lru_cache(maxsize=_MAX_CACHED_ETAGS)
def _etag(path: str, _mtime_ns: int, _size: int) -> str:
    """Return a hash of the content. The other arguments invalidate the cache."""
    with Path(path).open("rb") as file:
        return f'"{hashlib.file_digest(file, "sha256").hexdigest()[:32]}"'


if __name__ == "__main__":
    import uvicorn

    try:
        site = StaticSite(*sys.argv[1:])
    except ValueError as problem:
        sys.exit(str(problem))
    uvicorn.run(
        site,
        host="127.0.0.1",
        port=int(os.environ["PORT"]),
        workers=1,  # whatever WEB_CONCURRENCY says
        lifespan="off",
        ws="none",
        log_level="warning",
    )
