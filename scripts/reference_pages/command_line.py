"""Generates the reference page for the `funker` CLI: every command, argument and option."""

from __future__ import annotations

import contextlib
import functools
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple, Self

from funker.spec import FunctionConfig, SpecError
from funker.spec.policies.call_policy import CallPolicy
from funker.spec.policies.scale_policy import ScalePolicy
from funker.spec.policies.triggers import Triggers
from funker.spec.settings_table import SETTINGS, Setting
from funker_runtime.settings import Settings
from reference_pages import markdown, sources

#: Policies. Each field has an option.
_POLICIES: dict[str, type[Any]] = {"scale": ScalePolicy, "calls": CallPolicy, "triggers": Triggers}
#: A default in a help text: `else 20`, or `(default: 20)`.
_stated = re.compile(r"(?:[,;]? else| \(default:) ([^\s;()]+?)\)?(?=[.;]?$|[.;] )")


class Option(NamedTuple):
    """A row of a table, for an argument or an option."""

    name: str
    #: As in `--help`: `-e, --env NAME=VALUE`.
    typed: str
    meaning: str
    default: str = ""
    variable: str = ""
    group: str = ""

    @property
    def flag(self) -> str:
        """The long form: `--env`."""
        return next(iter(re.findall(r"--[\w-]+", self.typed)), self.typed)

    @classmethod
    def read(cls, parameter: Any, command: Command) -> Self:
        """Raises `ValueError` if the help text states a wrong default."""
        typed = parameter.get_help_record(_context(command.parser))[0]
        is_argument = not parameter.opts[0].startswith("-")
        default, text = _default(parameter)
        notes = [markdown.prose(f"{text.removesuffix('.')}.")] if text else []
        if parameter.multiple and not is_argument:
            notes.append("Repeatable.")
        setting = _setting(parameter)
        if (setting and setting.swarm_only_hint) or parameter.name in command.for_swarms:
            notes.append("Swarm only.")
        return cls(
            name=parameter.name,
            typed=parameter.metavar if is_argument else typed,
            meaning=" ".join(notes),
            default=default and f"`{default}`",
            variable=parameter.envvar or "",
            group=parameter.rich_help_panel or "",
        )


class Command:
    """A command, or the global options."""

    def __init__(self, name: str, parser: Any) -> None:
        self.name = name
        self.parser = parser
        self.for_swarms = sources.SWARM_OPTIONS.get(name, set())
        parameters = [Option.read(each, self) for each in parser.params if not each.hidden]
        names = {each.name for each in parser.params}
        shared = SETTINGS.keys() if names >= SETTINGS.keys() else set()
        #: The options for a function's settings, if the command has all.
        self.of_functions = [each for each in parameters if each.name in shared]
        own = [each for each in parameters if each.name not in shared]
        #: All others, after the arguments.
        self.options = sorted(own, key=lambda each: each.typed.startswith("-"))

    @property
    def link(self) -> str:
        return f"[`{self.name}`]({markdown.anchor(self.name)})"

    @property
    def summary(self) -> str:
        return markdown.prose(" ".join(self.parser.help.strip().split("\n\n")[0].split()))


def page() -> str:
    """Return the page. Raises `ValueError` like `Option.read`."""
    everywhere, *commands = read()
    of_functions = [command for command in commands if command.of_functions]
    common = _common(commands)
    return markdown.page(
        "The command line",
        "All commands and their options. `funker COMMAND --help` shows the common options on "
        "one screen, and `funker help COMMAND` shows all. See also the "
        "[exit statuses](errors.md#exit-statuses).",
        "If an option that takes a single value is given twice, the last value counts, and Funker "
        "prints a warning.",
        *_overview(commands),
        "## Global options",
        f"{_listed(f'`{option}`' for option in sources.ANYWHERE)} may stand before or after the "
        "command's name.",
        _options(everywhere.options),
        "## Common options",
        "Some commands print a bare name or text. They have no table, and ignore `FUNKER_OUTPUT`.",
        # The sentence above describes the other form of --output.
        _options([option for option in common if option.flag != "--output" or option.variable]),
        *(part for command in commands for part in _section(command, common)),
        "## Options for functions",
        f"{_listed(command.link for command in of_functions)} take these options. A "
        "function [keeps them](../guides/deploying.md#redeploying) until a command changes them.",
        *_grouped(max((each.of_functions for each in of_functions), key=len)),
    )


@functools.cache
def read() -> list[Command]:
    """Return the global options, then every command."""
    root = sources.command_tree.root_command()
    return [Command("funker", root), *_commands(root, "funker")]


def _commands(group: Any, path: str) -> Iterator[Command]:
    for name, parser in group.commands.items():
        if parser.hidden:
            continue
        if not hasattr(parser, "commands") or parser.invoke_without_command:
            yield Command(f"{path} {name}", parser)
        if hasattr(parser, "commands"):
            yield from _commands(parser, f"{path} {name}")


def _overview(commands: list[Command]) -> Iterator[str]:
    """Yield a table of commands for each group of `funker --help`."""
    for heading, names in sources.command_tree.COMMAND_GROUPS.items():
        rows = [(each.link, each.summary) for each in commands if each.name.split()[1] in names]
        yield markdown.table((heading, "What it does"), rows)


def _common(commands: list[Command]) -> list[Option]:
    """Return the options that many commands have with the same meaning."""
    found = Counter(each for command in commands for each in command.options)
    return [each for each, n in found.items() if n > 2 and each.flag in sources.COMMON]


def _section(command: Command, common: list[Option]) -> Iterator[str]:
    yield f"## {command.name}"
    yield markdown.prose(command.parser.help.strip())
    if command.name in sources.SWARM_COMMANDS:
        yield "For a swarm only."
    usage = command.parser.get_usage(_context(command.parser, command.name))
    usage = usage.removeprefix("Usage: ")
    yield f"`{' '.join(usage.split())}`"
    yield _options(command.options, common)
    if command.of_functions:
        yield "It also takes the [options for functions](#options-for-functions)."
    if command.parser.epilog:
        yield markdown.code(command.parser.epilog, "sh")


def _grouped(options: Sequence[Option]) -> Iterator[str]:
    """Yield a heading and a table for each option group."""
    for group in sources.GROUPS:
        if members := [option for option in options if option.group == group]:
            yield f"### {group}"
            yield _options(members)


def _options(options: Sequence[Option], common: Sequence[Option] = ()) -> str:
    """Return a table of options. Its last row names the `common` options among them."""
    rows = [
        (f"`{o.typed}`", o.meaning, o.default, o.variable and f"`{o.variable}`")
        for o in options
        if o not in common
    ]
    if names := [re.split(r"[, ]", each.typed)[0] for each in options if each in common]:
        rows.append(("`" + "`, `".join(names) + "`", "[Common options](#common-options).", "", ""))
    return markdown.table(("Name", "Meaning", "Default", "Variable"), rows)


def _context(parser: Any, name: str = "funker") -> Any:
    return parser.context_class(parser, info_name=name)


def _default(parameter: Any) -> tuple[str, str]:
    """Return the code's default, and the help text without it.

    Raises `ValueError` if the text states another default.
    """
    text = parameter.help or ""
    if parameter.default not in (None, "") and parameter.default is not False:  # but keep 0
        return str(parameter.default), text
    if not (setting := _setting(parameter)) or not (match := _stated.search(text)):
        return "", text
    policy, _, field = setting.field.rpartition(".")
    kind = _POLICIES.get(policy, FunctionConfig)
    default = kind.model_fields[field].default
    default = default or Settings._field_defaults.get(field, default)
    others = {} if policy else {"source": "."}
    with contextlib.suppress(SpecError):  # the text isn't a value
        if getattr(kind(**others, **{field: match[1]}), field) == default:
            return match[1], _stated.sub("", text)
    if re.search(r"\d", match[1]):
        raise ValueError(
            f"{parameter.opts[-1]}: the help text says {match[1]}, the code has {default}"
        )
    return "", text


def _setting(parameter: Any) -> Setting | None:
    return SETTINGS.get(parameter.name)


def _listed(words: Iterator[str]) -> str:
    *some, last = words
    return f"{', '.join(some)} and {last}"
