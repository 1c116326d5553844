"""Builds the fields of a call's result, at a size that suits a model's context."""

import base64
import mimetypes
import re
from pathlib import Path
from typing import Any

import limits
import transfers
from sessions import Session
from supervisor import Run
from texts import shortened, valid
from workspace import Listing

#: The formats that `/mcp` shows a model as pictures.
_PICTURE_TYPES = ("image/png", "image/jpeg", "image/gif", "image/webp")
#: JSON needs six bytes for each of these, so a long text of them wouldn't fit into a result.
_CONTROL_CHARACTER = re.compile(r"[\x00-\x07\x0b\x0e-\x1f]")


def of_run(run: Run) -> dict[str, Any]:
    result = {"output": shortened(run.output)}
    if run.value is not None:
        result["value"] = valid(run.value)
    if run.error is not None:
        result["error"] = valid(run.error)
    return result


def file_contents(directory: Path, files: Listing, *, is_for_model: bool = False) -> dict[str, str]:
    """Return each file whole, as text or as a data URL, as long as the result has room."""
    contents = {}
    room = limits.INLINE_BYTES
    for name, entry in _visible(files).items():
        if entry.size > room:
            contents[valid(name)] = f"({entry.size} bytes, which don't fit into the answer)"
            continue
        room -= entry.size
        data = (directory / name).read_bytes()
        if (content := _as_text(data, is_for_model=is_for_model)) is None:
            content = f"data:{_type_of(name)};base64,{base64.b64encode(data).decode()}"
        contents[valid(name)] = content
    return contents


def _as_text(data: bytes, *, is_for_model: bool) -> str | None:
    """Return a file's text, or None if it needs a data URL, which `/mcp` sends as a resource."""
    try:
        text = data.decode()
    except UnicodeDecodeError:
        return None
    is_long = len(text) > limits.TEXT_CHARS
    return None if is_long and (is_for_model or _CONTROL_CHARACTER.search(text)) else text


def of_new_files(session: Session, directory: Path, files: Listing) -> dict[str, Any]:
    """Return a link to each file that a run wrote in a session, and the content of pictures."""
    names = [*_visible(files)]
    downloads = {valid(name): transfers.url(session, name) for name in names[: limits.LISTED_FILES]}
    if (unlisted := len(names) - limits.LISTED_FILES) > 0:
        downloads[f"… and {unlisted} more"] = transfers.url(session)
    pictures = {name: entry for name, entry in files.items() if _type_of(name) in _PICTURE_TYPES}
    fields = {"files": file_contents(directory, pictures), "downloads": downloads}
    return {name: field for name, field in fields.items() if field}


def of_session(session: Session) -> dict[str, Any]:
    lines = [f"{valid(name)} ({size} bytes)" for name, size in session.sizes().items()]
    if (unlisted := len(lines) - limits.LISTED_FILES) > 0:
        lines[limits.LISTED_FILES :] = [f"… and {unlisted} more"]
    return {"session": session.handle, "upload_url": transfers.url(session), "session_files": lines}


def _visible(files: Listing) -> Listing:
    """Leave out the caches that packages write, since the working directory is also HOME."""
    return {name: entry for name, entry in files.items() if not name.startswith(".")}


def _type_of(name: str) -> str:
    return mimetypes.guess_type(f"/{name}")[0] or "application/octet-stream"
