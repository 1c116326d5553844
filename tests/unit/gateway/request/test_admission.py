"""Which clients a function admits."""

from __future__ import annotations

import mmap

import pytest

from funker.gateway.request import admission
from funker.gateway.request.admission import BUDGETS_BYTES, Budgets, Client, admit
from funker.gateway.request.forwarded import SECRET_HEADER, ClientAddresses, trusted_proxies
from funker.gateway.request.function_cache import FunctionIndex
from funker.protocol.status import FunctionStatus
from funker.spec.policies.http_settings import HttpSettings

NOW = 1_234_567.8
UNUSED = Budgets(mmap.mmap(-1, BUDGETS_BYTES))
PROXY, MESH = "10.9.0.1", "10.0.0.2"
ADDRESSES = ClientAddresses(trusted_proxies(PROXY), b"secret")
ADDRESSES.set_nat_networks(["10.0.0.0/24"])


def function(name="shop", **settings):
    return FunctionIndex({name: FunctionStatus(http=HttpSettings(**settings).to_json())}).find(name)


def client(peer, forwarded_for="", *headers, credential="", trusts_peer=False):
    sent = [(b"x-forwarded-for", forwarded_for.encode())] if forwarded_for else []
    forwarding = ADDRESSES.forwarding(peer, [*sent, *headers], trusts_peer=trusts_peer)
    return Client(credential, forwarding.client())


def real_ip(address):
    return b"x-real-ip", address.encode()


@pytest.mark.parametrize(
    ("allowed", "sender", "refusal"),
    [
        ("192.0.2.0/24", client("192.0.2.7"), ""),
        ("192.0.2.0/24", client("192.0.3.7"), "from 192.0.3.7"),
        ("192.0.2.0/24", client("::ffff:192.0.2.7"), ""),
        ("::ffff:192.0.2.0/120", client("192.0.2.7"), ""),
        ("2001:db8::/32", client("2001:db8:1::7"), ""),
        ("::/0", client("192.0.2.7"), "from 192.0.2.7"),
        ("0.0.0.0/0", client("::2"), "from ::2"),
        ("192.0.2.7", client("192.0.3.7", "192.0.2.7"), "from 192.0.3.7"),
        ("192.0.2.7", client("192.0.2.7", "192.0.3.7"), ""),
        ("192.0.2.7", client(PROXY, "192.0.2.7"), ""),
        ("192.0.2.7", client(PROXY, "192.0.2.7, 192.0.3.7"), "from 192.0.3.7"),
        ("192.0.2.7", client("10.1.0.1", "192.0.2.7", (SECRET_HEADER, b"secret")), ""),
        ("192.0.2.7", client("10.1.0.1", "192.0.2.7", trusts_peer=True), ""),
        ("192.0.2.7", client("10.1.0.1", "192.0.2.7, 192.0.3.7", trusts_peer=True), "from"),
        ("10.0.0.0/8", client("10.1.0.1"), ""),
        ("10.0.0.0/8", client("10.1.0.1", "192.0.3.7"), "10.1.0.1 isn't in FUNKER_TRUSTED_PROXIES"),
        ("10.0.0.0/8", client(PROXY, "nonsense"), "hasn't sent a valid address"),
        ("10.0.0.0/8", client(PROXY, MESH), "routing mesh"),
        ("10.0.0.0/8", client(MESH), "routing mesh"),
        ("192.0.2.7", client(PROXY, "", real_ip("192.0.2.7")), ""),
        ("192.0.2.7", client(PROXY, "192.0.3.7, 192.0.2.7:80", real_ip("::ffff:192.0.2.7")), ""),
        ("192.0.2.7", client("127.0.0.1", f"192.0.2.7, {PROXY}", real_ip(PROXY)), ""),
        ("192.0.2.7", client("192.0.2.7", "", real_ip("192.0.3.7")), ""),
        ("192.0.2.7", client(PROXY, "192.0.2.7", real_ip("192.0.3.7")), "different clients"),
        ("192.0.2.7", client(PROXY, "192.0.3.7", real_ip("192.0.2.7")), "different clients"),
        ("192.0.2.7", client(PROXY, "192.0.2.7", real_ip(PROXY)), "different clients"),
        ("192.0.2.7", client(PROXY, "192.0.2.7", real_ip("nonsense")), "different clients"),
        ("192.0.2.7", client(PROXY, "192.0.3.7, 192.0.2.7", real_ip("192.0.3.7")), "different"),
        ("192.0.2.7", client(PROXY, "", (b"forwarded", b"for=192.0.2.7"), real_ip("::2")), "diff"),
        ("0.0.0.0/0", client(""), "hasn't sent a valid address"),
    ],
)
def test_only_a_known_address_in_the_list_is_admitted(allowed, sender, refusal):
    denial = admit(function(allow_ips=allowed), sender, 1, UNUSED, NOW)
    assert (denial is not None) == bool(refusal)
    assert denial is None or (denial.status == 403 and refusal in denial.message)
    assert admit(function(), sender, 1, UNUSED, NOW) is None


@pytest.fixture
def send():
    """Returns the seconds in `Retry-After`, or 0 if the request is admitted."""
    budgets = Budgets(mmap.mmap(-1, BUDGETS_BYTES))

    def send(target, sender, after_s=0.0, runs=1):
        if denial := admit(target, sender, runs, budgets, NOW + after_s):
            assert denial.status == 429
            return denial.retry_after_s
        budgets.spend(target, sender, runs, NOW + after_s)
        return 0

    return send


@pytest.mark.parametrize(
    ("rate", "limit", "interval_s"), [("100/m", 100, 0.6), ("3/10s", 3, 10 / 3), ("1/d", 1, 86_400)]
)
def test_a_client_has_a_burst_of_the_limit_and_then_the_rate(send, rate, limit, interval_s):
    shop, ann = function(rate_limit=rate), client("192.0.2.7")
    assert not any(send(shop, ann) for _ in range(limit))
    assert {send(shop, ann) for _ in range(50)} == {-(-interval_s // 1)}
    assert send(shop, ann, 0.9 * interval_s)
    assert [bool(send(shop, ann, interval_s)) for _ in range(2)] == [False, True]
    assert sum(not send(shop, ann, 1e6) for _ in range(2 * limit)) == limit


@pytest.mark.parametrize(
    ("first", "second", "name", "is_shared"),
    [
        (client("192.0.2.7"), client("192.0.2.8"), "shop", False),
        (client("192.0.2.7"), client("::ffff:192.0.2.7"), "shop", True),
        (client("192.0.2.7"), client("192.0.2.7", "192.0.2.8"), "shop", True),
        (client("2001:db8::1"), client("2001:db8::ffff:0:0:2"), "shop", True),
        (client("2001:db8::1"), client("2001:db8:0:1::1"), "shop", False),
        (client("192.0.2.7"), client("192.0.2.7", credential="a"), "shop", False),
        (client("192.0.2.7", credential="a"), client("192.0.2.8", credential="a"), "shop", True),
        (client("192.0.2.7"), client("192.0.2.7"), "other", False),
        (client("192.0.2.7"), client("192.0.2.7"), "shop--next", True),
    ],
)
def test_each_key_and_each_address_has_a_budget(send, first, second, name, is_shared):
    assert not send(function(rate_limit="1/h"), first)
    assert bool(send(function(name, rate_limit="1/h"), second)) == is_shared


def test_a_batch_costs_its_size_and_is_refused_as_a_whole(send):
    shop, ann = function(rate_limit="10/10s"), client("192.0.2.7")
    assert [send(shop, ann, runs=runs) for runs in (7, 5, 3, 1, 0)] == [0, 2, 0, 1, 0]
    assert "at most 10 events" in admit(shop, ann, 11, UNUSED, NOW).hint


@pytest.mark.parametrize(("rate", "runs", "has_room"), [("10/h", 10, True), ("1/h", 1, False)])
def test_more_addresses_than_fit_give_a_busy_client_no_new_budget(
    send, monkeypatch, rate, runs, has_room
):
    monkeypatch.setattr(admission, "_ADDRESS_SETS", 4)
    shop, ann = function(rate_limit=rate), client("192.0.2.7")
    assert not send(shop, ann, runs=runs)
    waits = [send(shop, client(f"2001:db8:{number:x}::1"), 1) for number in range(300)]
    assert any(waits) != has_room
    assert send(shop, ann, 2)
    assert not send(shop, client("192.0.2.7", credential="a"), 2)


def test_forged_addresses_share_one_budget(send):
    shop = function(rate_limit="1/m")
    forged = [client(PROXY, f"192.0.2.{number}", real_ip("192.0.3.7")) for number in (1, 2)]
    assert [send(shop, sender) for sender in forged] == [0, 60]
