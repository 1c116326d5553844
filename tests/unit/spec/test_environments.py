"""The names by which functions of an environment call each other, read from labels."""

from __future__ import annotations

import pytest

from funker.names.environments import Environment
from funker.protocol.key_permissions import DEFAULT_CALL_GRANTS, Key, function_key
from funker.spec.environments import (
    PROJECT_LABEL,
    EnvironmentLabel,
    environments,
    is_in_environment,
    with_environment_names,
)

STAGING = EnvironmentLabel("shop", "staging", "-staging", ("cart", "price"))


def test_a_function_that_was_deployed_alone_knows_all_names_of_the_file() -> None:
    labels = {"cart-staging": STAGING.label(), "price": {}, "other": {"team": "blue"}}
    names, functions = frozenset({"cart", "price"}), frozenset({"cart-staging"})
    assert environments(labels) == [Environment("staging", "-staging", names, functions, "shop")]


def test_a_name_removed_from_the_file_stays_in_the_environment_while_production_has_it() -> None:
    labels = {
        "cart-staging": STAGING.label(),
        "old": {PROJECT_LABEL: "shop"},
        "older": {PROJECT_LABEL: "shop/production"},
        "foreign": {PROJECT_LABEL: "shoes"},
    }
    (staging,) = environments(labels)
    assert staging.names == {"cart", "price", "old", "older"}


def test_a_shared_name_is_production_s_whoever_was_deployed_before() -> None:
    sharing = STAGING._replace(names=("cart",), shared=("price",))
    labels = {"cart-staging": sharing.label(), "price-staging": STAGING.label()}
    labels["price"] = {PROJECT_LABEL: "shop"}
    assert environments(labels)[0].names == {"cart"}


def test_a_function_of_an_earlier_release_belongs_to_its_environment() -> None:
    before = {PROJECT_LABEL: "shop/staging"}
    labels = {"cart-staging": STAGING.label(), "price-staging": before}
    assert environments(labels)[0].functions == {"cart-staging", "price-staging"}


BLUE = EnvironmentLabel("shop", "preview", "-blue", ("web",))
PREVIEW = {PROJECT_LABEL: "shop/preview"}


@pytest.mark.parametrize(
    ("function", "labels", "suffixes"),
    [
        ("web-blue", PREVIEW | BLUE.label(), {"-blue"}),
        ("web-b-a", PREVIEW | BLUE._replace(suffix="-b-a").label(), {"-b-a"}),
        ("web-blue", {PROJECT_LABEL: "shop/staging"} | BLUE.label(), set()),
        # An earlier release wrote no suffix.
        ("web-blue", PREVIEW, {"-blue"}),
        ("web-b-a", PREVIEW, {"-b-a"}),
        ("dropped-a", PREVIEW, {"-a"}),
        ("dropped-b-a", PREVIEW, {"-b-a"}),
        ("web", PREVIEW, set()),
    ],
)
def test_environments_with_the_same_label_differ_by_their_suffix(
    function: str, labels: dict[str, str], suffixes: set[str]
) -> None:
    all_suffixes = ("-blue", "-red", "-a", "-b-a")
    matching = {
        suffix
        for suffix in all_suffixes
        if is_in_environment(function, labels, "shop/preview", suffix, ("web",))
    }
    assert matching == suffixes


def test_functions_of_an_earlier_release_are_assigned_to_previews_by_suffix() -> None:
    labels = {f"web{suffix}": BLUE._replace(suffix=suffix).label() for suffix in ("-a", "-b-a")}
    labels |= {
        "cart-a": PREVIEW,
        "cart-b-a": PREVIEW,
        "cart-c": PREVIEW,
        "cart": {PROJECT_LABEL: "shop"},
    }
    by_suffix = {
        environment.suffix: (environment.functions, environment.names)
        for environment in environments(labels)
    }
    names = {"web", "cart"}
    assert by_suffix == {
        "-a": ({"web-a", "cart-a"}, names),
        "-b-a": ({"web-b-a", "cart-b-a"}, names),
    }


def test_projects_without_a_name_are_kept_apart() -> None:
    one, other = (
        STAGING._replace(project=""),
        EnvironmentLabel("", "staging", "-staging", ("mail",)),
    )
    parsed = environments({"cart-staging": one.label(), "mail-staging": other.label()})
    assert [{*environment.names} for environment in parsed] == [{"cart", "price"}, {"mail"}]


@pytest.mark.parametrize("text", ["", "{}", "[]", "null", '{"project": 1}', "no JSON"])
def test_a_corrupt_environment_label_is_ignored(text: str) -> None:
    assert environments({"cart-staging": {"io.funker.environment": text}}) == []


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        (DEFAULT_CALL_GRANTS, DEFAULT_CALL_GRANTS),
        (("price",), ("price-staging",)),
        (("price", "mail"), ("mail", "price-staging")),
        (("pr*", "*rt"), ("pr*", "*rt", "cart-staging")),
        (("funker.signal:price",), ("funker.signal:price-staging",)),
        (("funker.signal:mail",), ("funker.signal:mail",)),
        (("funker.signal",), ("funker.signal",)),
        ((), ()),
    ],
)
def test_a_function_may_call_those_of_its_environment_that_its_deploy_has_listed(
    written: tuple[str, ...], expected: tuple[str, ...]
) -> None:
    parsed = environments({"cart-staging": STAGING.label()})
    others = [Key("cart-staging", "p", call=written), function_key("cart", "p", written)]
    own, *same = with_environment_names(
        [function_key("cart-staging", "p", written), *others], parsed
    )
    assert (own.call, same) == (expected, others)


def test_a_preview_may_call_only_those_of_its_names_that_it_has_deployed() -> None:
    """With the branch `mail`, the name `send` must not grant another project's `send-mail`."""
    preview = EnvironmentLabel(
        "shop", "preview/mail", "-mail", ("web", "cart", "send"), branch="mail"
    )
    labels = {"web-mail": preview.label(), "cart-mail": preview.label(), "send-mail": {}}
    written = ("cart", "send", "funker.signal:cart", "funker.signal:send")
    (key,) = with_environment_names([function_key("web-mail", "p", written)], environments(labels))
    assert key.call == ("cart-mail", "funker.signal:cart-mail")
