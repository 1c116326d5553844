"""Decides which settings of a deployed function its next deploy keeps. Pure.

As with `kubectl apply`, a deploy changes what it names, and what its file used to name:

- With a file, it keeps the items that options have set, unless the file or an option names them.
- Without a file, it keeps all items that no option names.
- A function stays public only if an option has made it so, or if this deploy says so.
- What was opened without a file stays open only if the next deploy from a file says so.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

from funker.project import last_applied, origins
from funker.project.merge import ITEM_TYPES, Fields
from funker.project.set_by import SetBy
from funker.project.setting_items import Item, Unset, is_among, items_of, with_items
from funker.spec import FunctionSpec, SpecError
from funker.spec.access import FIELDS as ACCESS_FIELDS
from funker.spec.environments import PROJECT_LABEL

_OPENING_FIELDS = {*ACCESS_FIELDS} - {"allow_ips"}


class Removals(NamedTuple):
    """What a command's options remove, besides the items that they replace."""

    unset: Collection[Unset] = ()
    #: The variables of `--env-file`, which replace those of the last one. None without that option.
    env_file: Collection[str] | None = None

    def apply_to(self, item: Item, previous: Previous) -> bool:
        is_replaced = self.env_file is not None and previous.options.get(item.key) is SetBy.ENV_FILE
        return is_replaced or any(removal.matches(item) for removal in self.unset)


NO_REMOVALS = Removals()


class Previous(NamedTuple):
    """The settings of a deployed function."""

    #: Texts that output has to mask are `Hidden`.
    settings: Mapping[str, Any] = {}
    #: By key, the items that options have set, and that no file has named since.
    options: Mapping[str, SetBy] = {}

    def without(self, fields: Collection[str]) -> Previous:
        settings = {name: value for name, value in self.settings.items() if name not in fields}
        return self._replace(settings=settings)


class Outcome(NamedTuple):
    settings: dict[str, Any]
    #: The new `Previous.options`.
    options: Mapping[str, SetBy] = {}
    #: The items that the deploy doesn't name.
    kept: Sequence[Item] = ()

    def explain(self, error: SpecError) -> bool:
        """Return whether the error is about a kept setting, and if so add a hint to it."""
        options = [item.option for item in self.kept if error.field in (item.field, item.option)]
        if options:
            error.add_hint(f"An earlier deploy has set it: `--unset {options[0]}` removes it.")
        return bool(options)


def previous_of(spec: FunctionSpec) -> Previous:
    settings = origins.marked(last_applied.read(spec), spec)
    if (options := last_applied.options(spec.labels)) is not None:
        return Previous(settings, options)
    # No deploy up to release 0.4.0 has named `preload`, so the upgrade counts as an option.
    implied = {"preload": True} if spec.preload else {}
    options = _unrecorded_options(spec, settings) | dict.fromkeys(implied, SetBy.OPTION)
    return Previous({**settings, **implied}, options)


def _unrecorded_options(spec: FunctionSpec, settings: Fields) -> dict[str, SetBy]:
    """Up to release 0.4.0, only the deploys of a project have recorded what came from options."""
    items = items_of(settings)
    paths = origins.recorded_flags(spec.labels)
    if paths is None and PROJECT_LABEL not in spec.labels:
        # Whatever opens the function may be from a file, whose edit has to close it.
        return dict.fromkeys(items.keys() - _OPENING_FIELDS, SetBy.OPTION)
    return {
        key: SetBy.OPTION_FOR_ONE_DEPLOY if key == "public" else SetBy.OPTION
        for key, item in items.items()
        if is_among(item, paths or ())
    }


def decide(
    settings: Fields,
    previous: Previous,
    *,
    flags: Fields,
    removals: Removals = NO_REMOVALS,
    file: Fields | None = None,
) -> Outcome:
    """Add the kept items to the `settings` from a deploy's `file` and `flags`.

    Raises `SpecError` if `removals` contradict these.
    """
    in_file, in_flags = items_of(file or {}), items_of(flags)
    named = in_file | in_flags
    for removal in removals.unset:
        if any(map(removal.matches, in_file.values())):
            hint = "Remove it from the file, and deploy without this option."
            raise SpecError("unset", f"`{removal}`: funker.yaml sets that", hint=hint)
        if any(map(removal.matches, in_flags.values())):
            raise SpecError("unset", f"`{removal}`: another option sets that")
    kept = [
        item
        for key, item in items_of(previous.settings).items()
        if (file is None or key in previous.options)
        and not (is_among(item, named) or _is_excluded(item, named))
        and not removals.apply_to(item, previous)
    ]
    options = {item.key: set_by for item in kept if (set_by := previous.options.get(item.key))}
    for key in in_flags.keys() - in_file.keys():
        options[key] = SetBy.OPTION
        if file is None and key in _OPENING_FIELDS and flags[key]:
            options[key] = SetBy.OPTION_WITHOUT_FILE
        elif key.startswith("env.") and key.removeprefix("env.") in (removals.env_file or ()):
            options[key] = SetBy.ENV_FILE
    return Outcome(with_items(settings, kept), options, kept)


def _is_excluded(item: Item, named: Mapping[str, Item]) -> bool:
    """Whether the deploy switches between autoscaling and a fixed number of replicas."""
    groups = {each.field.partition(".")[0] for each in (item, *named.values())}
    return item.field.partition(".")[0] in ("replicas", "scale") and {"replicas", "scale"} <= groups


def require_decided_access(name: str, outcome: Outcome, *, has_file: bool) -> None:
    """Raise `SpecError` if a deploy keeps a function open, although its user may not expect it."""
    for item in outcome.kept:
        set_by = outcome.options.get(item.key)
        if (
            set_by is SetBy.OPTION_FOR_ONE_DEPLOY
            or (set_by is SetBy.OPTION_WITHOUT_FILE and has_file)
            or (set_by is None and item.key == "public")
        ):
            closing = "--no-public" if item.key == "public" else f"--unset {item.option}"
            raise SpecError(
                item.option,
                f"{name} has `--{item.option}`, and this deploy doesn't say whether that stays",
                hint=f"Add `--{item.option}` or `{closing}`. Later deploys keep that choice.",
            )


def require_removable(unset: Collection[Unset], functions: Iterable[Previous]) -> None:
    """Raise `SpecError` for a name that none of the functions has, which is probably a typo."""
    items = [item for function in functions for item in items_of(function.settings).values()]
    for removal in unset:
        if removal.name and not any(map(removal.matches, items)):
            names = sorted({item.names[0] for item in items if item.field == removal.field})
            hint = f"There are {', '.join(names) or 'none'}."
            raise SpecError("unset", f"`{removal}`: there is nothing of that name", hint=hint)


def named_by_file(previous: Previous, flags: Fields, unset: Collection[Unset]) -> list[str]:
    """Return the settings that these options change although a file has set them."""
    given = items_of(flags)
    return [
        item.option
        for key, item in items_of(previous.settings).items()
        if key not in previous.options
        and (key in given or any(removal.matches(item) for removal in unset))
    ]


def with_attachments_of(file: Fields, settings: Fields) -> dict[str, Any]:
    """Add the file's secrets, mounts and the like, whose lists an option has replaced."""
    present = items_of(settings)
    lost = [item for key, item in items_of(file).items() if key not in present]
    return with_items(settings, (item for item in lost if item.field in ITEM_TYPES))


def reverted(seen: FunctionSpec | None, current: FunctionSpec, new: FunctionSpec) -> list[str]:
    """Return the options that have changed since a deploy has `seen` them, and that it undoes."""
    before, now, after = (
        previous_of(spec) if spec else Previous() for spec in (seen, current, new)
    )
    old, live, wanted = (items_of(each.settings) for each in (before, now, after))
    return sorted(
        (live.get(key) or old[key]).option
        for key in {*before.options, *now.options}
        if wanted.get(key) == old.get(key) != live.get(key)
    )
