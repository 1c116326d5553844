"""The spec of a canary, and what its label stores."""

from __future__ import annotations

import json

import pytest

from funker.spec import FunctionSpec, SpecError
from funker.spec.access import Access
from funker.spec.canary import (
    LABEL,
    as_canary,
    limited_by_canary,
    parse_weight,
    read_canary,
    weight_of,
)
from funker.spec.policies.triggers import Triggers
from funker.spec.versions import DeployInfo

SPEC = FunctionSpec(
    name="add",
    image="sha256:1",
    replicas=3,
    scale={"max": 5},
    triggers={"schedule": "@every 1m"},
    http_host="shop.example",
    http_path="/sum",
    networks=["name=shop,alias=sum"],
)


@pytest.mark.parametrize(("text", "weight"), [("10%", 0.1), (" 0.5 ", 0.5), ("99.5% ", 0.995)])
def test_a_weight_is_a_percentage_or_a_fraction(text, weight):
    assert parse_weight(text) == weight


@pytest.mark.parametrize("text", ["0", "100%", "1.5", "%10", "half", "nan"])
def test_a_weight_leaves_traffic_to_both_versions(text):
    with pytest.raises(SpecError, match="isn't a percentage") as refused:
        parse_weight(text)
    assert (refused.value.field, refused.value.hint) == ("canary", "Write it like `10%`.")


def test_a_canary_has_no_trigger_address_or_alias_of_its_function():
    canary = as_canary(SPEC, 0.1)
    assert (canary.triggers, canary.http_host, canary.http_path) == (Triggers(), "", "")
    assert [(network.name, network.aliases) for network in canary.networks] == [("shop", ())]


@pytest.mark.parametrize(("weight", "replicas", "scale"), [(0.1, 3, SPEC.scale), (0, 1, None)])
def test_a_canary_without_traffic_has_one_replica(weight, replicas, scale):
    canary = as_canary(SPEC, weight)
    assert (canary.replicas, canary.scale) == (replicas, scale)


@pytest.mark.parametrize("subject", ["", "Add faster"])
def test_the_label_has_the_spec_to_promote(subject):
    about = DeployInfo(by="ann@laptop", subject=subject)
    labels = as_canary(SPEC, 0.1, about, at=7).labels
    assert read_canary(labels) == (0.1, SPEC, about, False)
    assert json.loads(labels["io.funker.canary"])["at"] == 7


@pytest.mark.parametrize("labels", [{}, {LABEL: "{"}, {LABEL: "[1]"}, {LABEL: '{"share": "all"}'}])
def test_a_missing_or_edited_label_gives_a_canary_no_traffic(labels):
    assert (weight_of(labels), read_canary(labels)) == (0, None)


@pytest.mark.parametrize(
    ("fields", "hint"),
    [
        ({"update_order": "stop-first"}, "Leave out one"),
        ({"name": "a" * 58}, "may have 57 characters"),
    ],
)
def test_a_function_that_cannot_have_a_canary_is_refused(fields, hint):
    assert as_canary(SPEC.changed(name="a" * 57), 0.1)
    with pytest.raises(SpecError) as refused:
        as_canary(FunctionSpec(**{"name": "add", "image": "sha256:1"} | fields), 0.1)
    assert (refused.value.field, hint in refused.value.hint) == ("canary", True)


@pytest.mark.parametrize(
    ("canary", "is_public"),
    [(None, True), (SPEC, True), (as_canary(SPEC, 0), True), (as_canary(SPEC, 0.1), False)],
)
def test_a_private_canary_with_traffic_closes_its_function(canary, is_public):
    assert limited_by_canary(Access(public=True), canary) == Access(public=is_public)
