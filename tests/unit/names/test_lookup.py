"""Resolving full and short names to functions."""

from __future__ import annotations

import pytest

from funker.names.environments import Environment, Environments
from funker.names.lookup import FunctionNames, resolve_name
from funker.protocol.errors import AmbiguousFunction, FunctionNotFound

STACKS = {"shop_add": "shop", "shop_price": "shop", "desk_price": "desk", "sub": ""}


@pytest.mark.parametrize(
    ("name", "full"), [("shop_add", "shop_add"), ("add", "shop_add"), ("sub", "sub")]
)
def test_a_full_name_or_a_short_one_that_is_unique_means_a_function(name: str, full: str) -> None:
    assert resolve_name(name, STACKS) == full


def test_a_full_name_wins_over_a_short_one() -> None:
    assert resolve_name("add", {**STACKS, "add": ""}) == "add"


def test_a_short_name_of_several_functions_lists_them() -> None:
    with pytest.raises(AmbiguousFunction, match="desk_price, shop_price"):
        resolve_name("price", STACKS)


@pytest.mark.parametrize(
    ("name", "expected"), [("ad", "shop_add"), ("Sub", "sub"), ("shopadd", "shop_add")]
)
def test_an_unknown_name_gets_the_nearest_one(name: str, expected: str) -> None:
    with pytest.raises(FunctionNotFound) as caught:
        resolve_name(name, STACKS)
    assert caught.value.hint == f"Did you mean {expected}?"
    assert caught.value.function == name


def test_without_a_similar_name_the_hint_suggests_ls_or_deploy() -> None:
    with pytest.raises(FunctionNotFound) as caught:
        resolve_name("zzz", STACKS)
    assert "funker ls" in caught.value.hint
    with pytest.raises(FunctionNotFound) as caught:
        resolve_name("add", {})
    assert "funker deploy" in caught.value.hint


def test_built_in_names_cannot_be_aliases() -> None:
    names = FunctionNames({"add": ["funker.fleet", "plus"]})
    assert names.candidates("plus") == ["add"]
    assert names.candidates("funker.fleet") == []
    assert names.nearest("funker.flet") == ""


#: The stacks `shop`, `shop_eu` and `desk` with the same short names, and two functions in no stack.
SIDE_BY_SIDE = FunctionNames(
    {
        "shop_price": ["price", "quote"],
        "shop_eu_stock": ["eu_stock"],
        "desk_price": ["price", "quote"],
        "shop_eu_price": ["price"],
        "shop_tax": ["tax"],
        "tax": [],
        "desk_mail": ["mail"],
        "shop_lone": [],
    }
)


@pytest.mark.parametrize(
    ("service", "name", "expected"),
    [
        ("shop_front", "price", ["shop_price"]),
        ("desk_front", "price", ["desk_price"]),
        ("desk_mail", "price", ["desk_price"]),
        ("shop_front", "quote", ["shop_price"]),
        ("shop_eu_front", "price", ["shop_eu_price"]),
        # This function is in the stack `shop`, although the name looks like `shop_eu`.
        ("shop_eu_stock", "price", ["shop_price"]),
        ("shop_lone", "price", ["desk_price", "shop_eu_price", "shop_price"]),
        ("shop_front", "tax", ["shop_tax"]),
        ("desk_front", "tax", ["tax"]),
        ("shop_front", "mail", ["desk_mail"]),
        ("shop_front", "desk_price", ["desk_price"]),
        ("other_front", "price", ["desk_price", "shop_eu_price", "shop_price"]),
        ("shop", "price", ["desk_price", "shop_eu_price", "shop_price"]),
        ("", "price", ["desk_price", "shop_eu_price", "shop_price"]),
        ("_" * 100_000, "tax", ["tax"]),
    ],
)
def test_a_short_name_means_one_of_the_caller_s_own_stack_first(
    service: str, name: str, expected: list[str]
) -> None:
    assert SIDE_BY_SIDE.candidates(name, service) == expected


STAGING = Environment(
    "staging", "-staging", frozenset({"cart", "price"}), frozenset({"cart-staging"})
)


@pytest.mark.parametrize(
    ("name", "callers", "full_name"),
    [
        ("price", ("cart-staging",), "price-staging"),
        ("price", ("", "cart-staging"), "price-staging"),
        ("price", ("cart",), "price"),
        ("price", (), "price"),
        ("price-staging", ("cart-staging",), "price-staging"),
        ("mail", ("cart-staging",), "mail"),
    ],
)
def test_names_of_a_project_mean_the_functions_of_the_caller_s_environment(
    name: str, callers: tuple[str, ...], full_name: str
) -> None:
    assert Environments([STAGING]).full_name(name, *callers) == full_name


@pytest.mark.parametrize(
    ("function", "environment", "receives"),
    [
        ("cart-staging", "staging", True),
        ("cart-staging", "", False),
        ("cart", "staging", False),
        ("price", "staging", False),  # though staging has none
        ("price", "", True),
        ("audit", "staging", False),
        ("mail", "staging", True),  # it is shared
        ("audit", "", True),
        ("bill-staging", "staging", True),
        ("bill", "staging", False),
        ("bill-eu", "staging", False),
    ],
)
def test_events_reach_only_the_environment_where_they_were_published(
    function: str, environment: str, receives: bool
) -> None:
    """Two projects have a staging here."""
    others = [
        Environment("staging", "-staging", frozenset({"bill"}), frozenset({"bill-staging"})),
        Environment("eu", "-eu", frozenset({"bill"}), frozenset({"bill-eu"})),
    ]
    environments = Environments([STAGING._replace(shared=frozenset({"mail"})), *others])
    assert environments.receives_events(function, environments.named(environment)) is receives


def test_events_stay_in_the_preview_of_their_branch() -> None:
    def environment(name: str, project: str, suffix: str, function: str) -> Environment:
        functions = frozenset({function + suffix})
        return Environment(name, suffix, frozenset({function}), functions, project)

    environments = Environments(
        [
            environment("preview", "shop", "-blue", "cart"),
            environment("preview", "shop", "-red", "cart"),
            environment("preview", "bank", "-test", "pay"),
            environment("staging", "bank", "-staging", "pay"),
        ]
    )
    functions = ("cart-blue", "cart-red", "pay-test", "pay-staging", "cart", "pay", "audit")

    def receivers(publisher: str) -> set[str]:
        reached = environments.event_targets(publisher)
        return {name for name in functions if environments.receives_events(name, reached)}

    assert receivers("cart-blue") == {"cart-blue", "pay-test"}
    assert receivers("cart-red") == {"cart-red", "pay-test"}
    assert receivers("cart") == {"cart", "pay", "audit"}
