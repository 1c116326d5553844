"""Generates the reference page for the `funker` CLI: every command, argument and option."""

from __future__ import annotations

import contextlib
import functools
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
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
        if default:
            notes.append(f"Default: `{default}`.")
        if parameter.envvar:
            notes.append(f"Variable: `{parameter.envvar}`.")
        return cls(
            name=parameter.name,
            typed=parameter.metavar if is_argument else typed,
            meaning=" ".join(notes),
            variable=parameter.envvar or "",
            group=parameter.rich_help_panel or "",
        )


class Command:
    """A command, or the global options."""

    def __init__(self, name: str, parser: Any) -> None:
        self.name = name
        self.parser = parser
        self.for_swarms = sources.SWARM_OPTIONS.get(name, set())
        options = [Option.read(each, self) for each in parser.params if not each.hidden]
        has_settings = name in sources.SETTING_COMMANDS
        #: The options for a function's settings.
        self.of_functions = [each for each in options if has_settings and each.name in SETTINGS]
        own = [each for each in options if each not in self.of_functions]
        #: All others, after the arguments.
        self.options = sorted(own, key=lambda each: each.typed.startswith("-"))

    @property
    def link(self) -> str:
        return f"[`{self.name.removeprefix('funker ')}`]({markdown.anchor(self.name)})"


def page() -> str:
    """Return the page. Raises `ValueError` like `Option.read`."""
    everywhere, *commands = read()
    settings = max((command.of_functions for command in commands), key=len)
    common = _common(commands)
    return markdown.page(
        "The command line",
        "All commands and their options. `funker COMMAND --help` shows the common options on "
        "one screen, and `funker help COMMAND` shows all. See also the "
        "[exit statuses](errors.md#exit-statuses).",
        "If an option that takes a single value is given twice, the last value counts, and Funker "
        "prints a warning.",
        _overview(commands),
        "## Global options",
        f"{_listed(f'`{option}`' for option in sources.ANYWHERE)} may stand before or after the "
        "command's name.",
        _options(everywhere.options),
        "## Common options",
        "These options mean the same in each command that takes them.",
        _options(common),
        "Commands that print a bare name or text have no table, and ignore `FUNKER_OUTPUT`.",
        *(part for command in commands for part in _section(command, common, settings)),
        "## Options for functions",
        "A function [keeps these options](../guides/deploying.md#redeploying) until a command "
        "changes them. The last column has the [label](labels.md#settings) or the "
        "[variable](variables.md#replicas) that replaces an option in a stack file.",
        *_grouped(settings),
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


def _overview(commands: list[Command]) -> str:
    """Return a table with a row for each group of `funker --help`."""
    rows = [
        (heading, ", ".join(each.link for each in commands if each.name.split()[1] in names))
        for heading, names in sources.command_tree.COMMAND_GROUPS.items()
    ]
    return markdown.table(("Group", "Commands"), rows)


def _common(commands: list[Command]) -> list[Option]:
    """Return the most frequent form of each option that many commands have."""
    counts = Counter(each for command in commands for each in command.options)
    return [
        max((option for option in counts if option.flag == flag), key=counts.__getitem__)
        for flag in sources.COMMON
    ]


def _section(command: Command, common: list[Option], settings: list[Option]) -> Iterator[str]:
    yield f"## {command.name}"
    yield markdown.prose(command.parser.help.strip())
    if command.name in sources.SWARM_COMMANDS:
        yield "For a swarm only."
    usage = command.parser.get_usage(_context(command.parser, command.name))
    usage = usage.removeprefix("Usage: ")
    yield f"`{' '.join(usage.split())}`"
    yield _options([option for option in command.options if option not in common])
    if shared := [option for option in command.options if option in common]:
        yield f"[Common options](#common-options): {_flags(shared)}."
    if taken := command.of_functions:
        link = "[options for functions](#options-for-functions)"
        omitted = [option for option in settings if option not in taken]
        if not omitted:
            yield f"It also takes all {link}."
        elif len(omitted) < len(taken):
            yield f"It also takes the {link}, except {_flags(omitted)}."
        else:
            yield f"It also takes these {link}: {_flags(taken)}."
    if command.parser.epilog:
        yield markdown.code(command.parser.epilog, "sh")


def _grouped(options: Sequence[Option]) -> Iterator[str]:
    """Yield a heading and a table for each group of a function's settings."""
    for group in sources.GROUPS:
        rows = [
            (f"`{option.typed}`", option.meaning, _in_stack_file(SETTINGS[option.name]))
            for option in options
            if option.group == group
        ]
        if rows:
            yield f"### {group}"
            yield markdown.table(("Name", "Meaning", "In a stack file"), rows)


def _in_stack_file(setting: Setting) -> str:
    # The label of a setting that replicas read from a variable usually only informs people.
    has_label = not setting.variable or setting.label in sources.USER_LABELS
    names = (setting.label if has_label else "", setting.variable)
    return ", ".join(f"`{name}`" for name in names if name)


def _options(options: Sequence[Option]) -> str:
    return markdown.table(
        ("Name", "Meaning"), ((f"`{option.typed}`", option.meaning) for option in options)
    )


def _flags(options: Iterable[Option]) -> str:
    return ", ".join(f"`{option.flag}`" for option in options)


def _context(parser: Any, name: str = "funker") -> Any:
    return parser.context_class(parser, info_name=name)


def _default(parameter: Any) -> tuple[str, str]:
    """Return the code's default, and the help text without it.

    Raises `ValueError` if the text states another default.
    """
    text = parameter.help or ""
    if parameter.default not in (None, "") and not isinstance(parameter.default, bool):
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
