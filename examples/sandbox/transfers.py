"""Uploads and downloads over HTTP. The session's handle in the path is the only credential.

GET    /files/HANDLE/        a page that lists the files, with an upload form
POST   /files/HANDLE/        uploads the form's `files`
DELETE /files/HANDLE/        deletes the session
GET    /files/HANDLE/NAME    downloads a file
PUT    /files/HANDLE/NAME    uploads a file
DELETE /files/HANDLE/NAME    deletes a file
"""

import html
import mimetypes
import os
import unicodedata
from urllib.parse import quote, unquote

import sessions
import workspace

import funker

#: The same as `public_paths` in funker.yaml.
_PREFIX = "/files"
#: The function's URL as people reach it. Only the local backend tells a function where it is.
_BASE_URL = os.environ.get("SANDBOX_URL", "").rstrip("/") or (
    f"{os.environ.get('FUNKER_URL', '')}/function/{os.environ.get('FUNKER_FUNCTION', '')}"
)
_HEADERS = {
    "cache-control": "no-store",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
}
_PAGE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>Session files</title>
<h1>Session files</h1>
<ul>{items}</ul>
<form method="post" enctype="multipart/form-data">
  <label>Add files: <input type="file" name="files" multiple required></label>
  <button>Upload</button>
</form>
<p>Anyone who has the address of this page can read and change these files.
"""


def url(session: sessions.Session, name: str = "") -> str:
    """Return the URL of a file, or without a name, that of the session's page."""
    return f"{_BASE_URL}{_PREFIX}/{session.handle}/{quote(os.fsencode(name))}"


def is_transfer(request: funker.Request) -> bool:
    return f"{request.path}/".startswith(f"{_PREFIX}/")


def respond(request: funker.Request, *, form_files: object) -> funker.Response:
    """Handle a request below /files. `form_files` is the field `files` of a form, if any."""
    handle, slash, name = request.path.removeprefix(_PREFIX).removeprefix("/").partition("/")
    try:
        session = sessions.Session(handle)
        session.check_exists()
        if name:
            return _file(request, session, unquote(name, errors="surrogateescape"))
        if not slash and request.method == "GET":  # the page's links are relative
            return funker.Response(status=308, headers={"location": f"{quote(handle)}/"})
        return _directory(request, session, form_files)
    except sessions.SessionNotFound:
        return _text("This session is unknown, or has expired.", 404)
    except workspace.QuotaExceeded as error:
        return _text(f"Nothing was saved. {error}", 413)
    except sessions.SessionError as error:
        return _text(str(error), 409)
    except ValueError as error:
        return _text(str(error), 400)


def _directory(
    request: funker.Request, session: sessions.Session, form_files: object
) -> funker.Response:
    if request.method == "DELETE":
        session.delete()
        return _text("The session was deleted.", 200)
    if request.method == "POST":
        session.upload(_uploads(form_files))
    elif request.method not in ("GET", "HEAD"):
        return _text("Add a file name to the URL.", 405, allow="GET, HEAD, POST, DELETE")
    items = "".join(
        f'\n  <li><a href="./{quote(os.fsencode(name))}">{html.escape(name)}</a> ({size:,} bytes)'
        for name, size in session.sizes().items()
    )
    page = _PAGE.format(items=items).encode(errors="replace")
    return funker.Response(page, headers={**_HEADERS, "content-type": "text/html; charset=utf-8"})


def _uploads(form_files: object) -> dict[str, bytes]:
    uploads = {}
    for file in form_files if isinstance(form_files, list) else [form_files]:
        if not isinstance(file, bytes) or not hasattr(file, "name"):
            raise ValueError("Send a form with the field `files`, or PUT each file to its URL.")
        uploads[_upload_name(file.name)] = file
    return uploads


def _upload_name(name: str) -> str:
    """Return the name as code would spell it. macOS sends `ä` as two characters."""
    return workspace.checked_name(unicodedata.normalize("NFC", name))


def _file(request: funker.Request, session: sessions.Session, name: str) -> funker.Response:
    name = workspace.checked_name(name)
    if request.method == "PUT":
        name = _upload_name(name)
        session.upload({name: request.body})
        return _text(f"Saved {name} ({len(request.body):,} bytes).", 201)
    try:
        if request.method == "DELETE":
            session.delete_file(name)
            return _text(f"Deleted {name}.", 200)
        if request.method in ("GET", "HEAD"):
            return funker.Response(session.open_file(name), headers=_download_headers(name))
    except FileNotFoundError, IsADirectoryError, NotADirectoryError:
        return _text(f"The session has no file {name}.", 404)
    return _text("Upload a file with PUT.", 405, allow="GET, HEAD, PUT, DELETE")


def _download_headers(name: str) -> dict[str, str]:
    # An attachment, so that a browser never runs a page that generated code wrote.
    file_name = quote(os.fsencode(name.rpartition("/")[2]))
    content_type, compression = mimetypes.guess_type(f"/{name}")
    return {
        **_HEADERS,
        "content-type": (not compression and content_type) or "application/octet-stream",
        "content-disposition": f"attachment; filename*=UTF-8''{file_name}",
    }


def _text(message: str, status: int, **headers: str) -> funker.Response:
    return funker.Response(
        f"{message}\n".encode(errors="replace"),
        status=status,
        headers={**_HEADERS, **headers, "content-type": "text/plain; charset=utf-8"},
    )
