"""`funker keys`: manages API keys and their permissions to call and serve functions."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import options, output
from funker.cli.commands.up import print_changes
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, age, as_data, columns_of, render
from funker.cli.projects import full_environment_name
from funker.cli.session import Session, backend_of
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import PREVIEW

if TYPE_CHECKING:
    from funker.backends.interfaces.connections import Connector
    from funker.backends.interfaces.keys import KeyStore
    from funker.deploy.keys import NewKey
    from funker.protocol.key_permissions import Key

app = typer.Typer(
    help="Manage API keys. Each key may call and serve specific functions.",
    no_args_is_help=True,
    rich_markup_mode=None,
    suggest_commands=False,
)

_COLUMNS = columns_of("name", "call", "serve", "expires")


def _complete_key_names(ctx: typer.Context, incomplete: str) -> list[str]:
    """Complete key names for the shell."""
    try:
        keys = Session.of(ctx).backend().keys()
    except FunkerError:
        return []
    return [key.name for key in keys if key.name.startswith(incomplete)]


@app.command()
def create(
    ctx: typer.Context,
    name: Annotated[
        str,
        typer.Argument(metavar="NAME", help="The key's name. Functions see it as their caller."),
    ],
    call: Annotated[
        list[str] | None,
        typer.Option(
            metavar="PATTERN",
            help="Allow the key to call these functions, such as add or 'shop_*'.",
        ),
    ] = None,
    serve: Annotated[
        list[str] | None,
        typer.Option(metavar="PATTERN", help="Allow replicas of these functions to use the key."),
    ] = None,
    expires: Annotated[
        str | None,
        typer.Option(metavar="DURATION", help="The lifetime of the key, such as 30d or 12h."),
    ] = None,
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="Revoke the key with this name. Its jobs and unchanged options carry over.",
        ),
    ] = False,
    token: Annotated[
        bool,
        typer.Option(
            "--token", help="Print only the token. Saves the key file as NAME.key or --key-file."
        ),
    ] = False,
    key_file: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            readable=False,
            help="Save the key file here instead of printing it. /dev/null discards it.",
        ),
    ] = None,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Create a key and print its credentials.

    The key file on stdout is for FUNKER_KEY_FILE, and the token is for HTTP. Funker stores neither.
    """
    if token:
        source = ctx.get_parameter_source("format")
        if json or (format and source and source.name != "ENVIRONMENT"):
            hint = "Leave out --token: `-o json` prints the token, too."
            flag = "--json" if json else "-o"
            raise UsageError(f"--token and {flag} exclude each other", hint=hint)
        format = None  # scripts parse the output, so FUNKER_OUTPUT doesn't apply
        key_file = key_file or Path(f"{name}.key")
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    from funker.deploy.keys import create_key, replace_key
    from funker.progress_log import progress_handler
    from funker.spec.parse.values import MAX_TTL_S, parse_duration

    lifetime_s = parse_duration(expires, field="expires", max_s=MAX_TTL_S) if expires else None
    backend = backend_of(ctx)
    call = call and _for_this_project(call)
    overwrite = bool(replace and key_file and _is_file_of(key_file, name, backend))
    if_failed = f"The old key {name} stays valid." if replace else "No key was created."

    def deliver(new_key: NewKey) -> None:
        text = as_data(
            {**_fields(new_key.key), "file": new_key.file, "token": new_key.token}, output_format
        )
        if key_file is None:
            _print_key(text or new_key.file, hint=if_failed)
            return
        try:
            with _saving(new_key.file, key_file, overwrite=overwrite):
                _print_key(f"{new_key.token}\n" if token else text, hint=if_failed)
        except OSError as error:
            raise UsageError(f"can't write {key_file}: {error.strerror}", hint=if_failed) from None

    if key_file and os.path.isfile(key_file) and not overwrite:  # noqa: PTH113  # never raises
        problem = f", and isn't the file of the key {name}" if replace else ""
        raise UsageError(
            f"{key_file} already exists{problem}",
            hint="Remove it, or name another file with `--key-file`.",
        )
    with progress_handler(output.note):  # a spinner would overwrite what `deliver` prints
        if replace:
            new_key = replace_key(
                backend, name, call=call, serve=serve, ttl_s=lifetime_s, deliver=deliver
            )
        else:
            new_key = create_key(
                backend,
                name,
                call=call or [],
                serve=serve or [],
                ttl_s=lifetime_s or 0.0,
                deliver=deliver,
            )
    if as_data({}, output_format):  # JSON and YAML output already contains the token
        return
    if key_file is None:
        about_file = " Save its file for FUNKER_KEY_FILE: it is shown only once."
    else:
        about_file = f" Its file for FUNKER_KEY_FILE is {key_file}." if key_file.is_file() else ""
    output.note(f"The key {name} works now.{about_file}")
    if not token:
        output.note(f"Its token for HTTP: {new_key.token}")


def _print_key(text: str, *, hint: str) -> None:
    try:
        output.secret(text, needs_reader=True)
    except output.ReaderGone:
        raise FunkerError("can't write the key: the pipe is closed", hint=hint) from None
    except OSError as error:
        output.discard(sys.stdout)
        raise FunkerError(f"can't write the key: {error.strerror}", hint=hint) from None


def _is_file_of(path: Path, name: str, backend: KeyStore) -> bool:
    """Whether the file holds the current key with this name."""
    from funker.protocol.key_files import parse
    from funker.spec.parse.text_files import TextError, read_text

    try:
        public = parse(read_text(path)).get("CLIENT_PUBLIC") if path.is_file() else None
    except OSError, TextError:
        return False
    keys = backend.keys()
    return any((key.name, key.public) == (name, public) for key in keys)


@contextlib.contextmanager
def _saving(text: str, path: Path, *, overwrite: bool) -> Iterator[None]:
    """Write a file that only its owner can read, and undo that if the block raises.

    An existing file is replaced only with `overwrite`, after the block. Raises `OSError`.
    """
    if path.exists() and not path.is_file():  # a device or a pipe
        path.write_text(text, "utf-8")
        yield
        return
    target = path.resolve()
    written = target.with_name(f".{target.name}.{os.getpid()}") if overwrite else target
    descriptor = os.open(written, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with open(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
        yield
        written.replace(target)
    except BaseException:
        written.unlink(missing_ok=True)
        raise


def _for_this_project(call: list[str]) -> list[str]:
    """Restrict a preview permission to the project in the current directory."""
    from funker.project.yaml_document import FileError
    from funker.spec.parse.values import parse_patterns

    if PREVIEW not in (patterns := parse_patterns(call, field="call")):
        return call
    try:
        project = full_environment_name("preview/any", None).partition("/")[0]
    except FileError as error:
        hint = f"Name the project, as in `{PREVIEW}:shop`, or allow all with `'{PREVIEW}:*'`."
        raise UsageError(f"{PREVIEW} needs a project: {error.message}", hint=hint) from None
    output.note(f"The key is for the previews of {project}.")
    return [f"{pattern}:{project}" if pattern == PREVIEW else pattern for pattern in patterns]


@app.command("ls")
def list_keys(
    ctx: typer.Context, format: options.Output = None, json: options.Json = False
) -> None:
    """List keys and their permissions."""
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    keys = backend_of(ctx).keys()
    rows = [_row(key) if output_format is Format.TABLE else _fields(key) for key in keys]
    output.data(render(rows, output_format, columns=_COLUMNS))


@app.command("rm")
def remove(
    ctx: typer.Context,
    names: Annotated[
        list[str],
        typer.Argument(metavar="NAME", help="The keys.", autocompletion=_complete_key_names),
    ],
) -> None:
    """Revoke keys. The controller rejects them from now on.

    Lists each key's unfinished jobs, which will fail without it.
    """
    from funker.deploy.keys import remove_key

    backend = backend_of(ctx)
    removed = []
    try:
        for name in names:
            with output.progress():
                remove_key(backend, name)
            removed.append(name)
            output.data(f"{name}\n")
    finally:  # after all removals: a slow job service must not delay a revocation
        for name in removed:
            _warn_of_jobs(backend, name)


def _warn_of_jobs(backend: Connector, name: str) -> None:
    from funker.deploy.keys import dependent_jobs

    transfer_command = f"`funker jobs transfer --from {name} --to KEY`"
    try:
        count, oldest = dependent_jobs(backend, name)
    except FunkerError as error:
        output.warn(
            f"can't list the jobs of {name}: {error.message}. {transfer_command} saves them"
        )
        return
    if not count:
        return
    lines = [f"  {job['id']}  {job['function']}  {job['says'] or job['state']}" for job in oldest]
    if count > len(oldest):
        lines.append(f"  and {count - len(oldest)} more")
    subject = "1 job depends" if count == 1 else f"{count} jobs depend"
    output.warn("\n".join([f"{subject} on the key {name}, and will fail without it:", *lines]))
    output.note(
        f"To finish them, run {transfer_command}, and `funker jobs retry` for those that are dead."
    )


@app.command()
def rotate(
    ctx: typer.Context,
    names: options.Functions,
) -> None:
    """Rotate the keys of functions. Their replicas are replaced without losing calls."""
    from funker.deploy.keys import rotate_key

    for name in names:
        with output.progress():
            rotate_key(backend_of(ctx), name)
        output.data(f"{name}\n")


@app.command()
def init(ctx: typer.Context, format: options.Output = None, json: options.Json = False) -> None:
    """Create the controller's missing keys, as `funker up` does."""
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    with output.progress():
        changes = backend_of(ctx).init_keys()
    print_changes(changes, output_format, if_unchanged="The keys exist; nothing was changed.")


@app.command()
def shared(ctx: typer.Context, format: options.Output = None, json: options.Json = False) -> None:
    """Print the key file for stack files. The key may call and serve all functions."""
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    from funker.protocol.key_files import parse

    text = backend_of(ctx).client_key()
    output.secret(as_data(parse(text), output_format) or text)


def _fields(key: Key) -> dict[str, object]:
    from funker.spec.parse.values import utc_datetime

    expires_at = utc_datetime(key.expires).isoformat(timespec="seconds")
    return {
        "name": key.name,
        "call": list(key.call),
        "serve": list(key.serve),
        "expires": expires_at if key.expires else None,
    }


def _row(key: Key) -> dict[str, str]:
    remaining_s = key.expires - time.time()
    return {
        "name": key.name,
        "call": ",".join(key.call) or "-",
        "serve": ",".join(key.serve) or "-",
        "expires": "never"
        if not key.expires
        else f"in {age(remaining_s)}"
        if remaining_s > 0
        else "expired",
    }
