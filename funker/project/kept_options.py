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
from funker.project.setting_items import Item, Unset, is_among, items_of, with_items
from funker.spec import FunctionSpec, SpecError
from funker.spec.access import FIELDS as ACCESS_FIELDS
from funker.spec.environments import PROJECT_LABEL

#: Stands among the options if one has made the function public up to release 0.4.0. The next
#: deploy then closed the function, so neither keeping nor dropping that is safe to assume.
_UNDECIDED = "public?"
#: Precedes the key of a variable among the options, in a second entry, if `--env-file` has set it.
_FROM_ENV_FILE = "file:"
#: Likewise, if an option has opened the function in a command without a file. `funker init` may
#: have copied it into a file since, whose owner expects that removing it there closes the function.
_WITHOUT_FILE = "unfiled:"
#: The prefixes of all entries for one item.
PREFIXES = ("", _FROM_ENV_FILE, _WITHOUT_FILE)
_OPENING_FIELDS = {*ACCESS_FIELDS} - {"allow_ips"}


class Removals(NamedTuple):
    """What a command's options remove, besides the items that they replace."""

    unset: Collection[Unset] = ()
    #: The variables of `--env-file`, which replace those of the last one. None without that option.
    env_file: Collection[str] | None = None

    def apply_to(self, item: Item, previous: Previous) -> bool:
        is_replaced = self.env_file is not None and _FROM_ENV_FILE + item.key in previous.options
        return is_replaced or any(removal.matches(item) for removal in self.unset)


NO_REMOVALS = Removals()


class Previous(NamedTuple):
    """The settings of a deployed function."""

    #: Texts that output has to mask are `Hidden`.
    settings: Mapping[str, Any] = {}
    #: The keys of the items that options have set, and that no file has named since.
    options: Collection[str] = ()

    def without(self, fields: Collection[str]) -> Previous:
        settings = {name: value for name, value in self.settings.items() if name not in fields}
        options = [key for key in self.options if key.rstrip("?").partition(".")[0] not in fields]
        return Previous(settings, options)


class Outcome(NamedTuple):
    settings: dict[str, Any]
    #: The new `Previous.options`.
    options: frozenset[str] = frozenset()
    #: The items that the deploy doesn't name.
    kept: Sequence[Item] = ()
    #: Those of them that have opened the function without a file, if this deploy has one.
    unfiled: Sequence[Item] = ()

    def explain(self, error: SpecError) -> bool:
        """Return whether the error is about a kept setting, and if so add a hint to it."""
        options = [item.option for item in self.kept if error.field in (item.field, item.option)]
        if options:
            error.add_hint(f"An earlier deploy has set it: `--unset {options[0]}` removes it.")
        return bool(options)


def previous_of(spec: FunctionSpec) -> Previous:
    settings = origins.marked(last_applied.read(spec), spec)
    options = last_applied.options(spec.labels)
    return Previous(settings, _unrecorded_options(spec, settings) if options is None else options)


def _unrecorded_options(spec: FunctionSpec, settings: Fields) -> set[str]:
    """Up to release 0.4.0, only the deploys of a project have recorded what came from options."""
    items = items_of(settings)
    paths = origins.recorded_flags(spec.labels)
    if paths is None and PROJECT_LABEL not in spec.labels:
        # Whatever opens the function may be from a file, whose edit has to close it.
        return items.keys() - _OPENING_FIELDS
    options = {key for key, item in items.items() if is_among(item, paths or ())}
    return {_UNDECIDED if key == "public" else key for key in options}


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
    named, unset = in_file | in_flags, removals.unset
    for removal in unset:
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
    options = {prefix + item.key for item in kept for prefix in PREFIXES}
    options &= {*previous.options}
    options |= in_flags.keys() - in_file.keys()
    options |= {f"{_FROM_ENV_FILE}env.{name}" for name in removals.env_file or ()}
    if _UNDECIDED in previous.options and "public" not in named and Unset("public") not in unset:
        options.add(_UNDECIDED)
    if file is None:
        options |= {_WITHOUT_FILE + key for key in _OPENING_FIELDS if flags.get(key)}
    unfiled = [item for item in kept if file is not None and _WITHOUT_FILE + item.key in options]
    return Outcome(with_items(settings, kept), frozenset(options), kept, unfiled)


def _is_excluded(item: Item, named: Mapping[str, Item]) -> bool:
    """Whether the deploy switches between autoscaling and a fixed number of replicas."""
    groups = {each.field.partition(".")[0] for each in (item, *named.values())}
    return item.field.partition(".")[0] in ("replicas", "scale") and {"replicas", "scale"} <= groups


def require_decided_access(name: str, outcome: Outcome) -> None:
    """Raise `SpecError` unless somebody has said whether an open function stays open."""
    for item in outcome.unfiled:
        raise SpecError(
            item.option,
            f"{name} has `--{item.option}` from a command without its file, which lacks it",
            hint=f"Add it to the file, repeat the option, or add `--unset {item.option}`.",
        )
    is_unasked = any(item.key == "public" for item in outcome.kept)
    if _UNDECIDED in outcome.options or (is_unasked and "public" not in outcome.options):
        raise SpecError(
            "public",
            f"{name} is public, and this deploy doesn't say whether it stays so",
            hint="Add `--public` or `--no-public`. Later deploys keep that choice.",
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
