"""Detects what a replica runs: a callable in Python or JavaScript, or a program.

    handler.py                      python: the callable `handle` in this module
    handler.mjs  .js  .cjs  .ts     node: the exported function `handle`
    handler, an executable file     exec: the program, with the body on stdin
    handler.php, go.mod, ...        exec: the usual program of this language

`--handler`, `--runtime` and `--command` override the detection. A source with a custom Dockerfile
needs none of these files, because its image has a CMD or contains a handler.
"""

from __future__ import annotations

import ast
import difflib
import json
import re
import shlex
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from funker.images.errors import SourceError
from funker.images.languages.programs import LANGUAGES, PROGRAM, detect_other_language

#: `MODULE:CALLABLE`: the function `handle` in the module `handler`.
DEFAULT_HANDLER = "handler:handle"

Runtime = Literal["python", "exec", "node"]
RUNTIMES: tuple[Runtime, ...] = ("python", "exec", "node")

#: The suffixes that turn a handler's module name into a file name, in order of precedence.
SUFFIXES: Mapping[Runtime, tuple[str, ...]] = {
    "python": (".py", "/__init__.py"),  # also searched under `src`, for the src layout
    # JavaScript compiled from TypeScript takes precedence over its source.
    "node": (".mjs", ".js", ".cjs", ".ts", ".mts", ".cts"),
}


#: The `:CALLABLE` part of a handler. The module before it has dots in Python, slashes in
#: JavaScript.
_CALLABLE = r":[A-Za-z_$][\w$]*(?:\.[A-Za-z_$][\w$]*)*"
#: By runtime: the pattern of a `MODULE:CALLABLE` handler. Captures the module.
_HANDLERS: Mapping[Runtime, re.Pattern[str]] = {
    "python": re.compile(rf"([A-Za-z_]\w*(?:\.[A-Za-z_]\w*)*){_CALLABLE}"),
    "node": re.compile(rf"((?:[\w-][\w.-]*/)*[\w-][\w.-]*){_CALLABLE}"),
}


#: Low enough for `handlr.py` and `handlers.py`, and too high for `manage.py`.
_MIN_SIMILARITY = 0.8

_COMMAND_HINT = (
    "For a web app, add `--command 'START-COMMAND' --port 8000`, or `command` and `port` in "
    "funker.yaml. Its server has to listen on the port in the variable PORT."
)
_LAMBDA_HINT = (
    "A handler from AWS Lambda, with (event, context), also needs an adapter: "
    "`funker.from_lambda` in Python, `{fromLambda: handler}` in JavaScript."
)


@dataclass(frozen=True)
class Entry:
    """What a replica runs. Without a `file`, the image provides the handler or the program."""

    runtime: Runtime
    handler: str
    file: str | None = None
    command: tuple[str, ...] = ()


def find_entry(
    location: Path,
    files: Mapping[str, bool],
    *,
    handler: str | None,
    runtime: str | None,
    command: str | None,
) -> Entry:
    """Detect the entry point. `files` maps each path to whether it is executable.

    The keyword arguments are the user's options. Raises `SourceError`.
    """
    handler = handler or DEFAULT_HANDLER
    chosen_runtime = check_runtime(runtime, command)
    if command is not None:
        return Entry("exec", handler, command=parse_command(command))
    own_dockerfile = "Dockerfile" in files
    default_command = next(
        (candidate.command for candidate in LANGUAGES if candidate.file in files), None
    )
    if files.get(PROGRAM):
        default_command = (f"./{PROGRAM}",)
    program = Entry("exec", handler, command=default_command) if default_command else None
    if chosen_runtime == "exec":
        if program is None and not own_dockerfile:
            raise SourceError(
                f"{location}: no program to run",
                hint=f"Set --command, or name the executable `{PROGRAM}`.",
            )
        return program if program and not own_dockerfile else Entry("exec", handler)
    candidates = {path: language for language, path in _candidates(handler, chosen_runtime)}
    for path, language in candidates.items():
        if path in files:
            return Entry(language, handler, path)
    if own_dockerfile:
        return Entry(chosen_runtime or "python", handler)
    if program is not None and chosen_runtime is None and handler == DEFAULT_HANDLER:
        return program
    raise _no_handler(location, list(candidates), files)


def check_runtime(runtime: str | None, command: str | None) -> Runtime | None:
    """Return the user's choice of a runtime, or None. Raises `SourceError`."""
    if runtime is not None and runtime not in RUNTIMES:
        raise SourceError(
            f"--runtime: there is no runtime {runtime!r}", hint=f"Use one of {', '.join(RUNTIMES)}."
        )
    if command is not None and runtime not in (None, "exec"):
        raise SourceError(f"--runtime {runtime} and --command exclude each other")
    return next((name for name in RUNTIMES if name == runtime), None)


def parse_command(text: str) -> tuple[str, ...]:
    """Split a command, written as a JSON array or as in a shell. Raises `SourceError`."""
    hint = """Write words like './run.sh -v', or a JSON array like '["sh", "-c", "sort | uniq"]'."""
    try:
        words = json.loads(text) if text.lstrip().startswith("[") else shlex.split(text)
    except ValueError as error:
        raise SourceError(f"--command: {text!r}: {error}", hint=hint) from None
    if not words or not all(isinstance(word, str) and "\0" not in word for word in words):
        raise SourceError(f"--command: {text!r} is not a command", hint=hint)
    return tuple(words)


def subscriptions(text: bytes) -> list[str]:
    """Return the literal event patterns in a Python module's `subscriber` decorators."""
    try:
        tree = ast.parse(text)
    except SyntaxError, ValueError:  # the build reports errors
        return []
    decorators = (
        decorator
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        for decorator in node.decorator_list
    )
    return [
        pattern.value
        for call in decorators
        if isinstance(call, ast.Call) and ast.unparse(call.func).endswith("subscriber")
        for pattern in call.args
        if isinstance(pattern, ast.Constant) and isinstance(pattern.value, str)
    ]


def check_handler(handler: str) -> None:
    """Raise `SourceError` if no runtime could run this handler."""
    list(_candidates(handler, None))


def _candidates(handler: str, chosen_runtime: Runtime | None) -> Iterator[tuple[Runtime, str]]:
    """Yield the files where a handler may be, each with its runtime."""
    is_valid = False
    for language in ("python", "node") if chosen_runtime is None else (chosen_runtime,):
        if match := _HANDLERS[language].fullmatch(handler):
            is_valid = True
            module = match[1].replace(".", "/") if language == "python" else match[1]
            for prefix in ("", "src/") if language == "python" else ("",):
                yield from (
                    (language, f"{prefix}{module}{suffix}") for suffix in SUFFIXES[language]
                )
    if not is_valid:
        raise SourceError(f'handler: "{handler}" names no callable', hint=_handler_hint(handler))


def _handler_hint(handler: str) -> str:
    """Return how to write a handler that isn't of the form `MODULE:CALLABLE`."""
    module, _, name = handler.rpartition(".")
    is_file = any(f".{name}" in suffixes for suffixes in SUFFIXES.values())
    corrected = f"{module}:{'handle' if is_file else name}"
    if not _HANDLERS["node"].fullmatch(corrected):  # also matches Python's modules
        return "Write MODULE:CALLABLE, like `handler:handle` or `app.images:thumbnail`."
    hint = f"Write `--handler {corrected}`"
    if "/" in module:
        hint += f", or in Python `--handler {corrected.replace('/', '.')}`"
    return f"{hint}." if is_file else f"{hint}. {_LAMBDA_HINT}"


def _no_handler(
    location: Path, candidates: Sequence[str], files: Mapping[str, bool]
) -> SourceError:
    if any((location / candidate).exists() for candidate in candidates):
        excluded = next(path for path in candidates if (location / path).exists())
        return SourceError(
            f"{location}: {excluded} was left out, because git or .dockerignore excludes it",
            hint=f"Add the line `!{excluded}` to .dockerignore.",
        )
    endings = tuple({Path(path).suffix for path in candidates})
    scripts = sorted(path for path in files if path.endswith(endings) and "/" not in path)
    # Suggest a file name in the language that most of the files use.
    top_suffix = Counter(Path(script).suffix for script in scripts).most_common(1)
    expected = next(
        (path for path in candidates if top_suffix and path.endswith(top_suffix[0][0])),
        candidates[0],
    )
    close = [script for script in scripts if script.lower() == expected.lower()]
    close = close or difflib.get_close_matches(expected, scripts, n=1, cutoff=_MIN_SIMILARITY)
    if "lambda_function.py" in scripts and expected == f"{PROGRAM}.py":
        hint = (
            "Add a handler.py with `import funker, lambda_function` and "
            "`handle = funker.from_lambda(lambda_function.lambda_handler)`."
        )
    elif close:
        stem = close[0].rpartition(".")[0]
        hint = f"Did you mean {close[0]}? Rename it, or name the handler: {stem}:handle."
    elif scripts and Path(expected).stem != PROGRAM:  # the user has named a handler
        module = scripts[0].rpartition(".")[0]
        hint = f"If it is in {scripts[0]}, add `--handler {module}:CALLABLE`."
    elif scripts:
        hint = f"{_COMMAND_HINT} For a function, add `--handler MODULE:CALLABLE`."
    elif PROGRAM in files and expected == f"{PROGRAM}.py":
        hint = f"If it is {location / PROGRAM}, make that executable (chmod +x)."
    elif other := detect_other_language(files):
        return SourceError(f"{location} has no {other[0].file}", hint=f"{other[1]} {_COMMAND_HINT}")
    elif expected.endswith(".py"):
        hint = f"Write a `def handle(...)` or a Dockerfile. {_COMMAND_HINT}"
    else:
        hint = f"Write a module that exports `handle`, or a Dockerfile. {_COMMAND_HINT}"
    return SourceError(f"{location} has no {expected} and no Dockerfile", hint=hint)
