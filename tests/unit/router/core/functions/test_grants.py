"""How long a removed key may still have leases or tickets."""

from __future__ import annotations

from funker.protocol.grants.limits import GRANT_TTL_S
from funker.protocol.key_permissions import Key
from funker.router.core.functions.grants import EXPIRY_MARGIN_S, Grants

ANN, BOB = Key("ann", "ann's public key"), Key("bob", "bob's public key")
LIFETIME_S = GRANT_TTL_S + EXPIRY_MARGIN_S


def test_a_removed_key_has_grants_until_its_last_one_expires() -> None:
    grants = Grants(0)
    grants.record(ANN.name, 100)
    grants.record(ANN.name, 101)
    assert not grants.outlive_key(ANN.public, 101), "it isn't removed yet"
    grants.on_keys_removed([ANN], 102)
    assert grants.outlive_key(ANN.public, 101 + LIFETIME_S - 0.01)
    assert not grants.outlive_key(ANN.public, 101 + LIFETIME_S)


def test_a_key_without_recent_grants_is_revoked_at_once() -> None:
    grants = Grants(0)
    grants.record(ANN.name, 90)
    grants.on_keys_removed([ANN, BOB], 100)
    assert not grants.outlive_key(ANN.public, 100)
    assert not grants.outlive_key(BOB.public, 100)


def test_any_key_may_have_a_grant_from_the_previous_router() -> None:
    grants = Grants(100)
    grants.on_keys_removed([ANN], 101)
    assert grants.outlive_key(ANN.public, 100 + LIFETIME_S - 0.01)
    assert not grants.outlive_key(ANN.public, 100 + LIFETIME_S)


def test_later_catalogues_do_not_shorten_the_wait() -> None:
    grants = Grants(0)
    grants.record(ANN.name, 100)
    grants.record(BOB.name, 100)
    grants.on_keys_removed([ANN], 101)
    grants.on_keys_removed([], 102)
    grants.on_keys_removed([BOB], 103)
    assert grants.outlive_key(ANN.public, 103)
    assert grants.outlive_key(BOB.public, 103)
