"""A tool call is held to the names in the tool's schema."""

from typing import Annotated, Literal

import jsonschema_rs
import pytest
from pydantic import BaseModel, Field

from funker.mcp.tool_arguments import checked_arguments
from funker.mcp.tool_schema import arguments_schema, tool_definition
from funker.spec.signature import Parameter, Signature
from funker_runtime.sdk.validation.typed_parameters import TypedParameters


class Filter(BaseModel):
    folder: str | None = None


class Open(BaseModel, extra="allow"):
    where: Filter | None = None


class Cat(BaseModel):
    kind: Literal["cat"]
    lives: int = 9


class Dog(BaseModel):
    kind: Literal["dog"]
    tricks: int = 0


def purge(filter: Filter, dry_run: bool = False): ...
def refund(request, cents: int, dry_run: bool = False): ...
def nothing(request): ...
def mapping(options: dict): ...
def more(cents: int, **others): ...
def aliased(sender: Annotated[str, Field(alias="from")] = ""): ...
def nested(
    many: list[Filter] | None = None,
    by_name: dict[str, Filter] | None = None,
    pair: tuple[int, Filter] | None = None,
    pet: Annotated[Cat | Dog, Field(discriminator="kind")] | None = None,
    pets: list[Cat] | list[Dog] | None = None,
    open: Open | None = None,
    either: Filter | dict[str, int] | None = None,
    anything=None,
): ...


def typed(handler):
    parameters = TypedParameters(handler)
    return Signature(
        "", (), takes_more=parameters.takes_kwargs, is_typed=True, schema=parameters.schema
    )


def errors_of(signature, arguments):
    return checked_arguments(arguments, arguments_schema(signature), signature)[1]


@pytest.mark.parametrize(
    ("handler", "arguments", "error"),
    [
        (purge, {"filter": {"folder": "spam"}}, ""),
        (purge, {"filter": {}}, ""),
        (purge, {"filters": {"folder": "spam"}}, "there is no filters, only filter, dry_run"),
        (purge, {"filter": {"foldr": "spam"}}, "there is no filter.foldr, only folder"),
        (purge, {"dry_run": False}, "filter is missing"),
        (refund, {"cents": 9, "dry_run": True}, ""),
        (refund, {"cents": 9, "dryrun": True}, "there is no dryrun, only cents, dry_run"),
        (refund, {"cents": 9, "dryrun": None}, "there is no dryrun"),
        (nothing, {"a": 1}, "there is no a"),
        (mapping, {"options": {"a": {"b": 1}}}, ""),
        (mapping, {"option": {"a": 1}}, "there is no option"),
        (more, {"cents": 9, "note": {"a": 1}}, ""),
        (aliased, {"from": "a"}, ""),
        (aliased, {"sender": "a"}, "there is no sender, only from"),
        (nested, {"many": [{}, {"foldr": "a"}]}, "there is no many[1].foldr"),
        (nested, {"by_name": {"a": {"foldr": "a"}}}, "there is no by_name.a.foldr"),
        (nested, {"pair": [1, {"foldr": "a"}]}, "there is no pair[1].foldr"),
        (nested, {"pet": {"kind": "dog", "tricks": 1}}, ""),
        (nested, {"pet": {"kind": "cat", "tricks": 1}}, "there is no pet.tricks, only kind, lives"),
        (nested, {"pets": [{"kind": "dog", "tricks": 1}]}, ""),
        (nested, {"open": {"note": 1}}, ""),
        (nested, {"open": {"where": {"foldr": "a"}}}, "there is no open.where.foldr"),
        (nested, {"either": {"other": 1}}, ""),
        (nested, {"anything": {"other": [1]}}, ""),
    ],
)
def test_a_call_is_refused_if_the_published_schema_refuses_its_names(handler, arguments, error):
    signature = typed(handler)
    errors = errors_of(signature, arguments)
    assert error in "\n".join(errors)
    published = tool_definition("f", signature, is_idempotent=False)["inputSchema"]
    assert jsonschema_rs.is_valid(published, arguments) == (not errors) == (not error)


def test_the_fields_of_the_only_required_model_may_stand_at_the_top_level():
    assert errors_of(typed(purge), {"folder": "spam", "dry_run": True}) == []
    assert errors_of(typed(purge), {"folder": "spam", "dryrun": True}) == [
        "there is no dryrun, only filter, dry_run"
    ]


def test_the_values_are_left_to_a_typed_handler():
    assert errors_of(typed(refund), {"cents": "900", "dry_run": "yes"}) == []


@pytest.mark.parametrize("is_typed", [True, False])
def test_an_approximate_schema_counts_too(is_typed):
    types = {"Filter": {"type": "object", "properties": {"folder": {}}, "required": []}}
    signature = Signature("", (Parameter("filter", "Filter"),), types=types, is_typed=is_typed)
    assert errors_of(signature, {"filter": {"folder": "a"}}) == []
    assert errors_of(signature, {"filter": {"foldr": "a"}})
    assert errors_of(signature, {"filter": {}, "dryrun": True})
