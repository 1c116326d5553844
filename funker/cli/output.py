"""Command output: data goes to stdout, everything else to stderr.

The first half of the module formats data for `-o`, and the second half writes it. Colours and
spinners are used only on terminals.

If the reader of a pipe has gone, as in `funker rm a b | head -1`, the output is discarded, so that
the command finishes its work and its exit code is true. A write with `needs_reader` raises
`ReaderGone` instead. That is for endless output, and for output that must not be lost.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import stat
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from pathlib import Path
from typing import TextIO

from funker.cli.exit_codes import UsageError, describe
from funker.protocol.errors import FunkerError

#: Minimum width of a table's last column when it is truncated, in characters.
_MIN_LAST_COLUMN_WIDTH = 40
#: Characters that the spinner occupies before its text.
_SPINNER_WIDTH = 2


class Format(StrEnum):
    """The values of `-o`."""

    TABLE = "table"
    #: A table with more columns, if the command has more.
    WIDE = "wide"
    JSON = "json"
    YAML = "yaml"
    NAME = "name"


def as_json(value: object, *, indent: int | None = 2) -> str:
    return json.dumps(value, indent=indent, ensure_ascii=False, default=str) + "\n"


def as_yaml(value: object) -> str:
    from ruamel.yaml import YAML

    yaml = YAML()
    yaml.default_flow_style = False
    stream = io.StringIO()
    # Round-trip through JSON, so that both formats show the same values, without Python tags.
    yaml.dump(json.loads(json.dumps(value, default=str)), stream)
    return stream.getvalue().removesuffix("...\n")  # the document end marker after a bare scalar


def as_data(value: object, output_format: Format) -> str:
    """Format a value as JSON or YAML. Return "" for any other format."""
    return {Format.JSON: as_json, Format.YAML: as_yaml}.get(output_format, lambda _: "")(value)


def as_table(
    header: Sequence[str], rows: Sequence[Sequence[str]], *, width: int | None = None
) -> str:
    """Format a table with columns three spaces apart, as Docker does.

    The last column is truncated to keep lines within `width`. Newlines in a cell become spaces.
    """
    lines = [[" ".join(cell.splitlines()) for cell in line] for line in (header, *rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(header))]
    if width is not None:
        available = width - sum(column_width + 3 for column_width in widths[:-1])
        widths[-1] = min(widths[-1], max(available, _MIN_LAST_COLUMN_WIDTH))
        for line in lines:
            line[-1] = truncate(line[-1], widths[-1])
    return "".join(
        "   ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip()
        + "\n"
        for line in lines
    )


def truncate(text: str, max_length: int) -> str:
    return text if len(text) <= max_length else f"{text[: max_length - 1]}…"


def columns_of(*keys: str) -> dict[str, str]:
    """Return columns for `render` whose headers are the keys in capitals."""
    return {key.upper(): key for key in keys}


def render(
    items: Sequence[Mapping[str, object]],
    output: Format,
    *,
    columns: Mapping[str, str],
    key: str = "name",
    width: int | None = None,
) -> str:
    """Format a list of items.

    `columns` maps table headers to item keys, and `key` selects the field for `-o name`. For
    `width`, see `as_table`.
    """
    if output is Format.NAME:
        return "".join(f"{item[key]}\n" for item in items)
    if text := as_data(list(items), output):
        return text
    rows = [
        [
            "-" if (value := item.get(field, "")) is None else str(value)
            for field in columns.values()
        ]
        for item in items
    ]
    return as_table(list(columns), rows, width=width)


def render_one(item: Mapping[str, object], output: Format, *, key: str) -> str:
    """Format one item as JSON or YAML, or else return only the value of `key`."""
    return as_data(item, output) or f"{item[key]}\n"


def milliseconds(value: float | None) -> str:
    """Format the duration of a call: 12ms, 1.5s, 3m20s, or a dash."""
    if value is None:
        return "-"
    if value < 1000:
        return f"{value:.0f}ms"
    return f"{value / 1000:.1f}s" if value < 60_000 else age(value / 1000)


def size(value: int | None) -> str:
    """Format bytes: 812B, 30.0MiB, or a dash."""
    if value is None:
        return "-"
    if value < 1024:
        return f"{value}B"
    number = value / 1024
    unit = "KiB"
    for larger in ("MiB", "GiB"):
        if number >= 1024:
            number = number / 1024
            unit = larger
    return f"{number:.1f}{unit}"


def age(seconds: float) -> str:
    """Format a duration in one or two units, like kubectl: 12s, 3m20s, 5h, 2d4h."""
    remaining = max(0, int(seconds))
    parts = []
    for unit, size in (("d", 86400), ("h", 3600), ("m", 60), ("s", 1)):
        count, remaining = divmod(remaining, size)
        if count:
            parts.append(f"{count}{unit}")
    return "".join(parts[:2]) or "0s"


# -- writing -----------------------------------------------------------------------------------

_COLOURS = {"error": "31;1", "warning": "33", "hint": "36", "detail": "2"}
#: What `hide` was given last. Errors are printed after their command has ended, so this is global.
_hidden_values: list[str] = []
#: The messages that were printed within `without_repeats`. Deploys print from several threads.
_printed: list[set[str]] = []
#: The directories that the command builds.
_sources: list[Path] = []


def hide(values: Iterable[str]) -> None:
    """From now on, mask these values and no others in warnings, errors and progress messages."""
    _hidden_values[:] = values


def set_sources(directories: Iterable[Path]) -> None:
    """From now on, let errors say which missing file was left out of these directories."""
    _sources[:] = directories


def hide_also(values: Iterable[str]) -> None:
    """Mask these values, too, until the next call of `hide`."""
    _hidden_values.extend(values)


def without_hidden(message: str) -> str:
    if not _hidden_values:
        return message
    from funker.util.redaction import mask_values

    return mask_values(message, _hidden_values)


class ReaderGone(Exception):
    """Raised when output with `needs_reader` goes to a pipe that its reader has closed."""


def secret(text: str, *, needs_reader: bool = False) -> None:
    """Write a key or a token like `data`. If stdout is a file, only its owner can then read it."""
    with contextlib.suppress(io.UnsupportedOperation):  # stdout has been replaced
        mode = os.fstat(sys.stdout.fileno()).st_mode
        if stat.S_ISREG(mode) and mode & 0o077:
            os.fchmod(sys.stdout.fileno(), mode & 0o700)
    data(text, needs_reader=needs_reader)


def data(text: str, *, needs_reader: bool = False) -> None:
    """Write text to stdout as UTF-8 and flush, since another program may be waiting for it.

    Surrogates, as in file names, are backslash-escaped. In JSON, this preserves their meaning.
    """
    with _writing(sys.stdout, needs_reader=needs_reader):
        if sys.stdout.encoding != "utf-8" and isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8")
        sys.stdout.write(text.encode(errors="backslashreplace").decode())


@contextlib.contextmanager
def _writing(stream: TextIO, *, needs_reader: bool) -> Iterator[None]:
    """Flush the stream after the block, and handle a pipe without a reader."""
    try:
        yield
        stream.flush()
    except BrokenPipeError as error:
        discard(stream)
        if needs_reader:
            raise ReaderGone from error


def discard(stream: TextIO) -> None:
    """Redirect the stream to /dev/null after a write error, discarding any buffered output."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


def coloured(text: str, colour: str, stream: TextIO) -> str:
    """Wrap the text in an ANSI colour code if the stream is a terminal that supports colour."""
    if not colour or not stream.isatty() or _no_colour() or os.environ.get("TERM") == "dumb":
        return text
    return f"\x1b[{colour}m{text}\x1b[0m"


def data_bytes(body: bytes, *, needs_reader: bool = False) -> None:
    with _writing(sys.stdout, needs_reader=needs_reader):
        sys.stdout.flush()
        sys.stdout.buffer.write(body)


def note(text: str, *, needs_reader: bool = False) -> None:
    """Print an informational line to stderr."""
    with _writing(sys.stderr, needs_reader=needs_reader):
        print(text, file=sys.stderr)


def warn(text: str) -> None:
    if not _is_repeat(text):
        _print_labelled("warning", without_hidden(text))


def _note_once(text: str) -> None:
    if not _is_repeat(text):
        note(text)


@contextlib.contextmanager
def without_repeats() -> Iterator[None]:
    """Print each warning, and each note of the work in progress, only once."""
    _printed.append(set())
    try:
        yield
    finally:
        _printed.pop()


def _is_repeat(text: str) -> bool:
    is_repeat = any(text in printed for printed in _printed)
    for printed in _printed:
        printed.add(text)
    return is_repeat


def is_terminal() -> bool:
    """Whether a person reads both streams, so that no script depends on them."""
    return sys.stdout.isatty() and sys.stderr.isatty()


def fail(error: FunkerError) -> None:
    """Print an error with its details and hint."""
    for kind, line in describe(error, _sources):
        text = without_hidden(line)
        if kind == "detail":
            note(f"  {_styled('detail', text)}" if text else "")
        else:
            _print_labelled(kind, text)


def can_ask() -> bool:
    """Whether there is a terminal for a prompt."""
    return sys.stdin.isatty() and sys.stderr.isatty()


def confirm(prompt: str, *, yes: bool) -> None:
    """Prompt for confirmation. Raises `UsageError` if declined, or if there is no terminal."""
    if yes:
        return
    if not can_ask():
        raise UsageError(
            f"{prompt}: this needs confirmation, but there is no terminal", hint="Confirm with -y."
        )
    print(f"{prompt}? [y/N] ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise UsageError("nothing was done")


@contextlib.contextmanager
def progress(
    *, print_without_tty: bool = True, step: Callable[[str], None] | None = None
) -> Iterator[Callable[[str], None]]:
    """Display progress messages, and yield the function that displays one.

    A terminal gets a single line with a spinner. Otherwise each message gets its own line, or is
    dropped if `print_without_tty` is false. Warnings always get their own lines. `step` takes the
    steps of builds instead.
    """
    from funker.progress_log import progress_handler

    display = (
        _spinner()
        if supports_animation()
        else contextlib.nullcontext(note if print_without_tty else lambda _: None)
    )
    with (
        display as show,
        progress_handler(
            lambda text: show(without_hidden(text)),
            warn=warn,
            note=_note_once,
            step=lambda text: (step or show)(without_hidden(text)),
            is_repeat=_is_repeat,
        ),
    ):
        yield show


@contextlib.contextmanager
def _spinner() -> Iterator[Callable[[str], None]]:
    """Show a spinner, and yield a function that updates its text."""
    from rich.console import Console
    from rich.live import Live
    from rich.spinner import Spinner
    from rich.text import Text

    console = Console(stderr=True, highlight=False)
    spinner = Spinner("dots", style="status.spinner")

    def show(text: str) -> None:
        line = " ".join(text.split())
        spinner.update(text=Text(truncate(line, console.width - _SPINNER_WIDTH)))  # always one line

    with Live(
        spinner,
        console=console,
        refresh_per_second=12.5,
        transient=True,
        # rich prints redirected stdout above the spinner, on stderr. Piped data must not go there.
        redirect_stdout=sys.stdout.isatty(),
    ):
        yield show


def supports_animation() -> bool:
    return sys.stderr.isatty() and os.environ.get("TERM", "dumb") != "dumb" and not _no_colour()


def _no_colour() -> bool:
    return bool(os.environ.get("NO_COLOR"))


def _print_labelled(kind: str, text: str) -> None:
    note(f"{_styled(kind, kind + ':')} {text}")


def _styled(kind: str, text: str) -> str:
    return coloured(text, _COLOURS[kind], sys.stderr)
