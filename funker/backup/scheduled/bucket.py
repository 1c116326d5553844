"""A bucket of an S3-compatible service as the destination of backups.

The library's errors quote the server's response, which may contain the login. So only status codes
and error codes are passed on.
"""

from __future__ import annotations

import contextlib
import io
import os
import re
import threading
from collections.abc import Iterator
from datetime import timedelta
from typing import IO, TYPE_CHECKING, Any

from obstore.exceptions import BaseError
from obstore.store import S3Store

from funker.backup.errors import BackupError
from funker.backup.scheduled.settings import LOGIN, BucketUrl, Login
from funker.backup.streams import PipeThread, chunks_of, pipe

if TYPE_CHECKING:
    from obstore.store import RetryConfig, S3Config

#: The size of an upload's parts. S3 allows 10,000 parts, so an archive may have 156 GiB.
_PART_BYTES = 16 * 1024 * 1024
#: The number of parts in flight. Each one is in memory.
_CONCURRENT_PARTS = 1
#: The size of a download's range requests.
_RANGE_BYTES = 8 * 1024 * 1024
#: The timeout of a request with a part or a range. It allows for 28 kB/s.
_TRANSFER_TIMEOUT = timedelta(minutes=10)
#: The timeout of all other requests.
_REQUEST_TIMEOUT = timedelta(seconds=30)
#: Retries that bridge an outage of ten minutes. Only that time ends them: the pauses are random,
#: and with a base of 2 they would hardly grow.
_PERSISTENT_RETRIES: RetryConfig = {
    "retry_timeout": timedelta(minutes=10),
    "max_retries": 1200,
    "backoff": {
        "init_backoff": timedelta(seconds=0.5),
        "max_backoff": timedelta(seconds=15),
        "base": 3,
    },
}
#: Retries that end within a second, so that a wrong URL is reported at once.
_BRIEF_RETRIES: RetryConfig = {"retry_timeout": _REQUEST_TIMEOUT, "max_retries": 2}
#: Explanations, by a lowercase phrase in the library's error.
_CONNECTION_ERRORS = {
    "connection refused": "the connection was refused",
    "dns error": "the host name can't be resolved",
    "certificate": "the server's TLS certificate isn't trusted",
    "timed out": "the server doesn't respond",
    "timedout": "the server doesn't respond",
}
#: Matches a server's complaint about an upload without a checksum.
_MISSING_CHECKSUM = re.compile(r"content-?md5|x-amz-checksum", re.IGNORECASE)


class Bucket:
    """Implements `operations.Destination` for the objects directly below a prefix."""

    def __init__(self, url: BucketUrl, login: Login, *, fail_fast: bool = False) -> None:
        """With `fail_fast`, uploads and downloads don't wait for the end of an outage."""
        self._url = url
        transfer_retries = _BRIEF_RETRIES if fail_fast else _PERSISTENT_RETRIES
        with self._errors("connect to"):
            self._requests = _open_store(url, login, _REQUEST_TIMEOUT, _BRIEF_RETRIES)
            self._transfers = _open_store(url, login, _TRANSFER_TIMEOUT, transfer_retries)

    def __str__(self) -> str:
        return str(self._url)

    def file_names(self) -> list[str]:
        with self._errors("list"):
            objects = self._requests.list_with_delimiter()["objects"]
        return [entry["path"] for entry in objects]

    @contextlib.contextmanager
    def writing(self, name: str) -> Iterator[IO[bytes]]:
        source, sink = pipe()
        is_complete = threading.Event()

        def chunks() -> Iterator[bytes]:
            yield from chunks_of(source)
            if not is_complete.is_set():  # the end of the stream would complete the upload
                raise _Aborted

        def upload() -> None:
            with source:
                self._transfers.put(
                    name, chunks(), chunk_size=_PART_BYTES, max_concurrency=_CONCURRENT_PARTS
                )

        thread = PipeThread(upload)
        try:
            yield sink
            sink.flush()
            is_complete.set()
        except Exception:
            has_upload_failed = source.closed  # then the block's error is only a broken pipe
            if not has_upload_failed:
                raise
        finally:
            error = thread.finish(sink)
        if error is not None:
            raise self._error("write to", error)

    @contextlib.contextmanager
    def reading(self, name: str) -> Iterator[IO[bytes]]:
        with self._errors(f"read {name} from"):
            download = _Download(self._transfers, self._requests.head(name))
        try:
            yield io.BufferedReader(download, _RANGE_BYTES)
        except Exception:
            if download.error is None:
                raise
            # The reader has mistaken the failed download for a truncated archive.
            raise self._error(f"read {name} from", download.error) from None

    def remove(self, name: str) -> None:
        with self._errors("remove files from"):
            self._requests.delete(name)

    def remove_unfinished(self, owner: str) -> None:
        """Do nothing: an unfinished upload isn't an object, and needs a lifecycle rule."""

    @contextlib.contextmanager
    def _errors(self, verb: str) -> Iterator[None]:
        try:
            yield
        except (BaseError, OSError, ValueError) as error:
            raise self._error(verb, error) from None

    def _error(self, verb: str, error: Exception) -> BackupError:
        hint = (
            f"Check the URL, the bucket's region (`?region=NAME`), and that {LOGIN} may "
            "list, read, write and delete its objects."
        )
        if not self._url.has_checksums and _MISSING_CHECKSUM.search(str(error)):
            hint = "A bucket with Object Lock needs checksums: add `?checksum=sha256` to its URL."
        return BackupError(f"can't {verb} {self}: {_reason(error)}", hint=hint)


def _open_store(url: BucketUrl, login: Login, timeout: timedelta, retries: RetryConfig) -> S3Store:
    config: S3Config = {"checksum_algorithm": "SHA256"} if url.has_checksums else {}
    # The library reads these variables, which could add a session token or replace the endpoint.
    hidden = {name: os.environ.pop(name) for name in [*os.environ] if name.startswith("AWS_")}
    try:
        return S3Store(
            url.bucket,
            prefix=url.path or None,
            config=config,
            endpoint=url.endpoint,
            region=url.region,
            # Without an explicit login, it would query a cloud's metadata service.
            access_key_id=login.id,
            secret_access_key=login.secret,
            disable_bulk_delete=True,  # not all services support it
            client_options={"allow_http": url.endpoint.startswith("http:"), "timeout": timeout},
            retry_config=retries,
        )
    finally:
        os.environ.update(hidden)


def _reason(error: Exception) -> str:
    text = str(error)
    if status := re.search(r"status(?: code)?: (\d{3})\b", text):
        code = re.search(r"<Code>([A-Za-z]{1,60})</Code>", text)
        return f"HTTP status {status[1]}" + (f" ({code[1]})" if code else "")
    if "redirect" in text.lower():
        return "the bucket is in another region"
    reasons = (reason for phrase, reason in _CONNECTION_ERRORS.items() if phrase in text.lower())
    return next(reasons, "the connection has failed, or the server doesn't speak S3")


class _Aborted(Exception):
    """Ends an upload without creating the object."""


class _Download(io.RawIOBase):
    """A seekable file that reads one version of an object with range requests."""

    def __init__(self, store: S3Store, metadata: Any) -> None:
        self._store = store
        self._metadata = metadata
        self._position = 0
        self.error: Exception | None = None

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        size: int = self._metadata["size"]
        origins = {os.SEEK_SET: 0, os.SEEK_CUR: self._position, os.SEEK_END: size}
        self._position = origins[whence] + offset
        return self._position

    def readinto(self, buffer: Any) -> int:
        end = min(self._position + len(buffer), self._metadata["size"])
        if end <= self._position:
            return 0
        try:
            response = self._store.get(
                self._metadata["path"],
                options={"range": (self._position, end), "if_match": self._metadata["e_tag"]},
            )
            content = memoryview(response.bytes())
        except Exception as error:
            self.error = error
            raise
        buffer[: len(content)] = content
        self._position += len(content)
        return len(content)
