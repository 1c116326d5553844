"""Reads `funker.yaml`: a project's functions, or the settings of the function in its directory.

    name: shop                    the project; `--prune` removes only functions of the project
    defaults: {timeout: 30s}      for all functions
    functions:
      thumb:
        source: functions/thumb   from the file's directory; or `image:`
        scale: {min: 1}           any option of `funker deploy`, by the path of its field
        dev: {env: {DEBUG: 1}}    only for `funker dev` and `funker run`
    environments:
      prod: {context: prod, suffix: -prod, shared: …, defaults: …, functions: …}

Settings are applied in this order; later ones win: the function's decorator, the defaults, the file
in its own directory, its entry, the environment's defaults, its entry there, and options.
For `dev` and `run`, the `dev` sections follow in the same order, before the options.
A preview, like `preview/42`, has the settings of the entry `preview`, if there is one.
`copies` decides what these, and environments with a suffix, get of production.
docs/guides/projects.md explains the file to users.
"""

from __future__ import annotations

import difflib
import json
import os
import re
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple

from pydantic import BeforeValidator, Field

from funker.images.source.address import is_git
from funker.project import copies, decorated, kept_options, preview_settings
from funker.project.build_settings import COMPOSE_HINT, all_build_secrets, build_settings
from funker.project.built import Built
from funker.project.contents import Content, check_commands, contents_of
from funker.project.copy_entries import DEV, Omission
from funker.project.kept_options import NO_REMOVALS, Outcome, Previous, Removals
from funker.project.merge import ITEM_TYPES, PAIR_PARSERS, Fields, merged, parse_item
from funker.project.scope import ProjectScope
from funker.project.set_by import SetBy
from funker.project.yaml_document import Document, FileError, Path_
from funker.protocol.errors import FunkerError
from funker.spec import (
    CallPolicy,
    FunctionConfig,
    FunctionSpec,
    Mount,
    ScalePolicy,
    SpecError,
    Triggers,
    parse_env_file,
    previews,
)
from funker.spec.attachments import Value, suggest_setting
from funker.spec.environments import EnvironmentLabel
from funker.spec.export import with_implied_defaults
from funker.spec.labels import is_internal_label
from funker.spec.parse.build_options import SECRETS_FIELD
from funker.spec.parse.dotenv import parse_dotenv
from funker.spec.parse.interpolation import escape_variable
from funker.spec.parse.masking import Hidden, hidden, hidden_values, interpolate_hidden, map_texts
from funker.spec.parse.templates import as_text, with_values_as_text
from funker.spec.parse.text_files import MAX_SETTINGS_BYTES, read_text
from funker.spec.parse.unset_variables import defect_of, incomplete
from funker.spec.parse.values import MAX_TTL_S, as_texts, check_name, parse_duration
from funker.spec.policies.schedule import join_schedules
from funker.spec.route import Address
from funker.spec.settings_table import HTTP_FIELDS, SETTINGS, field_of
from funker.spec.web_defaults import is_background_worker

#: Matches an interpolation with a default or an alternative, which may be empty on purpose.
_HAS_DEFAULT = re.compile(r"\$\{\w+:?[-+]")
#: File names in order of precedence.
FILES = ("funker.yaml", "funker.yml")
#: The keys of a copy's entry that name resources of production.
_NAME_LISTS = ("inherit", "drop")
#: The settings that name files. They can't be resolved without their variables.
_PATH_FIELDS = ("source", "dockerfile", "env_file", SECRETS_FIELD)

#: The settings that are nested mappings, each with its type.
_SECTIONS: dict[str, type[Value]] = {
    "scale": ScalePolicy,
    "calls": CallPolicy,
    "triggers": Triggers,
}


def _parse_ttl(text: str) -> float:
    return 0.0 if text == "never" else parse_duration(text, field="expires", max_s=MAX_TTL_S)


class _Environment(Value):
    """The settings of one environment."""

    #: The Docker context. Empty for the command's current context.
    context: str = ""
    #: Appended to the functions' names, so that environments can share a swarm.
    suffix: str = ""
    #: Functions that have no copy in this environment. Calls to them go to production.
    shared: tuple[str, ...] = ()
    #: Seconds from the last deploy to the removal. 0 means never, None the default.
    expires: Annotated[float | None, BeforeValidator(_parse_ttl)] = None
    #: The function to call before the removal. It is deployed only in environments that name it.
    cleanup: str = ""
    #: Resources of production that all functions get, or go without.
    inherit: tuple[str, ...] = ()
    drop: tuple[str, ...] = ()
    defaults: dict[str, Any] | None = None
    functions: dict[str, Any] = Field(default_factory=dict)


class _Volume(Value):
    #: The volume may belong to another project.
    external: Literal["true"]


class _File(Value):
    """The top level of a project's file. Authors may add keys that begin with `x-`."""

    name: str = ""
    defaults: dict[str, Any] | None = None
    functions: dict[str, Any]
    environments: dict[str, Any] = Field(default_factory=dict)
    secrets: dict[str, Any] | None = None
    configs: dict[str, Any] | None = None
    volumes: dict[str, _Volume] = Field(default_factory=dict)


class DevTarget(NamedTuple):
    """How `dev` or `run` keeps its functions apart from production."""

    #: The fields whose resources the command replaces or ignores.
    harmless: Collection[str]
    #: Appended to the names of volumes. Empty if the command gives them directories instead.
    volume_suffix: str
    #: The functions that they may call. None if their controller has no others.
    names: Collection[str] | None


class Keep(NamedTuple):
    """How a deploy gets the settings that it keeps. See `kept_options`."""

    #: Returns the deployed ones of the named functions. It also gets the project's Docker context
    #: and the full name of a preview, which may be empty.
    read: Callable[[Sequence[str], str, str], Mapping[str, Previous]]
    removals: Removals = NO_REMOVALS


class DesiredFunction(NamedTuple):
    """A function to deploy."""

    #: The name in the file, without the environment's suffix.
    key: str
    config: FunctionConfig
    #: All settings from files and options, before defaults. Texts from variables are `Hidden`.
    settings: dict[str, Any]
    #: The value of the project label: `shop`, `shop/staging`, or `/staging` for an environment
    #: without a suffix in an unnamed project. Empty for no label.
    project: str = ""
    #: Secrets and configs whose content is in the project, by kind and name.
    contents: Mapping[tuple[str, str], Content] = {}
    #: Adds a setting's position in the project file to an error about that setting.
    locate: Callable[[SpecError], FunkerError] = lambda error: error
    #: The build secrets of the whole project, whose files no function's source may include.
    project_secrets: tuple[str, ...] = ()
    #: Whether the function is in a project's file.
    is_in_file: bool = False
    #: By key, the `settings` that options have set, in this deploy or an earlier one.
    options: Mapping[str, SetBy] = {}
    dev_sections: _DevSections | None = None
    #: The resources of production that the entry of this copy doesn't name. `config` lacks them.
    omissions: tuple[Omission, ...] = ()
    #: Set if a client with a key has built the image in `config`.
    built: Built | None = None
    #: Set for an update, which keeps this version's image.
    running: FunctionSpec | None = None

    def for_dev(self, target: DevTarget) -> DesiredFunction:
        """Return the copy for `dev` or `run`. Raises `FileError` or `SpecError`."""
        return self.dev_sections.applied_to(self, target) if self.dev_sections else self

    @property
    def name(self) -> str:
        return self.config.name


class Project(NamedTuple):
    path: Path
    name: str
    #: `NAME` or `NAME/ENVIRONMENT`. Empty for an unnamed project, whose functions can't be
    #: identified by label.
    label: str
    context: str
    suffix: str
    #: Functions of the file that this environment uses from production.
    shared: tuple[str, ...]
    functions: tuple[DesiredFunction, ...]
    #: The content of the functions' environment label. None if the environment has no suffix.
    environment: EnvironmentLabel | None = None
    #: The volumes that may belong to other projects.
    external_volumes: tuple[str, ...] = ()

    @property
    def is_preview(self) -> bool:
        return bool(self.environment and self.environment.branch)

    @property
    def scope(self) -> ProjectScope:
        return ProjectScope(
            path=str(self.path),
            name=self.name,
            label=self.label,
            suffix=self.suffix,
            shared=self.shared,
            keys=tuple(function.key for function in self.functions),
            owners={function.name: function.project for function in self.functions},
            external_volumes=self.external_volumes,
        )

    def names_of(self, words: Sequence[str]) -> tuple[str, ...] | None:
        """Resolve function names or source paths to names. Return None if any word is neither.

        A path stands for all functions with that source. Raises `FileError` for a shared function.
        """
        if shared := {*words} & {*self.shared}:
            hint = "Remove it from `shared`, and the environment gets a copy."
            raise FileError(
                f"{self.path}: {min(shared)} is shared with production in this environment",
                hint=hint,
            )
        names = {
            name: function.name
            for function in self.functions
            for name in (function.key, function.name)
        }
        names_by_source: dict[Path, list[str]] = {}
        for function in self.functions:
            source = Path(str(function.config.source)).resolve()
            names_by_source.setdefault(source, []).append(function.name)
        resolved = [
            [names[word]] if word in names else names_by_source.get(Path(word).resolve(), [])
            for word in words
        ]
        return tuple(name for each in resolved for name in each) if all(resolved) else None

    def select(self, names: tuple[str, ...]) -> tuple[DesiredFunction, ...]:
        """Return the functions with these names, or all if there are none. Raises `FileError`."""
        by_name = {
            name: function for function in self.functions for name in (function.key, function.name)
        }
        for name in names:
            if name not in by_name:
                raise FileError(
                    f"{self.path} has no function {name}", hint=_did_you_mean(name, by_name)
                )
        keys = {by_name[name].key for name in names}
        return tuple(function for function in self.functions if not names or function.key in keys)


def require_variables(functions: Iterable[DesiredFunction]) -> None:
    """Raise `FileError` that names each unset or cut variable in the functions' settings."""
    messages: list[str] = []
    values: list[str] = []
    for function in functions:
        for field, setting in function.settings.items():
            values += hidden_values(setting)
            if defect := defect_of(hidden_values(setting)):
                messages.append(function.locate(SpecError(field, defect.problem)).message)
    if defect := defect_of(values):
        raise FileError("\n".join(dict.fromkeys(messages)), hint=defect.hint)


def find(start: Path) -> Path | None:
    """Return the project file in a directory or its nearest ancestor, or None."""
    for directory in (start, *start.absolute().parents):
        file = _file_in(directory)
        if file is not None and _is_project(file):
            return Path(os.path.relpath(file))
    return None


def read_function(
    origin: Mapping[str, str],
    environ: Mapping[str, str],
    *,
    flags: Fields | None = None,
    previous: Previous | None = None,
    removals: Removals = NO_REMOVALS,
    detected: Fields | None = None,
    ignored: Collection[str] = (),
    decorator: Document | None = None,
) -> DesiredFunction:
    """Read a function outside of a project. `origin` has its `name`, and its `source` or `image`.

    Later settings win: `detected` ones, those that a deploy keeps of the `previous` ones, the
    `decorator`, the file in the source's directory, and `flags`. Of all but the first, the
    `ignored` fields are left out. Raises `FileError`, `TextError` or `SpecError`.
    """
    flags = flags or {}
    layers = [_Layer(decorator, ())] if decorator else []
    variables = environ
    if "source" in origin and (file := function_settings_file(origin["source"])):
        document, variables = _open(file, environ)
        layers.append(_Layer(document, ()))
    own = merged(*(layer.settings(variables) for layer in layers))
    outcome = Outcome(merged(own, flags))
    if previous is not None:
        applicable = {name: value for name, value in flags.items() if name not in ignored}
        outcome = _with_kept(
            origin["name"],
            outcome.settings,
            previous.without(ignored),
            applicable,
            removals,
            own if layers else None,
        )
    settings = {name: value for name, value in outcome.settings.items() if name not in ignored}
    # Detected settings aren't recorded with the others, so that the next deploy detects them again.
    fields = {**(detected or {}), **settings, **origin}
    del fields["name"]
    # Errors about anything that the file doesn't set name the option instead.
    not_in_file = {name: value for name, value in {**fields, **origin}.items() if name not in own}
    config = _validated_config(origin["name"], fields, layers, {**not_in_file, **flags}, outcome)
    locate = partial(_located, layers, {**not_in_file, **flags})
    check_commands(config, settings, {}, variables, locate=locate)
    dev = _DevSections(layers, fields, flags, environ, copies.volumes_of(own), ignored)
    return DesiredFunction(
        config.name,
        config,
        settings,
        locate=locate,
        options=outcome.options,
        dev_sections=dev,
    )


def _with_kept(
    name: str,
    settings: Fields,
    previous: Previous,
    flags: Fields,
    removals: Removals,
    file: Fields | None,
) -> Outcome:
    settings = kept_options.with_attachments_of(file or {}, settings)
    outcome = kept_options.decide(settings, previous, flags=flags, removals=removals, file=file)
    kept_options.require_decided_access(name, outcome, has_file=file is not None)
    return outcome


def own_fields(source: str, environ: Mapping[str, str]) -> Fields:
    """Return the settings of the file in a function's directory, if any. Raises `FileError`."""
    if (file := function_settings_file(source)) is None:
        return {}
    document, variables = _open(file, environ)
    return _Layer(document, ()).settings(variables)


def function_settings_file(source: str) -> Path | None:
    """Return the file in a function's directory, if it isn't a project's."""
    file = _file_in(Path(source)) if Path(source).is_dir() else None
    return file if file is not None and not _is_project(file) else None


def read_project(
    path: Path,
    environ: Mapping[str, str],
    *,
    environment: str = "",
    flags: Fields | None = None,
    keep: Keep | None = None,
    selected: Collection[str] = (),
) -> Project:
    """Read a project, optionally in an environment.

    `flags` and `keep` apply to the `selected` functions, by default to all. Raises `FileError`,
    `TextError`, or `SpecError` for an invalid value in `flags`.
    """
    flags = flags or {}
    entry, branch = _entry_and_branch(environment, path)
    slug = previews.slug(branch) if branch else ""
    document, variables = _open(path, {**environ, "FUNKER_PREVIEW": slug})
    document.require_variables(("name",))
    file = _model(document, _File, ())
    if file.name:
        _check_name_at(document, ("name",), file.name)
    elif branch:
        raise FileError(f"{path}: previews need the project's name", hint="Add one: `name: shop`.")
    environment_path: Path_ = ()
    env_config = _Environment()
    if environment and (entry in file.environments or entry != previews.PREVIEW):
        environment_path = ("environments", entry)
        env_config = _environment(document, file, entry)
    is_production = entry == previews.PREVIEW and not (env_config.suffix or env_config.context)
    if not branch and (is_production or entry != environment):  # a variable may be empty
        hint = f"Write `--environment {entry}/BRANCH`."
        raise FileError(f"{path}: which branch's {entry}?", hint=hint)
    if branch:
        ttl_s = previews.DEFAULT_TTL_S if env_config.expires is None else env_config.expires
        env_config = env_config.model_copy(
            update={"suffix": f"{env_config.suffix}-{slug}", "expires": ttl_s}
        )
    for name in ("shared", "expires", "cleanup", *_NAME_LISTS):
        if getattr(env_config, name) and not env_config.suffix:
            problem = "without a `suffix` the environment's functions are production's"
            hint = f"Remove `{name}`, or add a `suffix`."
            raise document.error_at((*environment_path, name), problem, hint=hint)
    # Production must never have the function that drops a database.
    cleanups = [
        definition.get("cleanup")
        for definition in file.environments.values()
        if isinstance(definition, dict)
    ]
    left_out = {*env_config.shared, *(str(name) for name in cleanups if name != env_config.cleanup)}
    names = EnvironmentLabel(
        file.name,
        environment,
        env_config.suffix,
        names=tuple(sorted(file.functions.keys() - left_out)),
        shared=tuple(sorted(env_config.shared)),
        branch=branch,
        expires=previews.expiry_time(env_config.expires or 0, time.time()),
        cleanup=env_config.cleanup,
    )
    label = "/".join(filter(None, (file.name, environment))) if file.name else ""
    # With a suffix, the environment label already records the environment.
    owner_label = label or (f"/{environment}" if environment and not env_config.suffix else "")
    owner = f"{file.name}-{entry}" if branch else (label or environment or "").replace("/", "-")
    if (
        branch or (*environment_path, "suffix") in document.templates
    ):  # each branch may have other contents
        owner += env_config.suffix
    contents = {
        **contents_of(document, "secret", variables, owner),
        **contents_of(document, "config", variables, owner),
    }
    functions = []
    addresses: dict[Address, str] = {}
    hosts: dict[str, str] = {}
    selected = selected or [key + env_config.suffix for key in names.names]
    previous = keep.read([*selected], env_config.context, label if branch else "") if keep else {}
    for key in file.functions:
        if key in left_out:
            continue
        name = key + env_config.suffix
        layers = [_Layer(document, ("defaults",)), _Layer(document, ("functions", key))]
        settings = [layer.settings(variables) for layer in layers]
        entry_path = ("environments", entry, "functions", key)
        entry_layers = [
            _Layer(document, (*environment_path, "defaults")),
            _Layer(document, entry_path),
        ]
        entry_layers = entry_layers if environment_path else []
        entries = [
            layer.entry(variables) if env_config.suffix else copies.Entry(layer.settings(variables))
            for layer in entry_layers
        ]
        overrides = [each.settings for each in entries]
        source = merged(*settings, *overrides).get("source", "")
        if function_file := function_settings_file(str(source)):
            function_document, function_variables = _open(function_file, environ)
            layers.insert(1, _Layer(function_document, ()))
            settings.insert(1, layers[1].settings(function_variables))
        if decorator := _decorator_of(key, merged(*settings, *overrides)):
            layers.insert(0, _Layer(decorator, ()))
            settings.insert(0, layers[0].settings(variables))
        layers += entry_layers
        production = merged(*settings)
        volumes = copies.volumes_of(production)
        in_file = merged(production, *overrides)
        own_flags = _flags_for(in_file, flags) if name in selected else {}
        overrides.append(own_flags)
        entries.append(copies.Entry(own_flags, env_config.inherit, env_config.drop))
        fields = merged(production, *overrides)
        unnamed: Sequence[copies.Resource] = ()
        if env_config.suffix:
            _validated_config(key, copies.overridden(production, overrides), layers, own_flags)
            base = preview_settings.in_preview(production) if branch else production
            copy = partial(_copy_of, base, volumes, env_config.suffix, is_preview=bool(branch))
            fields, unnamed = copy(entries)
            in_file = copy([*entries[:-1], entries[-1]._replace(settings={})]).settings
        if branch:
            fields |= previews.host_setting(name, fields, overrides, hosts)
        outcome = Outcome(fields)
        if keep and name in selected:
            outcome = _with_kept(
                name, fields, previous.get(name, Previous()), own_flags, keep.removals, in_file
            )
            fields = outcome.settings
        _check_name_at(document, ("functions", key), key)
        _check_name_at(document, (*environment_path, "suffix"), name)
        config = _validated_config(name, fields, layers, own_flags, outcome)
        for address in config.addresses:
            if (other := addresses.setdefault(address, key)) != key:
                hint = "Give each function another `--http-host` or `--http-path`."
                error = SpecError("http-host", f"{other} has the address {address}, too", hint=hint)
                raise _error_at(error, layers, (_key(error),))
        if env_config.suffix:
            config = copies.with_own_calls(config, entries, (*names.names, *names.shared))
            config = config.changed(labels=config.labels | names.label())
        locate = partial(_located, layers, own_flags)
        check_commands(config, fields, contents, variables, locate=locate)
        dev = _DevSections(layers, fields, own_flags, environ, volumes)
        functions.append(
            DesiredFunction(
                key,
                config,
                fields,
                owner_label,
                contents,
                locate,
                is_in_file=True,
                options=outcome.options,
                dev_sections=dev,
                omissions=tuple(Omission(path, entry_path, resource) for resource in unnamed),
            )
        )
    secrets = all_build_secrets(document, variables)
    secrets += [text for function in functions for text in getattr(function.config, SECRETS_FIELD)]
    functions = [function._replace(project_secrets=(*secrets,)) for function in functions]
    return Project(
        path,
        file.name,
        label,
        env_config.context,
        env_config.suffix,
        env_config.shared,
        tuple(functions),
        names if env_config.suffix else None,
        tuple(file.volumes),
    )


def _decorator_of(key: str, settings: Fields) -> Document | None:
    """Return the decorator of the entry's `handler`, or else of the function with its name."""
    functions = decorated.functions_in(settings)
    matches = (each.document for each in functions if "handler" in settings or each.name == key)
    return next(matches, None)


def _copy_of(
    production: Fields,
    volumes: Collection[Mount],
    suffix: str,
    entries: Sequence[copies.Entry],
    *,
    is_preview: bool,
) -> copies.Copy:
    copy = copies.decide(production, entries, harmless=["http_host"] if is_preview else [])
    return copy._replace(settings=copies.with_own_volumes(copy.settings, volumes, suffix))


def _flags_for(settings: Fields, flags: Fields) -> Fields:
    """Return the flags that apply to a function of a project. A worker gets no HTTP requests."""
    ignored = HTTP_FIELDS if is_background_worker(settings) else ()
    return {name: flags[name] for name in flags if name not in ignored}


def full_environment_name(environment: str, path: Path | None) -> str:
    """Return a name like `shop/preview/42`, or "" for a plain environment of the file.

    The branch and its file may no longer exist, so at most the project's name is read. Raises
    `FileError`.
    """
    first = environment.partition("/")[0]
    content = _top_level(path)
    entries = content.get("environments") or ()
    if first == environment or environment in entries:
        return ""
    if first != previews.PREVIEW and first not in entries:
        return environment
    if not content.get("name"):
        hint = f"Name the project, too: `--environment shop/{environment}`."
        raise FileError(f"which project's {environment}?", hint=hint)
    return f"{content['name']}/{environment}"


def environment_like(word: str, path: Path, *, fuzzy: bool) -> str:
    """Return the project's environment that `word` names, or "" if it names none.

    With `fuzzy`, misspelled and abbreviated names count, too.
    """
    content = _top_level(path)
    declared = content.get("environments")
    entries = [*declared] if isinstance(declared, dict) else []
    name = word.removeprefix(f"{content.get('name')}/")
    entry, has_branch, _ = name.partition("/")
    if name in entries or (has_branch and entry in (*entries, previews.PREVIEW)):
        return name
    if not fuzzy:
        return ""
    similar = difflib.get_close_matches(name, entries, n=1)
    similar += [entry for entry in entries if entry.startswith(name) or name.startswith(entry)]
    return similar[0] if name and similar else ""


def _top_level(path: Path | None) -> dict[str, Any]:
    """Return the top-level mapping of a project file, or an empty one if it can't be read."""
    try:
        content = _open(path, os.environ)[0].content if path else None
    except FileError:
        return {}
    return content if isinstance(content, dict) else {}


def _entry_and_branch(environment: str, path: Path) -> tuple[str, str]:
    """Split `preview/42`, unless the file has an environment with exactly this name."""
    if "/" not in environment or environment in (_top_level(path).get("environments") or ()):
        return environment, ""
    entry, _, branch = environment.partition("/")
    return entry, branch if branch.strip() else ""


def _environment(document: Document, file: _File, entry: str) -> _Environment:
    """Return the settings of an environment. Raises `FileError`."""
    if entry not in file.environments:
        hint = _did_you_mean(entry, file.environments)
        raise FileError(f"--environment: {document.path} has no environment {entry}", hint=hint)
    environment_path = ("environments", entry)
    for name in _Environment.model_fields.keys() - {"defaults", "functions"}:
        document.require_variables((*environment_path, name))
    env_config = _model(document, _Environment, environment_path)
    for key in env_config.functions:
        if key not in file.functions:
            error_path = (*environment_path, "functions", key)
            hint = _did_you_mean(key, file.functions)
            raise document.error_at(error_path, "the project has no such function", hint=hint)
    for name, key in [
        *(("shared", key) for key in env_config.shared),
        ("cleanup", env_config.cleanup),
    ]:
        if key and key not in file.functions:
            hint = _did_you_mean(key, file.functions)
            raise document.error_at(
                (*environment_path, name), f"the project has no function {key}", hint=hint
            )
    _check_suffix(document, (*environment_path, "suffix"), env_config.suffix)
    return env_config


def _check_suffix(document: Document, path: Path_, suffix: str) -> None:
    """Raise `FileError` if an empty variable truncates the suffix.

    The environment could otherwise replace production's functions.
    """
    template = document.templates.get(path, "")
    if template and not suffix[-1:].isalnum() and not _HAS_DEFAULT.search(template):
        problem = f'"{template}" is "{suffix}" here, because a variable is empty'
        raise document.error_at(path, problem, hint="Set the variable.")


class _Layer(NamedTuple):
    """A section of a file that holds settings for a function."""

    document: Document
    path: Path_

    def entry(self, environ: Mapping[str, str]) -> copies.Entry:
        """Return the section as the entry of a copy. Raises `FileError`."""
        content = self._content()
        settings = self.settings(environ, ignored=_NAME_LISTS)
        variables = content.get("env", {})
        if variables is None and not settings["env"]:
            settings["env"] = None
        if isinstance(variables, list):
            variables = self._pairs("env", variables)
        bare = [name for name, value in (variables or {}).items() if value is None]
        return copies.Entry(settings, self._names("inherit"), self._names("drop"), bare)

    def _names(self, key: str) -> list[str]:
        names = self._content().get(key) or []
        if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
            raise self.document.error_at((*self.path, key), "expected names, like `[TZ, REGION]`")
        return names

    def _content(self) -> dict[str, Any]:
        content = self.document.content
        for key in self.path:
            content = (content or {}).get(key)
        if content is not None and not isinstance(content, dict):
            raise self.document.error_at(self.path, "expected settings, like `timeout: 30s`")
        return content or {}

    def settings(
        self, environ: Mapping[str, str], *, ignored: Collection[str] = ()
    ) -> dict[str, Any]:
        """Return the settings, with paths relative to the current directory. Raises `FileError`."""
        settings: dict[str, Any] = {}
        for name, value in self._content().items():
            if name in ignored or (name == DEV and not _is_for_dev(self.path)):
                continue
            if name not in (*FunctionConfig.model_fields, "env_file") or name == "name":
                if self.path or not name.startswith("x-"):
                    hint = _unknown_setting_hint(name)
                    error_path = (*self.path, name)
                    raise self.document.error_at(
                        error_path, "no such setting", hint=hint, at_key=True
                    )
                continue
            if name in _PATH_FIELDS:
                self.document.require_variables((*self.path, name))
            settings[name] = self._pairs(name, value) if isinstance(value, list) else value
        if {"replicas", "scale"} <= {name for name in settings if settings[name] is not None}:
            hint = "`scale` enables autoscaling. Remove one of them."
            raise self.document.error_at(
                (*self.path, "replicas"), "`replicas` and `scale` exclude each other", hint=hint
            )
        triggers = settings.get("triggers")
        schedules = triggers.get("schedule") if isinstance(triggers, dict) else None
        if isinstance(schedules, list) and all(isinstance(text, str) for text in schedules):
            schedule = hidden(join_schedules(schedules), hidden_values(schedules))
            settings["triggers"] = {**settings["triggers"], "schedule": schedule}
        if isinstance(command := settings.get("command"), list):
            settings["command"] = hidden(json.dumps(command), hidden_values(command))
        settings |= build_settings(settings, self.document, self.path, environ)
        if "source" in settings:
            settings["source"] = self._origin(str(settings["source"]))
        if "env" in settings or "env_file" in settings:
            settings["env"] = self._variables(settings, environ)
        settings.pop("env_file", None)
        return settings

    def _pairs(self, name: str, items: list[Any]) -> Any:
        """Return a mapping if the setting needs one, or else the list."""
        if name not in PAIR_PARSERS:
            return items
        mapping: dict[str, Any] = {}
        for index, item in enumerate(items):
            try:
                pairs = parse_item(name, item)
            except SpecError as error:
                raise _error_at(error, [self], (name, index)) from None
            mapping |= map_texts(pairs, partial(hidden, values=[*hidden_values(item)]))
        return mapping

    def _origin(self, text: str) -> str:
        path = os.path.normpath(self.document.path.parent / text)
        exists = os.path.exists(path)  # noqa: PTH110  # `Path.exists` raises for a long name
        if exists or not is_git(text):
            if not exists:
                error_path = (*self.path, "source")
                hint = "Write the path relative to the file."
                if "\\" in text:
                    hint = "Separate directories with `/`."
                raise self.document.error_at(error_path, f"{path} doesn't exist", hint=hint)
            return path
        return text

    def _variables(self, settings: Mapping[str, Any], environ: Mapping[str, str]) -> dict[str, str]:
        """Return the variables from `env_file`, overridden by those in `env`.

        A NAME without a value takes its value from `environ`.
        """
        variables: dict[str, str] = {}
        files = settings.get("env_file") or []
        try:
            for file in as_texts(files, field="env-file"):
                env_file = self.document.path.parent / file
                variables |= parse_env_file(env_file, environ)
        except SpecError as error:
            raise _error_at(error, [self], ("env_file",)) from None
        inline_variables = settings.get("env") or {}
        if not isinstance(inline_variables, dict):
            raise self.document.error_at((*self.path, "env"), "expected variables, like `A: text`")
        for name, value in inline_variables.items():
            if isinstance(value, Hidden):
                variables[name] = with_values_as_text(value, value.values)
            elif value is not None:
                variables[name] = value
            elif name in environ:
                variables[name] = hidden(
                    as_text(environ[name]), [environ[name], as_text(environ[name])]
                )
            elif name not in variables:
                variables[name] = hidden(incomplete("", [name]))
        return variables


class _DevSections(NamedTuple):
    """A function's `dev` sections. They are read on demand: a deploy needn't have their files."""

    #: The layers that may have a section.
    layers: list[_Layer]
    #: The settings of a deploy, including detected ones and `flags`.
    fields: Fields
    flags: Fields
    environ: Mapping[str, str]
    #: The volumes that the files give to production.
    volumes: Sequence[Mount]
    ignored: Collection[str] = ()

    def applied_to(self, function: DesiredFunction, target: DevTarget) -> DesiredFunction:
        sections = [_Layer(document, (*path, DEV)) for document, path in self.layers]
        sections = [section for section in sections if section.document.has(section.path)]
        entries = [
            section.entry(variables_in(section.document.path.parent, self.environ))
            for section in sections
        ]
        entries = [self._applicable(entry) for entry in (*entries, copies.Entry(self.flags))]
        layers = [*self.layers, *sections]
        overrides = [entry.settings for entry in entries]
        _validated_config(
            function.name, copies.overridden(self.fields, overrides), layers, self.flags
        )
        fields, unnamed = copies.decide(self.fields, entries, harmless=target.harmless)
        if target.volume_suffix:
            written = [mount for mount in copies.volumes_of(fields) if not mount.read_only]
            volumes = [*self.volumes, *(() if "mounts" in self.flags else written)]
            fields = copies.with_own_volumes(fields, volumes, target.volume_suffix)
        config = function.config
        if fields != self.fields:
            internal = {
                name: text for name, text in config.labels.items() if is_internal_label(name)
            }
            config = _validated_config(function.name, fields, layers, self.flags)
            config = config.changed(labels=config.labels | internal)
        if target.names is not None:
            config = copies.with_own_calls(config, entries, target.names)
        return function._replace(
            config=config,
            settings=fields,
            locate=partial(_located, layers, self.flags),
            omissions=tuple(map(self._omission, unnamed)),
        )

    def _omission(self, resource: copies.Resource) -> Omission:
        """The entry belongs to the function's own in a project, or else to its last layer."""
        layer = next((each for each in self.layers if "functions" in each.path), self.layers[-1])
        return Omission(layer.document.path, (*layer.path, DEV), resource)

    def _applicable(self, entry: copies.Entry) -> copies.Entry:
        used = {name: value for name, value in entry.settings.items() if name not in self.ignored}
        return entry._replace(settings=used)


def _is_for_dev(path: Path_) -> bool:
    """Whether the path is in a `dev` section. A function or an environment may have that name."""
    match path:
        case ("environments" | "functions", _, *rest) | ("defaults", *rest):
            return _is_for_dev(tuple(rest))
        case _:
            return path[:1] == (DEV,)


def _validated_config(
    name: str,
    fields: Fields,
    layers: list[_Layer],
    flags: Fields | None = None,
    outcome: Outcome | None = None,
) -> FunctionConfig:
    """Validate the settings and return the config. Raises the errors of `_error_at`."""
    for section, kind in _SECTIONS.items():
        if section in fields:
            try:
                kind.model_validate(fields[section])
            except SpecError as error:
                inner = field_of(_key(error)).rpartition(".")[2]
                error_path = (section,) if inner == kind.__name__.lower() else (section, inner)
                raise _error_at(error, layers, error_path, flags) from None
    for list_field, kind in ITEM_TYPES.items():
        items = fields.get(list_field)
        for index, item in enumerate(items if isinstance(items, list) else ()):
            try:
                kind.model_validate(item)
            except SpecError as error:
                raise _error_at(error, layers, (list_field, index), flags) from None
    if "source" not in fields and "image" not in fields:
        problem = "a function needs a `source` or an `image`"
        hint = "Name the directory with the handler: `source: functions/thumb`."
        raise layers[-1].document.error_at(_entry(layers), problem, hint=hint)
    try:
        return FunctionConfig(name=name, **with_implied_defaults(fields))
    except SpecError as error:
        if outcome and outcome.explain(error):
            raise
        raise _located(layers, flags, error) from None


def _located(layers: list[_Layer], flags: Fields | None, error: SpecError) -> FunkerError:
    """Return the error with the position of the setting that it refers to."""
    return _error_at(error, layers, tuple(field_of(_key(error)).split(".")), flags)


def _error_at(
    error: SpecError, layers: list[_Layer], path: Path_, flags: Fields | None = None
) -> FunkerError:
    """Return a `FileError` at the setting's last position. Flags in the hint become field names.

    If the value is from `flags`, the error is returned unchanged.
    """
    if not layers or (flags and _is_from_flags(error, path, flags)):
        return error
    defining_layers = [layer for layer in layers if layer.document.has((*layer.path, *path))]
    defining_layers = defining_layers or [
        layer for layer in layers if layer.document.has((*layer.path, *path[:1]))
    ]
    hint = re.sub(r"--([a-z-]+)", _path_of_flag, error.hint)
    if not defining_layers:
        return layers[-1].document.error_at(_entry(layers), error.message, hint=hint)
    return defining_layers[-1].document.error_at(
        (*defining_layers[-1].path, *path), error.problem, hint=hint
    )


def _is_from_flags(error: SpecError, path: Path_, flags: Fields) -> bool:
    value = flags.get(str(path[0]))
    if not isinstance(value, Mapping):
        return value is not None
    # Mappings are merged with those of the file, so the entry decides.
    return path[1] in value if len(path) > 1 else any(name in error.message for name in value)


def _entry(layers: list[_Layer]) -> Path_:
    """Return the path of the function's own entry."""
    return next((layer.path for layer in layers if "functions" in layer.path), ())


def _key(error: SpecError) -> str:
    """Return the name of the option that the error is about."""
    return re.split(r"[ .:]", error.field)[0].replace("-", "_")


def _path_of_flag(match: re.Match[str]) -> str:
    return field_of(match[1].replace("-", "_"))


def _unknown_setting_hint(name: str) -> str:
    """Return a hint for an unknown setting."""
    if name == "build":
        return COMPOSE_HINT
    if name in _NAME_LISTS:
        return "It belongs in a `dev` section, a preview, or an environment with a `suffix`."
    if name == "name":
        return "Remove it. Only a project has a `name`, at the top of a file with `functions:`."
    if name == "timezone":
        return "Put it into the schedule, like `CRON_TZ=Europe/Berlin 0 9 * * *`."
    plain = name.replace("-", "_")
    fields = {option: setting.field for option, setting in SETTINGS.items()}
    fields |= {
        name: setting.field
        for setting in SETTINGS.values()
        for name in setting.foreign_names.split()
    }
    fields["context"] = "source"  # in Docker's files
    if (field := fields.get(plain, plain)) != plain:
        return f"It is called `{field}` here."
    return suggest_setting(plain, FunctionConfig.model_fields.keys() - {"name"}, fields)


def _model[V: Value](document: Document, kind: type[V], path: Path_) -> V:
    content = document.content
    for key in path:
        content = content[key]
    if not isinstance(content, dict):
        raise document.error_at(path, f"expected {', '.join(kind.model_fields)}")
    content = {key: value for key, value in content.items() if not key.startswith("x-")}
    for key in content:
        if key not in kind.model_fields:
            hint = suggest_setting(key, kind.model_fields)
            if key == "services":
                hint = "Deploy a Compose file with `docker stack deploy`, and see `funker adopt`."
            if key == DEV or (key in FunctionConfig.model_fields and key != "name"):
                hint = "Move it into a function's entry, or into `defaults`."
            raise document.error_at((*path, key), "no such setting", hint=hint, at_key=True)
    try:
        return kind(**content)
    except SpecError as error:
        field_path = tuple(error.field.split("."))
        raise document.error_at((*path, *field_path), error.problem, hint=error.hint) from None


def _check_name_at(document: Document, path: Path_, name: str) -> None:
    try:
        check_name(name)
    except SpecError as error:
        raise document.error_at(path, error.problem, hint=error.hint) from None


def variables_in(directory: Path, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables for a file in the directory: those of its `.env`, and `environ`."""
    path = directory / ".env"
    text = read_text(path, limit=MAX_SETTINGS_BYTES) if path.is_file() else ""
    return parse_dotenv(text, environ, where=path) | dict(environ)


def _open(path: Path, environ: Mapping[str, str]) -> tuple[Document, dict[str, str]]:
    """Load a file, interpolating variables from `environ` and from the `.env` next to it.

    Returns the document and those variables.
    """
    variables = variables_in(path.parent, environ)
    document = Document(path, transform=partial(interpolate_hidden, variables=variables))
    _leave_port_to_replicas(document)
    return document, variables


def _leave_port_to_replicas(document: Document) -> None:
    """Undo the interpolation of `$PORT` in the commands of web apps. Each replica has its own."""
    for path, template in [*document.templates.items()]:
        *owner, field = [key for key in path if isinstance(key, str)] or [""]
        entry = owner[:-1] if _is_for_dev(path) else owner
        with_settings = (owner, entry, ("functions", *entry[-1:]), ("defaults",), ())
        if field == "command" and any(document.has((*each, "port")) for each in with_settings):
            document.replace_template(path, escape_variable(template, "PORT"))


def _file_in(directory: Path) -> Path | None:
    return next((directory / name for name in FILES if (directory / name).is_file()), None)


def _is_project(file: Path) -> bool:
    """Whether the file describes a project, rather than a single function."""
    text = read_text(file, limit=MAX_SETTINGS_BYTES)
    if text.lstrip().startswith("{"):  # JSON, or YAML's flow style
        text = "\n".join(f"{key}:" for key in Document(file).content)
    # Includes the usual mistakes for `functions`, so that the error points at that key.
    return re.search(r"^(['\"]?)(functions?|services)\1\s*:", text, re.M) is not None


def _did_you_mean(name: str, candidates: Mapping[str, Any]) -> str:
    close = difflib.get_close_matches(name, candidates, n=1)
    return f"Did you mean {close[0]}?" if close else f"There are {', '.join(candidates) or 'none'}."
