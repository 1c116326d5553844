"""`funker secret`: secrets for functions, from files or stdin."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from funker.cli import options, output
from funker.cli.exit_codes import UsageError
from funker.cli.session import backend_of

if TYPE_CHECKING:
    from funker.backends.models import SecretChange
    from funker.spec.content import StoredContent

app = typer.Typer(
    help="Manage secrets. `funker deploy --secret NAME` gives a function access to one.",
    rich_markup_mode=None,
    suggest_commands=False,
    no_args_is_help=True,
)


# Extra arguments are rejected here, because the parser's error would print them.
@app.command(context_settings={"allow_extra_args": True})
def create(
    ctx: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NAME", help="The secret's name.")],
    file: Annotated[
        str, typer.Argument(metavar="FILE|-", help="The file with the secret. `-` reads stdin.")
    ] = "-",
    replace: Annotated[
        bool,
        typer.Option(
            "--replace",
            help="Replace an existing secret, if each function that uses it starts with the new "
            "value.",
        ),
    ] = False,
    force: Annotated[
        bool, typer.Option("--force", help="With `--replace`: don't test the new value first.")
    ] = False,
    url_check: options.UrlCheck = True,
) -> None:
    """Create a secret from a file or stdin.

    The value can't be an argument, because other users of this machine could see it there.
    A terminal doesn't show what you type.
    """
    from funker.backends.errors import NameTaken
    from funker.spec.content import LINE_BREAK_WARNING, has_stray_line_break
    from funker.spec.parse.text_files import read_bytes, read_stdin
    from funker.util.redaction import distinct_parts

    # These errors don't quote the arguments, which are probably the secret.
    if ctx.args or "=" in name:
        raise _value_as_argument("the value can't be an argument", name)
    if file != "-" and not os.path.lexists(file):
        raise _value_as_argument("the second argument must be an existing file", name)
    if force and not replace:
        raise UsageError("--force needs --replace", hint="Add `--replace`, or leave out `--force`.")
    if file != "-":
        value = read_bytes(Path(file))
    elif sys.stdin.isatty():
        value = _read_hidden(sys.stdin.fileno())
    else:
        value = read_stdin()
    if not value:
        raise UsageError("the secret is empty", hint="Give a file, or type the secret on stdin.")
    # A failed restart quotes the output of replicas, and only Funker's own runtime masks it.
    output.hide(distinct_parts([value.decode(errors="replace")], name=name))
    backend = backend_of(ctx)
    meant = _project_secrets_called(name, backend.stored_contents("secret"))
    if replace and meant and name not in backend.secrets():
        raise NameTaken(
            f"nothing was replaced: a project's secret {name} is called {' or '.join(meant)}",
            hint="Use that name. To create an unrelated secret, leave out `--replace`.",
        )
    with output.progress():
        change = backend.set_secret(name, value, replace=replace, force=force, url_check=url_check)
    output.note(_describe_change(name, change))
    if change.outdated:
        output.warn(_old_value_warning(name, change.outdated))
    if has_stray_line_break(value):
        output.warn(
            f"{LINE_BREAK_WARNING}. To store it without: "
            f"printf %s 'VALUE' | funker secret create --replace {name}"
        )
    output.data(f"{name}\n")


def _read_hidden(terminal: int) -> bytes:
    """Read lines without echo until Ctrl-D. A single line loses its Enter.

    This doesn't use the terminal's line editing, which silently cuts a line after 4095 bytes.
    """
    import termios

    original = termios.tcgetattr(terminal)
    hidden = termios.tcgetattr(terminal)
    keys = hidden[6]
    end, erase, kill_line = (keys[key] for key in (termios.VEOF, termios.VERASE, termios.VKILL))
    hidden[3] &= ~(termios.ECHO | termios.ICANON)  # the local flags
    keys[termios.VMIN], keys[termios.VTIME] = 1, 0
    # After Ctrl-Z and `fg`, the shell would have turned the echo on again.
    keys[termios.VSUSP] = os.fpathconf(terminal, "PC_VDISABLE")
    typed = bytearray()
    try:
        termios.tcsetattr(terminal, termios.TCSAFLUSH, hidden)
        output.note("Type or paste the secret, then press Ctrl-D. It isn't shown.")
        while (key := os.read(terminal, 1)) != end:
            if not key:  # the terminal has closed, so the value may be incomplete
                raise typer.Abort
            if key in (erase, b"\b", b"\x7f"):
                while typed and typed.pop() & 0xC0 == 0x80:  # the continuation bytes of UTF-8
                    pass
            elif key == kill_line:
                del typed[typed.rfind(b"\n") + 1 :]
            else:
                typed += key
    finally:
        with contextlib.suppress(termios.error):
            termios.tcsetattr(terminal, termios.TCSAFLUSH, original)
    line = bytes(typed).rstrip(b"\n")
    return bytes(typed) if b"\n" in line else line


def _value_as_argument(problem: str, name: str) -> UsageError:
    name = "NAME" if "=" in name else name
    return UsageError(
        problem,
        hint=f"Send a value on stdin: printf %s 'VALUE' | funker secret create {name}",
    )


@app.command("ls")
def list_secrets(ctx: typer.Context) -> None:
    """List the names of the secrets, also those of projects."""
    output.data("".join(f"{name}\n" for name in backend_of(ctx).secrets()))


@app.command("rm")
def remove(
    ctx: typer.Context,
    names: Annotated[list[str], typer.Argument(metavar="NAME", help="The secrets.")],
    yes: options.Yes = False,
) -> None:
    """Remove secrets that no function uses."""
    output.confirm(f"Remove {', '.join(names)}", yes=yes)
    backend = backend_of(ctx)
    for name in names:
        backend.remove_secret(name)
        output.data(f"{name}\n")


def _describe_change(name: str, change: SecretChange) -> str:
    users = f"It is used by {', '.join(change.users)}" if change.users else "No function uses it"
    return f"{change.outcome} the secret {name}. {users}"


def _old_value_warning(name: str, functions: Sequence[str]) -> str:
    return (
        f"the old value of {name} may still be in use by {', '.join(functions)}: old replicas run "
        f"until new ones have started and their own calls have ended. See `funker ls`, or stop "
        f"them: `funker scale {' '.join(f'{function}=0' for function in functions)}`"
    )


def _project_secrets_called(name: str, secrets: Iterable[StoredContent]) -> list[str]:
    """Return the full names of the secrets that may be called `name` in a project's file."""
    return sorted(secret.name for secret in secrets if f"_{secret.of}".endswith(f"_{name}"))
