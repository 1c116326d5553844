"""Key permissions: name patterns, expiry and serialization."""

from __future__ import annotations

import pytest

from funker.protocol.key_permissions import (
    DEPLOY,
    FLEET,
    GATEWAY,
    PREVIEW,
    Key,
    covers,
    covers_previews,
    function_key,
    gateway_key,
)


@pytest.mark.parametrize(
    ("patterns", "function", "is_covered"),
    [
        (["add"], "add", True),
        (["add"], "shop_add", False),
        (["shop_*"], "shop_add", True),
        (["shop_*", "mail"], "mail", True),
        (["*"], "shop_add", True),
        (["*"], "funker.fleet", False),
        (["f*"], "funker.fleet", False),
        (["funker.*"], "funker.fleet", True),
        (["funker.jobs"], "funker.fleet", False),
        ([], "add", False),
        (["funker.fleet:deploy"], "funker.fleet:deploy", True),
        (["funker.fleet:deploy"], "funker.fleet", False),
        (["funker.fleet"], "funker.fleet:deploy", True),
        (["*"], "funker.fleet:deploy", False),
        ([FLEET], f"{PREVIEW}:shop", True),
        ([DEPLOY], PREVIEW, True),
        ([f"{PREVIEW}:shop"], PREVIEW, True),
        ([f"{PREVIEW}:shop"], DEPLOY, False),
        ([PREVIEW], DEPLOY, False),
        ([PREVIEW], FLEET, False),
        (["*", "funker.jobs"], PREVIEW, False),
    ],
)
def test_a_pattern_matches_platform_functions_only_if_it_begins_like_them(
    patterns: list[str], function: str, is_covered: bool
) -> None:
    assert covers(patterns, function) is is_covered


@pytest.mark.parametrize(
    ("pattern", "projects"),
    [
        (FLEET, {"shop", "shop-2", "blog"}),
        (DEPLOY, {"shop", "shop-2", "blog"}),
        (PREVIEW, {"shop", "shop-2", "blog"}),
        (f"{PREVIEW}:shop", {"shop"}),
        (f"{PREVIEW}:shop*", {"shop", "shop-2"}),
        ("*", set()),
    ],
)
def test_a_grant_for_previews_may_be_limited_to_a_project(pattern: str, projects: set[str]) -> None:
    assert {
        name for name in ("shop", "shop-2", "blog") if covers_previews([pattern], name)
    } == projects


def test_the_key_of_a_function_serves_only_that_function() -> None:
    key = function_key("cart", "p", ["price"])
    assert key == Key("cart", "p", call=("price",), serve=("cart",))
    assert [key.may_serve(name) for name in ("cart", "price")] == [True, False]
    assert [key.may_call(name) for name in ("cart", "price")] == [False, True]


def test_the_key_of_the_gateway_calls_for_others_and_serves_nothing() -> None:
    assert gateway_key("p") == Key(GATEWAY, "p", call=("*",), for_others=True)


@pytest.mark.parametrize(
    ("expires", "is_expired"), [(0, False), (1, True), (100, True), (101, False)]
)
def test_a_key_expires_at_its_time_unless_it_has_none(expires: int, is_expired: bool) -> None:
    assert Key("shop", "p", expires=expires).is_expired(now=100) is is_expired


def test_missing_fields_of_a_key_grant_nothing_and_unknown_ones_are_ignored() -> None:
    assert Key.from_json({"name": "shop", "public": "p", "later": 1}) == Key("shop", "p")


def test_a_key_survives_json() -> None:
    key = Key("shop", "p" * 40, call=("shop_*",), serve=("shop_*",), token="0f" * 32)
    assert Key.from_json(key.to_json()) == key


@pytest.mark.parametrize(
    "fields",
    [
        {"call": "add"},
        {"call": [1]},
        {"serve": {}, "name": 1},
        {"token": None},
        {"public": 1},
        {"expires": "1"},
    ],
)
def test_an_invalid_key_is_refused(fields: dict[str, object]) -> None:
    with pytest.raises(TypeError):
        Key.from_json({"name": "shop", "public": "p" * 40} | fields)
