"""What a deploy reports besides its progress messages, and how that travels as JSON. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Literal, NamedTuple

from funker.admin.fleet_api import Endpoint
from funker.backends.policy.steps import Description
from funker.protocol.errors import FunkerError
from funker.spec.export import Difference
from funker.spec.parse.masking import masked


class Change(NamedTuple):
    """What a deploy would change about a function."""

    name: str
    kind: Literal["create", "update", "unchanged", "remove", "keep"]
    differences: tuple[Difference, ...] = ()
    #: Why a deploy would keep the old version.
    reason: str = ""
    #: Warnings that the deploy would print, such as a takeover from another environment.
    warnings: tuple[str, ...] = ()
    #: What the deploy would do, in order. Only a dry run has these.
    steps: tuple[Description, ...] = ()

    @property
    def is_change(self) -> bool:
        return self.kind not in ("unchanged", "keep")


class Result(NamedTuple):
    """What a deploy has done to a function."""

    #: Those of `Deployment.to_json`, and `public`.
    fields: Mapping[str, Any]
    #: One line for people.
    summary: str
    warnings: Sequence[str]
    #: False if its URL is broken, if it has no replica, or if the router hasn't confirmed it.
    is_usable: bool
    #: The texts of the error of its URL check, if that has failed.
    url_error: Mapping[str, str] | None


class Validated(NamedTuple):
    """All images are ready, and the first function is about to change."""


class Failed(NamedTuple):
    error: FunkerError
    #: The function whose deploy has failed. Empty for an error after the deploys.
    function: str = ""


class Previewed(NamedTuple):
    """The result of a dry run."""

    changes: Sequence[Change]


class Deployed(NamedTuple):
    """The functions that haven't failed. Canaries may still be aborted."""

    results: Sequence[Result]


class Finished(NamedTuple):
    """All functions are deployed, and work as far as the deploy could check."""

    endpoints: Sequence[Endpoint]


type Event = Validated | Failed | Previewed | Deployed | Finished


def texts_of(error: FunkerError) -> dict[str, str]:
    return {
        name: getattr(error, name, "") for name in ("message", "hint", "traceback", "output_tail")
    }


def to_json(event: Event) -> dict[str, Any]:
    """Return the event for a client with a key. Hidden texts are masked."""
    fields = event._asdict()
    if isinstance(event, Failed):
        fields["error"] = texts_of(event.error) | {"exit_code": event.error.exit_code}
    return {"event": type(event).__name__, **masked(fields)}


def from_json(fields: Mapping[str, Any]) -> Event:
    match fields["event"]:
        case "Failed":
            error = FunkerError(fields["error"]["message"])
            vars(error).update(fields["error"])
            return Failed(error, fields["function"])
        case "Previewed":
            changes = [Change(*change) for change in fields["changes"]]
            return Previewed([_with_tuples(change) for change in changes])
        case "Deployed":
            return Deployed([Result(*result) for result in fields["results"]])
        case "Finished":
            return Finished(fields["endpoints"])
        case _:
            return Validated()


def _with_tuples(change: Change) -> Change:
    return change._replace(
        differences=tuple(Difference(*each) for each in change.differences),
        steps=tuple(Description(*each) for each in change.steps),
    )
