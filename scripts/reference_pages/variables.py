"""Generates the reference page for the environment variables that users set or read.

A variable that only stands for an option is on the page of the command line instead.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from importlib import import_module
from itertools import chain

from funker import packaged
from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.spec import SpecError
from funker.spec.parse.values import parse_duration
from funker.spec.settings_table import SETTINGS
from reference_pages import command_line, markdown, sources
from reference_pages.defaults import defaults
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

#: Name, meaning, default.
Line = tuple[str, str, str]

#: By heading, the variables that the modules in `sources.VARIABLES` don't describe.
_OTHERS: dict[str, list[Line]] = {
    "Command line": [
        ("FUNKER_BACKUP_LOGIN", "For `up`, `restore` and `backup`: a bucket's `ID:SECRET`.", ""),
        (
            "FUNKER_BUILDER",
            "What builds images: `buildkit` or `classic`.",
            "`buildkit` with buildx",
        ),
        ("FUNKER_MCP_URL", "For `funker mcp --stdio`: the URL of the gateway's `/mcp`.", ""),
        ("FUNKER_PREVIEW", "In `funker.yaml`: the preview's name, such as `42`.", ""),
    ],
    "Programs that are run for a call": [
        ("FUNKER_STREAM=1", "Stream the output to HTTP clients.", ""),
        ("TRACEPARENT", "The W3C trace context of the call, as in every call's process.", ""),
    ],
}
#: The controller's settings that no module describes, or that several do.
_OF_CONTROLLER: list[Line] = [
    ("FUNKER_ANCHOR_PLACEMENT", "A placement constraint for anchors.", "`FUNKER_PLACEMENT`"),
    ("FUNKER_BACKUP_PLACEMENT", "A placement constraint for the node of backups.", ""),
    ("FUNKER_IMAGES_KEEP", "How long nodes keep an unused image.", "`7d`"),
    (
        "FUNKER_MAX_BODY",
        "The maximum size of a body, in bytes, except for streams and web apps.",
        "16 MiB for HTTP and jobs, and 256 MiB in the router",
    ),
]


def page() -> str:
    """Return the page. Raises `ValueError` if a docstring states a wrong default."""
    documented = {
        heading: [*_of_modules(modules), *_OTHERS.get(heading, ())]
        for heading, modules in sources.VARIABLES.items()
    }
    omitted = sources.SET_BY_FUNKER | {setting.variable for setting in SETTINGS.values()}
    compose = list(_of_compose())
    controller = list(_of_controller([*compose, *chain(*documented.values()), *_OF_CONTROLLER]))
    listed = {name for name, _, _ in controller}
    return markdown.page(
        "Environment variables",
        "The variables are grouped by the program that reads them. An empty variable counts as "
        "not set.",
        "## Command line",
        "Many options have a variable, which [the command line](command-line.md) names beside "
        "them. Options win over variables. These variables have no option:",
        _table(documented["Command line"]),
        "## Controller",
        "Set these variables for `funker up`, which saves them like its options. An empty one "
        "restores the default. `docker stack deploy` also reads them, for `compose.yaml`.",
        _table(controller),
        "### compose.yaml",
        "Without `funker up`, the Compose files also read these variables:",
        _table([line for line in compose if line[0] not in listed]),
        "## Programs that call functions",
        _table(_without(documented["Programs that call functions"], sources.SET_BY_FUNKER)),
        "## Replicas",
        "`funker deploy` sets a variable for some [options](command-line.md#options-for-functions)"
        ", and a stack file sets it instead. Such a variable takes what its option takes, and "
        "`True` or `False` for a switch. Sizes are plain numbers of bytes. `FUNKER_ULIMITS` has "
        "commas between its items, and `FUNKER_WRITABLE` has colons. "
        "These variables have no option of their own:",
        _table(_without(documented["Replicas"], omitted)),
        "## Programs that are run for a call",
        _table(documented["Programs that are run for a call"]),
    )


def _without(some: list[Line], names: Collection[str]) -> list[Line]:
    return [line for line in some if line[0] not in names]


def _table(some: list[Line]) -> str:
    return markdown.table(
        ("Variable", "Meaning"),
        (
            (f"`{name}`", f"{meaning} Default: {default}." if default else meaning)
            for name, meaning, default in some
        ),
    )


def _of_controller(described: list[Line]) -> Iterator[Line]:
    """Yield the settings of `funker up` that no option shows. The last description counts."""
    by_name = {name: (meaning, default) for name, meaning, default in described}
    of_options = {option.variable for command in command_line.read() for option in command.options}
    for name, setting in CONTROLLER_SETTINGS.items():
        if setting.read_by == "nobody" or name in of_options:
            continue
        meaning, default = (f"As `{setting.flag}`.", "") if setting.option else by_name[name]
        yield name, meaning, default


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


def _of_compose() -> Iterator[Line]:
    """Yield the variables that the comments of the stack's files describe."""
    texts = [packaged.text(file) for file in _COMPOSE_FILES]
    comments = "\n".join(re.findall(r"^#(.*)", "\n".join(texts), re.MULTILINE))
    descriptions = {name: row.meaning for row in rows(comments, _PREFIXES) for name in row.names}
    found: dict[str, str] = {}
    for line in "\n".join(texts).splitlines():
        if not line.lstrip().startswith("#"):
            for name, default in _in_compose.findall(line):
                found.setdefault(name, default)
    for name in sorted(found.keys() & descriptions.keys()):
        yield name, markdown.prose(markdown.sentence(descriptions[name])), _shown(found[name])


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
