"""The entry point: runs code that a language model wrote, or serves a session's files."""

import contextlib
import importlib
import json
import mimetypes
import os
from pathlib import Path
from typing import Any, TypedDict

import notebook
import results
import sessions
import supervisor
import transfers
import workspace

import funker

#: Imported once for each replica, so that runs don't wait for them.
PRELOADED_PACKAGES = ("pandas", "openpyxl")
PARAMETERS = ("code", "files", "session")

for package in PRELOADED_PACKAGES:
    with contextlib.suppress(ModuleNotFoundError):  # every package is optional
        importlib.import_module(package)
mimetypes.init()
notebook.widen_tables()
sessions.prepare()


class File(TypedDict):
    name: str
    content: str


def handle(
    request: funker.Request,
    code: str | None = None,
    files: list[File] | dict[str, str] | None = None,
    session: str | None = None,
) -> dict[str, Any] | funker.Response:
    """Run Python code as a script, in a fresh process without network access.

    The result has the printed output, the value of the last line, new files, and plots as pictures.
    Installed: the standard library, pandas, numpy, scipy, matplotlib, openpyxl and tabulate.
    No other package can be installed, and no other process can start.

    Variables never outlive a run. Files do in a session: pass session="new" once, and then the
    result's `session` in each call. To get the user's files, give the user the result's
    `upload_url`; the uploads appear in the working directory. To give the user a file, write it,
    and give the user its link from `downloads`.

    Args:
        code: Python. End with an expression to get its value. Empty to only list a session's files.
        files: Small files to create first. The content is text, or bytes as a data URL.
        session: "new", or the `session` of an earlier result. Without it, no file is kept.
    """
    # Anonymous requests reach this path, so they must never get past this statement.
    if transfers.is_transfer(request):
        return transfers.respond(request, form_files=files)
    if os.environ.get("FUNKER_INTERNET") != "False" or any(Path().iterdir()):
        raise RuntimeError("the sandbox needs `--isolation process --preload --no-internet`")
    if problem := _argument_problem(request, code, files):
        return funker.Response({"error": problem}, status=400)
    assert code is not None
    if isinstance(files, list):
        files = {file["name"]: file["content"] for file in files}
    is_for_model = request.is_tool_call
    try:
        if session:
            result = _run_in_session(code, files or {}, session)
        else:
            result = _run(code, files or {}, is_for_model=is_for_model)
    except (sessions.SessionError, workspace.QuotaExceeded) as error:
        result = {"output": "", "error": str(error)}
    # `/mcp` turns the status into `isError`. Other callers look for the field `error`.
    return funker.Response(result, status=422) if is_for_model and "error" in result else result


def _argument_problem(request: funker.Request, code: object, files: object) -> str:
    if not isinstance(code, str):
        return "`code` is required, and must be text"
    if files and not _are_files(files):
        return "`files` must map names to text, or be a list of objects with `name` and `content`"
    # The runtime drops unknown fields for a handler with `request`, such as a misspelled `session`.
    with contextlib.suppress(ValueError):
        fields = json.loads(request.body)
        if isinstance(fields, dict) and (unknown := fields.keys() - PARAMETERS):
            return f"there is no parameter `{min(unknown)}`, only {', '.join(PARAMETERS)}"
    return ""


def _are_files(files: object) -> bool:
    if isinstance(files, list):
        return all(_are_texts(file) and file.keys() == File.__required_keys__ for file in files)
    return _are_texts(files)


def _are_texts(fields: object) -> bool:
    return isinstance(fields, dict) and all(isinstance(text, str) for text in fields.values())


def _run(code: str, files: dict[str, str], *, is_for_model: bool) -> dict[str, Any]:
    directory = Path.cwd()
    workspace.create_files(directory, files)
    before = workspace.scan(directory)
    run = supervisor.run(code, directory)
    result = results.of_run(run)
    if not run.was_stopped:
        changed = workspace.changed(before, workspace.scan(directory))
        if contents := results.file_contents(directory, changed, is_for_model=is_for_model):
            result["files"] = contents
    return result


def _run_in_session(code: str, files: dict[str, str], handle: str) -> dict[str, Any]:
    directory = Path.cwd()
    session = sessions.create() if handle == "new" else sessions.Session(handle)
    session.copy_to(directory)
    restored = workspace.scan(directory)
    workspace.create_files(directory, files)
    before = workspace.scan(directory)
    run = supervisor.run(code, directory)
    result = results.of_run(run)
    try:
        if run.was_stopped:
            result["error"] += " The session's files are unchanged."
        else:
            after = workspace.scan(directory)
            session.save_changes(directory, before=restored, after=after)
            result |= results.of_new_files(session, directory, workspace.changed(before, after))
        result |= results.of_session(session)
    except (sessions.SessionError, workspace.QuotaExceeded) as error:
        result["error"] = f"{result.get('error', '')}\nNo file was saved. {error}".strip()
    return result
