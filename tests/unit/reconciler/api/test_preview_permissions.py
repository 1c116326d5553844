"""What a preview key may deploy."""

from __future__ import annotations

import pytest

from funker.backends.errors import NameTaken
from funker.backends.models import DeployedFunction
from funker.protocol.key_permissions import JOBS, Key, function_key
from funker.reconciler.api.preview_permissions import MAX_PREVIEW_TTL_S, authorize_preview
from funker.spec import FunctionConfig, SpecError, previews
from funker.spec.environments import PROJECT_LABEL, EnvironmentLabel
from funker.spec.function import FunctionSettings

NOW = 1_800_000_000
PREVIEW = EnvironmentLabel(
    "shop", "preview/42", "-42", ("web", "cart"), branch="42", expires=NOW + 60
)
DOMAIN = "preview.example.com"
SECRETS = (
    *("stripe", "shop-stripe", "shop-previews", "shop-preview-stripe"),
    *("blog-preview-stripe", "old-shop-preview-stripe"),
)
KEYS = (
    function_key("web-42", "p", ()),
    Key("billing-42", "p", call=(JOBS,), serve=("render-42", "*"), token="t"),
)


def preview_config(label: EnvironmentLabel = PREVIEW, **fields: object) -> FunctionConfig:
    defaults = {"name": "web-42", "image": "web:1", "may_call": (), "labels": label.label()}
    return FunctionConfig(**defaults | fields)


def deployed(name: str, project: str, aliases: tuple = (), **fields: str) -> DeployedFunction:
    labels = {PROJECT_LABEL: project} if project else {}
    spec = FunctionSettings(name=name, **fields)
    return DeployedFunction(spec=spec, names=aliases, labels=labels, wanted=1, running=1)


def authorize(
    config: FunctionConfig, *existing: DeployedFunction, preview: str = PREVIEW.qualified_name
) -> FunctionConfig:
    return authorize_preview(
        config, preview, deployed=existing, keys=KEYS, secrets=SECRETS, domain=DOMAIN, now=NOW
    )


@pytest.mark.parametrize(
    "fields",
    [
        {},
        {"may_call": ("cart", "web", JOBS, "funker.signal:cart")},
        {"secrets": ["shop-preview-stripe"]},
        {"http_host": "web-42.localhost"},
        {"http_host": "cart-42.localhost", "http_path": "/web"},
        {"triggers": {"subscribe": ["orders"]}},
        {"label": PREVIEW._replace(expires=NOW + MAX_PREVIEW_TTL_S)},
    ],
    ids=str,
)
def test_a_preview_may_use_what_is_its_own(fields):
    assert authorize(preview_config(**fields)) == preview_config(**fields)


def test_a_branch_with_slashes_may_live_for_90_days():
    label = PREVIEW._replace(environment="preview/fix/Cart", branch="fix/Cart", suffix="-fix-cart")
    label = label._replace(expires=previews.expiry_time(90 * 86_400, NOW))
    config = preview_config(label, name="web-fix-cart")
    assert authorize(config, preview="shop/preview/fix/Cart") == config


@pytest.mark.parametrize(
    ("fields", "field", "problem"),
    [
        ({"secrets": ["stripe"]}, "secrets", "secret stripe isn't available to previews"),
        ({"secrets": ["shop-stripe"]}, "secrets", "secret shop-stripe isn't available to previews"),
        ({"secrets": ["shop-previews"]}, "secrets", "available to previews"),
        ({"secrets": ["blog-preview-stripe"]}, "secrets", "available to previews"),
        ({"secrets": ["old-shop-preview-stripe"]}, "secrets", "available to previews"),
        ({"secrets": ["shop-preview-missing"]}, "secrets", "available to previews"),
        ({"secrets": ["shop-preview-stripe", "stripe"]}, "secrets", "available to previews"),
        ({"may_call": ("*",)}, "may-call", "only its own functions, not [*]"),
        ({"may_call": ("cart", "billing")}, "may-call", "not billing"),
        ({"may_call": ("funker.signal:billing",)}, "may-call", "not funker.signal:billing"),
        ({"may_call": ("funker.fleet",)}, "may-call", "not funker.fleet"),
        ({"http_host": "shop.example.com"}, "http-host", "the operator chooses"),
        ({"http_host": "web-43.localhost"}, "http-host", "the operator chooses"),
        ({"http_host": "web-42.localhost,shop.example.com"}, "http-host", "the operator chooses"),
        ({"user": "root"}, "user", "only an operator"),
        ({"mounts": ["source=orders,target=/data"]}, "mounts", "only an operator"),
        ({"triggers": {"schedule": "@every 1m"}}, "triggers", "only an operator"),
        ({"name": "web"}, "name", "web isn't a valid name in preview/42"),
        ({"name": "billing-42"}, "name", "isn't a valid name in"),
        ({"labels": {}}, "environment", "only deploys previews"),
    ],
    ids=str,
)
def test_a_preview_gets_nothing_of_production(fields, field, problem):
    with pytest.raises(SpecError, match=problem) as refused:
        authorize(preview_config(**fields))
    assert refused.value.field == field
    assert refused.value.hint or field == "name"


@pytest.mark.parametrize(
    ("name", "changes", "field"),
    [
        ("web-42", {"environment": "staging", "branch": ""}, "environment"),
        ("web-42", {"environment": "preview/43"}, "environment"),
        ("web", {"suffix": ""}, "name"),
        ("web-staging", {"suffix": "-staging"}, "name"),
        ("web-142", {"suffix": "-142"}, "name"),
        ("web-42", {"names": ("web", "*")}, "name"),
        ("web-42", {"project": ""}, "name"),
        ("web-42", {"shared": ("billing",)}, "shared"),
        ("web-42", {"expires": 0}, "expires"),
        ("web-42", {"expires": NOW + MAX_PREVIEW_TTL_S + 1}, "expires"),
    ],
    ids=str,
)
def test_the_label_has_to_describe_a_preview_that_expires(name, changes, field):
    label = PREVIEW._replace(**changes)
    with pytest.raises(SpecError) as refused:
        authorize(preview_config(label, name=name), preview=label.qualified_name)
    assert refused.value.field == field
    assert refused.value.hint or field == "name"


@pytest.mark.parametrize("preview", ["blog/preview/42", "shop/preview/43", "shop"])
def test_the_label_has_to_name_the_preview_of_the_request(preview):
    with pytest.raises(SpecError, match="only deploys previews"):
        authorize(preview_config(), preview=preview)


@pytest.mark.parametrize(
    ("other", "owner"),
    [
        (deployed("web-42", ""), "web-42 of no project"),
        (deployed("web-42", "shop"), "web-42 of shop"),
        (deployed("web-42", "blog/preview/42"), "web-42 of blog/preview/42"),
        (deployed("blog_web-42", "", ("web-42",)), "blog_web-42 of no project"),
        (deployed("blog", "blog", http_host="cart-42.localhost"), "blog of blog"),
        (deployed("blog", "blog", http_host=f"cart-42.{DOMAIN}", http_path="/a"), "blog of blog"),
        (deployed("cart_42", "blog"), "cart_42 of blog"),
    ],
    ids=["no project", "production", "preview", "alias", "host", "public host", "default host"],
)
def test_a_preview_takes_no_name_or_host_of_another_function(other, owner):
    with pytest.raises(NameTaken, match=f"web-42 would take the place of {owner}"):
        authorize(preview_config(http_host="cart-42.localhost"), deployed("mail", "shop"), other)


@pytest.mark.parametrize("host", ["", "web-42.localhost"])
def test_a_preview_replaces_its_own_function_and_keeps_none_of_its_settings(host):
    before = deployed("web-42", PREVIEW.qualified_name, http_host=f"web-42.{DOMAIN}", user="root")
    production = deployed("web", "shop", http_host="shop.example.com")
    assert authorize(preview_config(http_host=host), before, production) == preview_config(
        http_host=host
    )


@pytest.mark.parametrize(
    ("name", "problem"), [("billing", "the name of a key"), ("render", "a function that runs out")]
)
def test_a_preview_may_not_take_a_name_that_a_key_has_or_serves(name, problem):
    with pytest.raises(NameTaken, match=f"{name}-42 is {problem}"):
        authorize(preview_config(PREVIEW._replace(names=(name,)), name=f"{name}-42"))
