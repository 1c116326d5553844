"""Generates the reference page for environment variables, grouped by what reads them."""

from __future__ import annotations

import re
from collections.abc import Iterator
from importlib import import_module

from funker import packaged
from funker.spec import SpecError
from funker.spec.parse.values import parse_duration
from reference_pages import command_line, markdown, sources
from reference_pages.defaults import defaults, read_by
from reference_pages.rows import Row, rows

_PREFIXES = ("FUNKER_", "OTEL_")
_COMPOSE_FILES = (
    "compose.yaml",
    "compose.http.yaml",
    "compose.https.yaml",
    "compose.https-nodes.yaml",
    "compose.publish.yaml",
    "compose.postgresql.yaml",
    "compose.registry.yaml",
)
_in_compose = re.compile(r"\$\{(\w+)(?::-([^}]*))?\}")
_passed = re.compile(r"^ +(\w+): \$\{\1:-\}$", re.MULTILINE)

#: Name, meaning, default.
Line = tuple[str, str, str]

#: Variables that the modules in `sources.VARIABLES` don't describe.
_OTHERS: list[Line] = [
    ("FUNKER_ANCHOR_PLACEMENT", "For `funker up`: a constraint for anchors.", "`FUNKER_PLACEMENT`"),
    ("FUNKER_BACKUP_LOGIN", "For `funker up`, `restore` and `backup`: a bucket's `ID:SECRET`.", ""),
    ("FUNKER_BACKUP_PLACEMENT", "For `funker up`: a constraint for the node of backups.", ""),
    ("FUNKER_BUILDER", "What builds images: `buildkit` or `classic`.", "`buildkit` with buildx"),
    ("FUNKER_IMAGES_KEEP", "For `funker up`: how long nodes keep an unused image.", "`7d`"),
    ("FUNKER_MCP_URL", "For `funker mcp --stdio`: the URL of the gateway's `/mcp`.", ""),
    ("FUNKER_PREVIEW", "In `funker.yaml`: the preview's name, such as `42`.", ""),
    ("FUNKER_STREAM", "For programs: `1` streams the output to HTTP clients.", ""),
    ("TRACEPARENT", "In a call's process: the W3C trace context of the call.", ""),
]


def page() -> str:
    """Return the page. Raises `ValueError` if a docstring states a wrong default."""
    documented = {who: list(_of_modules(modules)) for who, modules in sources.VARIABLES.items()}
    options = _of_options()
    known = {name: meaning for name, _, meaning in options}
    known |= {
        name: meaning
        for some in reversed(documented.values())
        for name, meaning, _ in reversed(some)
    }
    parts = [
        "Grouped by the program that reads them. An empty variable counts as not set.",
        "## Command line",
        "Each sets an option of [the command line](command-line.md). Options win over variables.",
        markdown.table(
            ("Variable", "Option", "Meaning"), ((f"`{n}`", o, m) for n, o, m in options)
        ),
    ]
    for who, modules in sources.VARIABLES.items():
        if some := documented[who] or list(_undocumented(modules, known)):
            parts += [f"## {who}", _table(some)]
    parts += [
        "## compose.yaml",
        "`docker stack deploy` and `funker up` put these into the controller's stack.",
        _table(list(_of_compose(known))),
        f"The stack passes these on to its processes: {', '.join(f'`{n}`' for n in _passed_on())}.",
        "## Other variables",
        _table(_OTHERS),
    ]
    return markdown.page("Environment variables", *parts)


def _table(some: list[Line]) -> str:
    return markdown.table(
        ("Variable", "Meaning", "Default"),
        ((f"`{name}`", meaning, default) for name, meaning, default in some),
    )


def _of_options() -> list[Line]:
    """Return the variables for options, with the options and their meaning."""
    found: dict[str, tuple[dict[str, None], str]] = {}
    for command in command_line.read():
        for option in [*command.options, *command.of_functions]:
            if option.variable:
                options, _ = found.setdefault(option.variable, ({}, option.meaning))
                options[f"`{option.flag}`"] = None
    return [
        (name, ", ".join(options), meaning) for name, (options, meaning) in sorted(found.items())
    ]


def _of_modules(modules: tuple[str, ...]) -> Iterator[Line]:
    """Yield the rows of the modules' docstrings."""
    for name in modules:
        module = import_module(name)
        known = defaults(module)
        for row in rows(module.__doc__, _PREFIXES):
            yield from lines(row, known, name)


def lines(row: Row, known: dict[str, str], module_name: str) -> Iterator[Line]:
    """Yield the lines for a docstring's row. `known` has the defaults in the module's code.

    Raises `ValueError` if the row states another default.
    """
    for name in row.names:
        meaning = row.meaning
        stated = row.default
        default = known.get(name, "")
        if default and f" ({default})" in meaning:  # within the text
            meaning = meaning.replace(f" ({default})", "")
        elif _same(stated, default):
            default = stated
        elif re.fullmatch(r"\S*\d\S*", stated):
            raise ValueError(
                f"{module_name}: {name} is {stated} in the docstring, and {default!r} in the code"
            )
        shown = markdown.prose(stated) if stated not in ("", default) else _shown(default)
        yield name, markdown.prose(markdown.sentence(meaning)), shown


def _undocumented(modules: tuple[str, ...], known: dict[str, str]) -> Iterator[Line]:
    """Yield the variables in the modules' code, with descriptions from elsewhere."""
    found: dict[str, str] = {}
    for name in modules:
        module = import_module(name)
        found = dict.fromkeys(read_by(module, _PREFIXES), "") | defaults(module) | found
    for name, default in found.items():
        if name in known:
            yield name, known[name], _shown(default)


def _of_compose(known: dict[str, str]) -> Iterator[Line]:
    """Yield the variables that only the stack's files use."""
    texts = [packaged.text(file) for file in _COMPOSE_FILES]
    comments = "\n".join(re.findall(r"^#(.*)", "\n".join(texts), re.MULTILINE))
    descriptions = {name: row.meaning for row in rows(comments, _PREFIXES) for name in row.names}
    found: dict[str, str] = {}
    for line in "\n".join(texts).splitlines():
        if not line.lstrip().startswith("#"):
            for name, default in _in_compose.findall(line):
                found.setdefault(name, default)
    for name in sorted(found.keys() - set(_passed_on())):
        meaning = markdown.prose(markdown.sentence(descriptions.get(name, "")))
        yield name, meaning or known.get(name, ""), _shown(found[name])


def _passed_on() -> list[str]:
    """Return the variables that the stack passes on unchanged."""
    return sorted(
        {name for file in _COMPOSE_FILES for name in _passed.findall(packaged.text(file))}
    )


def _same(stated: str, default: str) -> bool:
    """Whether both texts are the same value, like `2m` and `120.0`."""
    try:
        return stated == default or parse_duration(stated, field="") == parse_duration(
            default, field=""
        )
    except SpecError:
        return False


def _shown(default: str) -> str:
    """Format a default. Large numbers are bytes."""
    if default.isdecimal() and int(default) >= 1 << 20:
        return f"`{default}` ({int(default) >> 20} MiB)"
    return default and f"`{default}`"
