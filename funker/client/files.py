"""`funker.File`: a reference to bytes that the controller stores.

Modules of the standard library that only files need are imported on use, because each process of
`isolation: process` is forked with this module loaded.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import threading
from collections.abc import Callable
from typing import IO, TYPE_CHECKING, Any, Self

from funker.client import call_context, file_transfer
from funker.client.file_transfer import Run
from funker.protocol.file_references import CHUNK_BYTES, Reference, is_reference
from funker.protocol.messages import BYTES

if TYPE_CHECKING:
    from pathlib import Path

#: The longest name that file systems accept.
MAX_NAME_BYTES = 255


class File:
    """A file of any size, which can stand anywhere in arguments, results, steps and events.

        thumbnail = funker.call("thumbnail", photo=funker.File("scan.tiff"))
        thumbnail.save("small.png")

    `source` is a path, `bytes`, or a binary stream. `name` defaults to the source's, and
    `content_type` follows from the name. A handler's file is uploaded at once, so its source may be
    temporary. Any other is uploaded when it is first sent, and a source of more than 1 MiB must not
    change until then. Only a reference travels with a call, and the receiver downloads the bytes
    that it reads.

    A file is also a path, as in `open(file)`. Raises `OSError` if the source can't be read, and
    `ValueError` for a stream that is at its end.
    """

    #: Tells `funker.util.typed_json`, which can't import this class, to send `reference()`.
    __funker_file__ = True

    #: The file's name, without a directory. The sender has chosen it.
    name: str
    content_type: str
    #: In bytes.
    size: int

    _reference: Reference | None = None
    _run: Run | None = None
    #: Opens the source, until the file is uploaded.
    _open_source: Callable[[], IO[bytes]] | None = None
    _path: Path | None = None
    #: What `_stamp_of` returned for `_path` when that had the file's bytes.
    _stamp: tuple[int, ...] | None = None

    def __init__(
        self,
        source: str | os.PathLike[str] | bytes | IO[bytes],
        /,
        *,
        name: str | None = None,
        content_type: str | None = None,
    ) -> None:
        is_in_handler = bool(call_context.parent() or file_transfer.replaced_run())
        if isinstance(source, bytes | bytearray | memoryview):
            data = bytes(source)
            self._describe(name or "", content_type, len(data))
            self._open_source = lambda: io.BytesIO(data)
        elif isinstance(source, str | os.PathLike):
            from pathlib import Path

            path = Path(source).absolute()
            with path.open("rb") as stream:
                self._describe(path.name if name is None else name, content_type, _size_of(stream))
                # A pipe has no size, and can be read only once. A small file can be rewritten too
                # quickly for its times to change.
                if self.size <= CHUNK_BYTES:
                    self._take_stream(stream, is_in_handler=is_in_handler)
                    return
            if not is_in_handler:
                path = self._lasting_path(path)
                self._path, self._stamp = path, _stamp_of(path)
            self._source = source  # the download of another `File` ends with that object
            self._open_source = lambda: path.open("rb")
        else:
            own_name = getattr(source, "name", "")
            default_name = own_name if isinstance(own_name, str) else ""
            self._describe(default_name if name is None else name, content_type, 0)
            self._take_stream(source, is_in_handler=is_in_handler)
            if (
                not self.size
                and hasattr(source, "seekable")
                and source.seekable()
                and source.tell()
            ):
                raise ValueError("the stream is at its end. Call `seek(0)` on it first")
        if is_in_handler:
            self.reference()

    def open(self) -> IO[bytes]:
        """Open the file for reading. It can seek, and raises a `CallError` if it has expired."""
        if (open_source := self._open_source) is not None:
            self._require_unchanged()
            return open_source()
        download = file_transfer.Download(
            self._run or file_transfer.default_run(), self.reference()
        )
        return io.BufferedReader(download)

    def read_bytes(self) -> bytes:
        with self.open() as stream:
            return stream.read()

    def read_text(self, encoding: str = "utf-8") -> str:
        return self.read_bytes().decode(encoding)

    def save(self, path: str | os.PathLike[str], /) -> Path:
        """Write the file to a path, or under its name into a directory. Returns the new path.

        A directory exists, or ends with a slash. The sender has chosen the name, so this raises
        `FileExistsError` if the directory has another file of that name.
        """
        import filecmp
        import shutil
        from pathlib import Path

        target = Path(path)
        if is_directory := target.is_dir() or os.fspath(path).endswith("/"):
            target.mkdir(parents=True, exist_ok=True)
            target /= self.name or "file"
        partial = target.with_name(f".funker-{os.urandom(8).hex()}")
        try:
            with self.open() as stream, partial.open("xb") as copy:
                shutil.copyfileobj(stream, copy, CHUNK_BYTES)
            if is_directory and target.exists() and not filecmp.cmp(partial, target, shallow=False):
                raise FileExistsError(f"{target} exists. To replace it, save to that very path")
            return partial.replace(target)
        finally:
            partial.unlink(missing_ok=True)

    @property
    def path(self) -> Path:
        """A local path with the file's bytes. A download exists as long as this object does."""
        with self._lock:
            if self._path is None:
                self._path = self.save(self._new_directory())
                os.utime(self._path, (0, 0))  # so that even an immediate write changes the time
                self._stamp = _stamp_of(self._path)
            return self._path

    def reference(self, run: Run | None = None) -> Reference:
        """Upload the file unless it is stored, and return the JSON object that stands for it.

        Whoever has that object can read the file. Raises `PayloadTooLarge` above the controller's
        limits, another `CallError`, or `ValueError` if the file at `path` has changed.
        """
        with self._lock:
            if self._reference is None:
                with self.open() as stream:
                    self._upload(stream, run)
            self._require_unchanged()
            assert self._reference is not None
            return self._reference.copy()

    def __fspath__(self) -> str:
        return str(self.path)

    def __repr__(self) -> str:
        return f"File(name={self.name!r}, size={self.size})"  # without the secret, for logs

    def __eq__(self, other: object) -> bool:
        is_stored = isinstance(other, File) and self._reference is not None
        return self is other or (is_stored and self._reference == vars(other).get("_reference"))

    def __hash__(self) -> int:
        return hash(self.name)

    def __deepcopy__(self, _memo: object) -> Self:
        return self  # a file never changes

    def __reduce__(self) -> tuple[Any, ...]:
        return File._restore, (self.reference(),)

    @classmethod
    def __get_pydantic_core_schema__(cls, _source: Any, _handler: Any) -> Any:
        from pydantic_core import core_schema

        as_json = core_schema.plain_serializer_function_ser_schema(_reference_of, when_used="json")
        return core_schema.no_info_plain_validator_function(cls._convert, serialization=as_json)

    @classmethod
    def __get_pydantic_json_schema__(cls, _schema: Any, handler: Any) -> dict[str, str]:
        is_argument = handler.mode == "validation"  # for which a form's upload does, too
        return {"type": "string", "format": "binary"} if is_argument else {"type": "object"}

    @classmethod
    def _restore(cls, reference: Any, run: Run | None = None) -> Self:
        """Return the file that a reference stands for. Raises `ValueError`."""
        if not is_reference(reference):
            raise ValueError("expected a file")
        file = cls.__new__(cls)
        file._describe(reference["name"], reference["content_type"], reference["size"])
        facts = {"name": file.name, "content_type": file.content_type, "size": file.size}
        file._reference = Reference(**{"$file": reference["$file"], **facts})  # type: ignore[typeddict-item]
        file._run = run or file_transfer.replaced_run()
        return file

    @classmethod
    def _received(
        cls, open_source: Callable[[], IO[bytes]], size: int, name: str, content_type: str | None
    ) -> Self:
        """Return a file that has arrived within a request. It is uploaded only if it is sent on."""
        file = cls.__new__(cls)
        file._describe(name, content_type, size)
        file._open_source = open_source
        return file

    @classmethod
    def _convert(cls, value: Any) -> File:
        """Return the argument of a parameter that is annotated as a file. Raises `ValueError`."""
        if isinstance(value, File):
            return value
        if isinstance(value, bytes):  # a form's upload has these attributes
            name = getattr(value, "name", "")
            content_type = getattr(value, "content_type", None)
            return cls._received(lambda: io.BytesIO(value), len(value), name, content_type)
        # A text is never a path here, or callers could read the function's own files.
        return cls._restore(json.loads(value) if isinstance(value, str) else value)

    def _describe(self, name: str, content_type: str | None, size: int) -> None:
        self._lock = threading.RLock()
        self.name = _safe_name(name)
        self.size = size
        if content_type is None:
            import mimetypes

            content_type, encoding = mimetypes.guess_type(self.name)
            content_type = None if encoding else content_type
        is_valid = content_type and content_type.isascii() and content_type.isprintable()
        self.content_type = content_type[:MAX_NAME_BYTES] if content_type and is_valid else BYTES

    def _new_directory(self) -> Path:
        """Create a temporary directory that exists as long as this object does."""
        import shutil
        import tempfile
        import weakref
        from pathlib import Path

        directory = tempfile.mkdtemp(prefix="funker-file-")
        weakref.finalize(self, shutil.rmtree, directory, ignore_errors=True)
        return Path(directory)

    def _lasting_path(self, path: Path) -> Path:
        """Return a hard link for a temporary file, which its owner may delete before the upload."""
        import tempfile

        if path.is_relative_to(tempfile.gettempdir()):
            with contextlib.suppress(OSError):  # it is on another file system, or another user's
                (link := self._new_directory() / path.name).hardlink_to(path.resolve())
                return link
        return path

    def _require_unchanged(self) -> None:
        """Refuse to send other bytes than the file had, or than the program sees at `path`."""
        if self._path and _stamp_of(self._path) not in (self._stamp, None):
            raise ValueError(f"{self._path.name} has changed. Make a new `funker.File` of it")

    def _take_stream(self, stream: IO[bytes], *, is_in_handler: bool) -> None:
        """Read a stream to its end, because its owner may close it next."""
        if is_in_handler:
            self._upload(stream, None)
            return
        import shutil

        path = self._new_directory() / "copy"
        with path.open("xb") as copy:
            shutil.copyfileobj(stream, copy, CHUNK_BYTES)
            self.size = copy.tell()
        self._open_source = lambda: path.open("rb")

    def _upload(self, stream: IO[bytes], run: Run | None) -> None:
        self._run = run or file_transfer.replaced_run()
        self._reference = file_transfer.upload(
            self._run or file_transfer.default_run(),
            stream,
            name=self.name,
            content_type=self.content_type,
            size=self.size,
        )
        self.size = self._reference["size"]
        self._open_source = None


def _reference_of(file: File) -> Reference:
    return file.reference()


def _stamp_of(path: Path) -> tuple[int, ...] | None:
    """Return what changes when a file is written or replaced, or None if it is gone."""
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns


def _size_of(stream: IO[bytes]) -> int:
    return os.fstat(stream.fileno()).st_size


def _safe_name(name: str) -> str:
    """Return a name that can't lead out of a directory, and that a file system accepts."""
    name = name.replace("\\", "/").rpartition("/")[2]
    name = "".join(char for char in name if char >= " ")
    name = name.encode(errors="replace")[-MAX_NAME_BYTES:].decode(errors="ignore")
    return "" if name in (".", "..") else name
