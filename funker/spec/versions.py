"""A function's version history, and the choice of a rollback target. Pure.

Each deploy adds a version. A rollback adds one too, which records the numbers of the restored
version and of the rolled-back version. Stored versions are immutable, and lists of them are newest
first.

A version is stored once its replicas are ready. The labels of the running function also describe
its version, so `with_running` can complete the history after a deploy was killed.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from itertools import zip_longest
from typing import Any

from funker import __version__
from funker.protocol.errors import FunkerError
from funker.spec.content import without_staged_secrets
from funker.spec.function import FunctionSpec
from funker.spec.labels import is_internal_label
from funker.spec.parse.values import SpecError

#: Number of versions to retain per function. The records of aborted canaries count separately.
MAX_VERSIONS = 10
#: Format version of the stored JSON.
FORMAT = 1
#: Longer deploy messages are truncated when stored.
MAX_MESSAGE_CHARS = 500
#: Service label with the number of the running version.
NUMBER_LABEL = "io.funker.version"
#: Service label with the running version's metadata as JSON, without the spec.
DEPLOY_LABEL = "io.funker.deploy"
#: Service label that identifies the code, whatever the runtime and base image around it. It is a
#: digest of the source, or else the identity of the image from which this one was rebuilt.
CODE_LABEL = "io.funker.code"
#: Begins a digest of the source. Release 0.4.0 recorded none, and an existing image has none.
SOURCE_PREFIX = "source:"
#: The lists that a swarm's service has in an order of its own.
_UNORDERED_FIELDS = ("secrets", "configs", "mounts", "networks", "constraints", "cap_add")
#: Matches the tag of an image built by Funker, which is a content hash.
_CONTENT_TAG = re.compile(r":[0-9a-f]{12}$")


class NoVersion(FunkerError):
    """The version doesn't exist, or no version is left to roll back to."""

    exit_code = 2


@dataclass(frozen=True, slots=True, kw_only=True)
class DeployInfo:
    """Metadata of a deploy: its author, message and commit."""

    #: For example `ann@laptop`.
    by: str = ""
    message: str = ""
    #: The Git commit of the source, if any.
    commit: str = ""
    #: The first line of that commit's message.
    subject: str = ""
    #: The same for all versions from one `funker deploy`. Empty if it is unknown.
    deploy_id: str = ""
    #: The name of the detected app that the function is a process of. Empty in a project.
    app: str = ""

    def grouping(self) -> dict[str, str]:
        """Return `deploy_id` and `app`. Empty ones are omitted, so existing labels don't change."""
        return {name: getattr(self, name) for name in ("deploy_id", "app") if getattr(self, name)}


NO_DEPLOY_INFO = DeployInfo()
#: Placeholder metadata for a running version that no deploy has recorded.
_FOUND_RUNNING = DeployInfo(message="found running")
#: The fields of a version in `DEPLOY_LABEL`.
_DEPLOY_LABEL_FIELDS = ("at", "by", "message", "commit", "subject", "repeats", "gives_up")


@dataclass(frozen=True, slots=True, kw_only=True)
class Version:
    """The result of one deploy."""

    number: int
    #: Unix time in seconds.
    at: float
    #: None if only a later release can read the spec.
    spec: FunctionSpec | None
    about: DeployInfo = NO_DEPLOY_INFO
    #: For a rollback, the number of the restored version. Otherwise 0.
    repeats: int = 0
    #: For a rollback, the number of the rolled-back version. Otherwise 0.
    gives_up: int = 0

    def to_json(self) -> dict[str, Any]:
        spec = self.spec and without_staged_secrets(self.spec)
        return {
            "format": FORMAT,
            "funker": __version__,
            "number": self.number,
            "at": self.at,
            "by": self.about.by,
            "message": self.about.message[:MAX_MESSAGE_CHARS],
            "commit": self.about.commit,
            "subject": self.about.subject[:MAX_MESSAGE_CHARS],
            **self.about.grouping(),
            "repeats": self.repeats,
            "gives_up": self.gives_up,
            "spec": None if spec is None else spec.model_dump(mode="json"),
        }

    @classmethod
    def from_json(cls, stored: Mapping[str, Any]) -> Version:
        """Raises `KeyError`, `ValueError` or `TypeError` for invalid fields."""
        about = {name: str(stored.get(name) or "") for name in asdict(NO_DEPLOY_INFO)}
        spec = None
        if stored.get("format") == FORMAT and stored.get("spec"):
            try:
                spec = FunctionSpec.from_stored(stored["spec"])
            except SpecError:
                spec = None
        return cls(
            number=int(stored["number"]),
            at=float(stored["at"]),
            spec=spec,
            about=DeployInfo(**about),
            repeats=int(stored.get("repeats") or 0),
            gives_up=int(stored.get("gives_up") or 0),
        )


def deploy_id_at(started: float) -> str:
    """Return the id of a deploy that has begun at this Unix time. Later ones sort after it."""
    return f"{round(started * 1e6):014x}"


def is_same(first: FunctionSpec | None, second: FunctionSpec | None) -> bool:
    """Whether two specs are the same version from the user's point of view.

    Ignores an autoscaled number of replicas, Funker's internal labels, and staged secrets.
    """
    if first is None or second is None:
        return first is second
    return _comparable(first) == _comparable(second)


def image_identity(spec: FunctionSpec) -> str:
    return identity_of(spec.image, spec.image_name)


def identity_of(image: str, image_name: str) -> str:
    """Return a reference that is equal for images with the same contents."""
    # Rebuilding the same source gives a new image ID but the same tag, so compare tags.
    return f"sha256:{image_name}" if _CONTENT_TAG.search(image_name) else image


def code_of(spec: FunctionSpec) -> str:
    return spec.labels.get(CODE_LABEL) or image_identity(spec)


def has_same_code(first: FunctionSpec | None, second: FunctionSpec | None) -> bool:
    if first is None or second is None:
        return False
    return code_of(first) == code_of(second) or image_identity(first) == image_identity(second)


def _comparable(spec: FunctionSpec) -> FunctionSpec:
    labels = {name: text for name, text in spec.labels.items() if not is_internal_label(name)}
    replicas = spec.replicas if spec.scale is None else 1
    spec = in_order(without_staged_secrets(spec))
    return spec.changed(labels=labels, image=image_identity(spec), replicas=replicas, platform="")


def in_order(spec: FunctionSpec) -> FunctionSpec:
    """Return the spec with the lists sorted whose order makes no difference."""
    ordered = {name: tuple(sorted(getattr(spec, name), key=repr)) for name in _UNORDERED_FIELDS}
    return spec.model_copy(update=ordered)


def with_version_labels(
    spec: FunctionSpec, versions: Sequence[Version], about: DeployInfo, *, back_to: int = 0
) -> FunctionSpec:
    """Return the spec with labels that describe its version.

    The version is new unless the newest one has the same spec. In a rollback, `back_to` is the
    number of the version to restore.
    """
    if versions and not back_to and is_same(versions[0].spec, spec):
        version = versions[0]
    else:
        version = next_version(versions, spec, about, back_to=back_to)
    fields = version.to_json()
    content = {name: fields[name] for name in _DEPLOY_LABEL_FIELDS} | version.about.grouping()
    text = json.dumps(content, separators=(",", ":"))
    labels = {NUMBER_LABEL: str(version.number), DEPLOY_LABEL: text}
    return spec.changed(labels={**spec.labels, **labels})


def running_version(spec: FunctionSpec, changed_at: float) -> Version:
    """Return the version that the labels of a running function describe.

    `changed_at`, the Unix time of the function's last update, is used if the labels are missing.
    """
    if version := version_from_labels(spec.labels):
        return replace(version, spec=spec)
    return Version(
        number=version_number_of(spec.labels) or 1, at=changed_at, spec=spec, about=_FOUND_RUNNING
    )


def version_from_labels(labels: Mapping[str, str]) -> Version | None:
    """Return the version recorded in these labels, without its spec. None if there is none."""
    try:
        fields = json.loads(labels[DEPLOY_LABEL])
        return Version.from_json({**fields, "number": version_number_of(labels) or 1})
    except KeyError, ValueError, TypeError:  # missing, or edited by hand
        return None


def with_running(
    versions: Sequence[Version], running: FunctionSpec, changed_at: float
) -> Sequence[Version]:
    """Return the stored versions, preceded by the running version if it hasn't been stored.

    `changed_at` is the Unix time of the function's last update.
    """
    newest = versions[0] if versions else None
    number = version_number_of(running.labels)
    if newest is None or number > newest.number:  # its deploy was killed, or is in progress
        return [running_version(running, changed_at), *versions]
    if newest.spec is None or _is_same_ignoring_replicas(newest.spec, running):
        return versions
    # The function was changed without a deploy, perhaps back to an earlier version.
    restored = next(
        (
            version.number
            for version in versions
            if _is_same_ignoring_replicas(version.spec, running)
        ),
        0,
    )
    return [
        replace(next_version(versions, running, _FOUND_RUNNING, back_to=restored), at=changed_at),
        *versions,
    ]


def _is_same_ignoring_replicas(first: FunctionSpec | None, second: FunctionSpec) -> bool:
    return first is not None and is_same(first.changed(replicas=second.replicas), second)


def without_version_labels(spec: FunctionSpec) -> FunctionSpec:
    """Return the spec without the labels that describe its version."""
    version_labels = (NUMBER_LABEL, DEPLOY_LABEL)
    return spec.changed(
        labels={name: text for name, text in spec.labels.items() if name not in version_labels}
    )


def version_number_of(labels: Mapping[str, str]) -> int:
    """Return the number of the running version, or 0 if unknown."""
    text = labels.get(NUMBER_LABEL, "")
    return int(text) if text.isdecimal() else 0


def next_version(
    versions: Sequence[Version], spec: FunctionSpec, about: DeployInfo, *, back_to: int = 0
) -> Version:
    """Return the version after `versions`, which are newest first.

    In a rollback, `back_to` is the number of the version to restore, whose metadata it gets.
    """
    newest = versions[0].number if versions else 0
    if restored := next((version for version in versions if version.number == back_to), None):
        about = replace(restored.about, by=about.by, message=about.message)
    gives_up = newest if back_to else 0
    if gives_up and versions[0].gives_up and back_to in (newest, versions[0].repeats):
        gives_up = versions[0].gives_up  # a repeated rollback doesn't give up its own target
    return Version(
        number=newest + 1,
        at=time.time(),
        spec=spec,
        about=about,
        repeats=back_to,
        gives_up=gives_up,
    )


def is_canary_abort(version: Version) -> bool:
    """Whether a version only records that the canary in `gives_up` was aborted.

    It was never deployed, so its spec has the number of the version that kept running.
    """
    if version.spec is None or not version.gives_up:
        return False
    return version_number_of(version.spec.labels) != version.number


def expired_numbers(versions: Sequence[Version]) -> set[int]:
    """Return the numbers of the versions that are no longer retained.

    Aborted canaries never displace a version that has run. A canary expires together with its
    abort, or it would look like a version to roll back to.
    """
    aborts = [version for version in versions if is_canary_abort(version)]
    of_canaries = [(abort.number, abort.gives_up) for abort in aborts]
    not_deployed = {number for pair in of_canaries for number in pair}
    deployed = [version.number for version in versions if version.number not in not_deployed]
    expired = {*deployed[MAX_VERSIONS:]}
    for index, pair in enumerate(of_canaries):
        if index >= MAX_VERSIONS // 2 or pair[0] < max(deployed[MAX_VERSIONS:], default=0):
            expired.update(pair)
    # A rollback with `docker service rollback` looks like an abort.
    return expired - {version.number for version in versions[:MAX_VERSIONS]}


def rolled_back_numbers(versions: Sequence[Version]) -> set[int]:
    """Return the numbers of all rolled-back versions, and of the versions that those restored."""
    rolled_back = {version.gives_up for version in versions}
    return (
        rolled_back | {version.repeats for version in versions if version.number in rolled_back}
    ) - {0}


def rollback_target(name: str, versions: Sequence[Version], number: int | None = None) -> Version:
    """Return the version with this number, by default the last good version before the current.

    Raises `NoVersion`.
    """
    numbers = ", ".join(str(version.number) for version in versions)
    if number is not None:
        # A rollback substitutes for the version that it restored, once that has expired.
        by_number = {version.repeats: version for version in versions if version.repeats}
        by_number |= {version.number: version for version in versions}
        target = by_number.get(number)
        if target is None:
            hint = f"Available versions: {numbers}." if numbers else ""
            raise NoVersion(f"{name} has no version {number}", hint=hint)
    else:
        target = _previous_good_version(versions)
        if target is None:
            hint = (
                "Versions that were rolled back, or that equal the running one, are skipped. "
                "`funker versions` lists all, and you can name one."
            )
            raise NoVersion(f"{name} has no version to roll back to", hint=hint)
    if target.spec is None:
        hint = "Use that release, or a later one."
        raise NoVersion(f"version {target.number} of {name} needs a later funker", hint=hint)
    return target


def _previous_good_version(versions: Sequence[Version]) -> Version | None:
    """Return the newest earlier version that differs from the current one and wasn't rolled back.

    A rollback counts as the version that it restored. It also substitutes for that version if the
    original is too old to be retained.
    """
    if not versions:
        return None
    current = versions[0]
    rolled_back = rolled_back_numbers(versions)
    current_number = current.repeats or current.number
    for version in versions[1:]:
        number = version.repeats or version.number
        is_older = number < current_number and not rolled_back & {number, version.number}
        if is_older and not is_same(version.spec, current.spec):
            return original_of(version, versions)
    return None


def original_of(version: Version, versions: Sequence[Version]) -> Version:
    """Return the version that a rollback has restored, if it is retained, or else `version`."""
    return next((other for other in versions if other.number == version.repeats), version)


def find_rolled_back(versions: Sequence[Version], spec: FunctionSpec) -> Version | None:
    """Return the version with this spec, if it was rolled back since the last deploy."""
    return next(
        (each for each in _rolled_back(versions, is_same) if is_same(each.spec, spec)), None
    )


def find_rolled_back_code(versions: Sequence[Version], spec: FunctionSpec) -> Version | None:
    """Return a version that was rolled back since the code last changed, and may have this code.

    A source can't be compared with a version whose source is unknown, so that counts, too. A
    version with the running code doesn't, because only its settings were rolled back.
    """
    rolled_back = _rolled_back(versions, has_same_code)
    candidates = [each for each in rolled_back if not has_same_code(each.spec, versions[0].spec)]
    same = [each for each in candidates if has_same_code(each.spec, spec)]
    unknown = [each for each in candidates if _has_source(spec) and not _has_source(each.spec)]
    return next(iter(same + unknown), None)


def _has_source(spec: FunctionSpec | None) -> bool:
    return spec is not None and code_of(spec).startswith(SOURCE_PREFIX)


def _rolled_back(
    versions: Sequence[Version], is_kept: Callable[[FunctionSpec | None, FunctionSpec | None], bool]
) -> Iterator[Version]:
    """Yield the versions that were rolled back since the last deploy that fails `is_kept`."""
    numbers: set[int] = set()
    for version, previous in zip_longest(versions, versions[1:]):
        if version.number in numbers:
            yield version
        if version.gives_up:
            numbers.add(version.gives_up)
        elif version.number not in numbers and not (
            previous and is_kept(version.spec, previous.spec)
        ):
            return
