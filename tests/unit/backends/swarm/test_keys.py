"""Function keys stored in service labels. No engine."""

from __future__ import annotations

import pytest

from funker.backends.labelled_store import item_name
from funker.backends.swarm.services.function_keys import valid_keys
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.spec import FunctionSpec


@pytest.mark.parametrize(
    ("may_call", "covered"),
    [("*", ["add", "shop_x", "mail"]), ("add, shop_*", ["add", "shop_x"]), ("", [])],
)
def test_a_functions_key_is_read_from_its_labels(may_call: str, covered: list[str]) -> None:
    spec = FunctionSpec(name="add", image="sha256:0", may_call=may_call)
    (key,) = valid_keys(service_spec(spec, SwarmContext(networks={}, key="p" * 40)))
    assert (key.name, key.public, key.serve) == ("add", "p" * 40, ("add",))
    names = ("add", "shop_x", "mail", "funker.fleet")
    assert [name for name in names if key.may_call(name)] == covered


def test_a_function_with_a_shared_key_has_no_key_of_its_own() -> None:
    spec = FunctionSpec(name="add", image="sha256:0")
    assert valid_keys(service_spec(spec, SwarmContext(networks={}))) == []


def test_both_keys_are_valid_while_one_replaces_the_other() -> None:
    spec = FunctionSpec(name="add", image="sha256:0")
    swarm = SwarmContext(networks={}, key=f"{'n' * 40},{'o' * 40}")
    assert [key.public[0] for key in valid_keys(service_spec(spec, swarm))] == ["n", "o"]


def test_long_names_are_shortened_and_stay_unique() -> None:
    long = "a" * 62
    names = {item_name(name, "-funker-key") for name in ("add", long, long + "b", long + "c")}
    assert len(names) == 4
    assert "add-funker-key" in names
    assert all(len(name) <= 64 for name in names)
