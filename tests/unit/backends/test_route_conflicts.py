"""Route conflicts: which function gets an address that several functions claim."""

from __future__ import annotations

import pytest

from funker.backends.errors import AddressTaken
from funker.backends.models import DeployedFunction
from funker.backends.route_conflicts import require_free_address, with_owners
from funker.protocol.conditions import summary
from funker.spec import FunctionSpec
from funker.spec.environments import PROJECT_LABEL, EnvironmentLabel
from tests.deployed import deployed

HOST = "shop.example.com"
PRODUCTION = {PROJECT_LABEL: "shop"}
STAGING = {
    PROJECT_LABEL: "shop/staging",
    **EnvironmentLabel("shop", "staging", "-staging", ("cart",)).label(),
}


def function(
    name: str, host: str = HOST, path: str = "", created: float = 0.0, **labels: str
) -> DeployedFunction:
    http = {"funker.http.host": host, "funker.http.path": path, "funker.http.public": "true"}
    return deployed(name=name, created=created, labels=http | labels)


def spec_with_route(name: str, path: str = "", **labels: str) -> FunctionSpec:
    image = "sha256:" + "0" * 64
    return FunctionSpec(name=name, image=image, http_host=HOST, http_path=path, labels=labels)


@pytest.mark.parametrize("host", [HOST, "Shop.Example.com.", f"{HOST}:80"])
def test_a_deploy_can_t_take_the_address_of_another_function(host: str) -> None:
    with pytest.raises(AddressTaken, match=f"{HOST}/cart: it belongs to cart") as refused:
        require_free_address(spec_with_route("again", "/cart"), [function("cart", host, "/cart/")])
    assert "--http-host" in refused.value.hint


def test_functions_with_other_paths_share_a_host_name() -> None:
    existing = [function("all"), function("cart", path="/cart"), function("carts", path="/carts")]
    require_free_address(spec_with_route("price", "/price"), existing)
    assert with_owners(existing) == existing


def test_an_owner_keeps_the_address_at_each_deploy() -> None:
    both = [function("late", created=2.0), function("shop", created=1.0)]
    require_free_address(spec_with_route("shop"), both)
    with pytest.raises(AddressTaken, match="it belongs to shop"):
        require_free_address(spec_with_route("late"), both)


def test_an_older_function_can_t_take_an_address_either() -> None:
    existing = [function("old", "old.example.com", created=1.0), function("new", created=2.0)]
    with pytest.raises(AddressTaken, match="it belongs to new"):
        require_free_address(spec_with_route("old"), existing)


def test_an_address_moves_between_functions_that_are_deployed_together() -> None:
    require_free_address(spec_with_route("new"), [function("old")], vacating={"old"})


def test_of_two_functions_with_the_same_address_the_older_keeps_it() -> None:
    late, shop, other = with_owners(
        [function("late", created=2.0), function("shop", created=1.0), function("other", "o.test")]
    )
    assert (shop.http.http_host, shop.warnings) == (HOST, ())
    assert other.http.http_host == "o.test"
    assert late.http.to_json() == {"public": True}
    assert late.warnings == (f"{HOST} belongs to shop, which is older",)
    assert summary(late.conditions) == late.warnings[0]


def test_a_function_shares_its_address_with_its_copies_in_environments() -> None:
    """Whichever was deployed first, requests reach production."""
    production = function("cart", created=2.0, **PRODUCTION)
    staging = function("cart-staging", created=1.0, **STAGING)
    require_free_address(spec_with_route("cart", **PRODUCTION), [staging])
    require_free_address(spec_with_route("cart-staging", **STAGING), [production])
    owner, copy = with_owners([production, staging])
    assert (owner.http.http_host, copy.http.to_json()) == (HOST, {"public": True})
    assert not copy.warnings
    with pytest.raises(AddressTaken, match="it belongs to cart-staging"):
        require_free_address(spec_with_route("cart"), [staging])  # another project's function
