"""When calls count as deadlocked, which of them fails, and which calls start afterwards."""

from __future__ import annotations

import pytest

from funker.protocol.messages import Ack, Error, Ping, Ready, Result
from funker.protocol.retry_policy import CallPolicy
from funker.router.core.functions.catalogue import Catalogue
from tests.unit.router.core.harness import CALLER, RouterHarness, dispatched


def id_of(name):
    return name.encode().hex().rjust(32, "0")


def name_of(id):
    return bytes.fromhex(id).lstrip(b"\0").decode()


class Router(RouterHarness):
    """Each function has one replica. A call's name begins with the letter of its function."""

    def __init__(self, *, desired=1, max_inflight=None, **slots):
        super().__init__()
        self.peers = [name.encode() for name in slots]
        policies = dict.fromkeys(slots, CallPolicy(max_inflight=max_inflight))
        replicas = dict.fromkeys(slots, desired)
        self.feed(Catalogue(dict.fromkeys(slots, ()), desired_replicas=replicas, policies=policies))
        self.attach_caller()
        for name, count in slots.items():
            ready = Ready(function=name, replica=name, session=id_of(name), slots=count, free=count)
            self.receive(name.encode(), ready)
        self.failures = {}

    def call(self, *chain, **fields):
        """Submit the last call as a nested call of the one before it. Return what starts."""
        *parents, name = chain
        self.now += 1 / 1024
        parent = id_of(parents[-1]) if parents else None
        options = {"function": name[0], "parent": parent, "deadline_ms": 3_600_000} | fields
        return started(self.submit_call(id=id_of(name), **options))

    def finish(self, name):
        sent = self.receive(name[0].encode(), Result(id=id_of(name)))
        return started(sent + self.receive(CALLER, Ack(id=id_of(name))))

    def wait(self, seconds):
        """Return the calls that fail meanwhile."""
        sent = self.advance_with_pings(seconds, CALLER, replicas=self.peers)
        failed = {name_of(each.id): each for _, each in sent if isinstance(each, Error)}
        for error in failed.values():
            self.receive(CALLER, Ack(id=error.id))
        self.failures |= failed
        return [*failed]

    def skip(self, seconds):
        """Let time pass with a single sweep."""
        self.now += seconds
        self.attach_caller()
        for peer in self.peers:
            self.receive(peer, Ping(number=0))
        return self.wait(0.25)

    def running(self):
        replicas = [each for peer in self.peers for each in self.status(peer.decode()).replicas]
        return sorted(name_of(id) for replica in replicas for id in replica.calls)


def started(sent):
    return [name_of(id) for _, id in dispatched(sent)]


def with_recursion(slots=2, **options):
    """Each slot has a call of `a`, which waits for another call of `a`."""
    router = Router(a=slots, **options)
    count = options.get("max_inflight", slots)
    for number in range(1, count + 1):
        router.call(f"a{number}")
    for number in range(1, count + 1):
        router.call(f"a{number}", f"a{number}.1")
    return router


def with_cycle(**others):
    """`a1` waits for `b`, whose only slot has `b1`, which waits for `a`."""
    router = Router(a=1, b=1, **others)
    for chain in (["a1"], ["b1"], ["a1", "b2"], ["b1", "a2"]):
        router.call(*chain)
    return router


def after_recovery(slots):
    """All calls of a deadlock have ended, and the router avoids the next."""
    router = with_recursion(slots)
    assert router.wait(5.25) == [f"a{slots}.1"]
    for number in range(slots, 1, -1):
        router.receive(CALLER, Ack(id=id_of(f"a{number}.1")))
        router.finish(f"a{number}")
    while running := router.running():
        router.finish(running[-1])
    assert router.status("a").queued == 0
    return router


@pytest.mark.parametrize(
    ("options", "after_s"), [({}, 5), ({"desired": 2}, 20), ({"slots": 9, "max_inflight": 2}, 5)]
)
def test_the_youngest_chain_of_a_deadlock_fails_later_if_replicas_are_starting(options, after_s):
    router = with_recursion(**options)
    assert (router.skip(after_s - 0.5), router.wait(0.5)) == ([], ["a2.1"])
    error = router.failures["a2.1"]
    assert (error.code, error.retry_safe) == ("queue_full", True)
    assert error.message.startswith("a waits for itself: deadlock")
    assert router.finish("a2") == ["a1.1"]


def test_a_cycle_names_its_functions_and_leaves_out_those_that_only_wait_for_it():
    router = Router(a=1, b=1, c=1, d=1)
    for chain in ("a1", "b1", "c1", "d1", "d1 a3", "a1 b2", "b1 c2", "c1 a2"):
        router.call(*chain.split())
    assert router.wait(5.25) == ["c2"]
    assert router.failures["c2"].message.startswith("a, b and c wait for each other")
    assert [router.status(name).circle for name in "ad"] == [("a", "b", "c"), ()]


def test_a_victim_that_calls_again_is_spared_in_favour_of_the_next_chain():
    router = with_recursion(3)
    assert router.wait(5.25) == ["a3.1"]
    for retry, expected in [("a3.2", "a2.1"), ("a2.2", "a3.2"), ("a3.3", "a2.2")]:
        router.call(retry[:2], retry)
        assert router.wait(0.75) == [expected]


def test_a_chain_that_needs_more_slots_than_exist_fails_itself():
    router = with_recursion(1)
    assert router.wait(5.25) == ["a1.1"]
    assert router.wait(1) == []


def test_the_victim_is_chosen_by_the_age_of_its_whole_chain():
    router = Router(a=3, b=2)
    for chain in ("a1", "b1", "b2", "b2 a3", "b1 a2", "a1 a1.1", "a2 a2.1", "a3 a3.1"):
        router.call(*chain.split())
    assert router.wait(5.25) == ["a3.1"]


def test_a_slot_whose_call_waits_for_a_running_call_will_be_free_again():
    router = Router(a=2, b=1)
    for chain in ("a1", "a2", "a1 a1.1", "a2 b1"):
        router.call(*chain.split())
    assert router.skip(30) == []


@pytest.mark.parametrize("fields", [{}, {"keep_ms": 60_000, "parent": id_of("a2")}])
def test_a_slot_whose_call_waits_for_nothing_will_be_free_again(fields):
    router = Router(a=2)
    for chain in ("a1", "a2", "a1 a1.1"):
        router.call(*chain.split())
    router.call("a3", **fields)
    assert router.skip(30) == []


def test_calls_that_wait_for_a_function_without_replicas_are_not_deadlocked():
    router = Router(a=2)
    router.feed(Catalogue({"a": (), "b": ()}))
    for chain in ("a1", "a2", "a1 a1.1", "a2 b1"):
        router.call(*chain.split())
    assert router.skip(30) == []


def test_separate_deadlocks_are_broken_separately():
    router = with_cycle(c=1)
    router.call("c1")
    router.call("c1", "c1.1")
    assert sorted(router.wait(5.25)) == ["a2", "c1.1"]
    assert [router.status(name).circle for name in "ac"] == [("a", "b"), ("c",)]


def test_a_deadlock_that_overlaps_an_earlier_one_is_merged_with_it():
    router = with_cycle(c=1)
    router.wait(5.25)
    for name in ("b1", "b2", "a1"):
        router.finish(name)
    for chain in ("b3", "c1", "b3 c2", "c1 b4"):
        router.call(*chain.split())
    assert router.wait(5.25) == ["b4"]
    assert router.status("a").circle == ("a", "b", "c")


# Avoidance


def test_after_a_deadlock_the_chains_run_one_after_another_in_the_order_of_arrival():
    router = with_cycle()
    router.call("b3")
    router.call("a3")
    assert router.wait(5.25) == ["a2"]
    assert router.finish("b1") == ["b2"]
    assert router.finish("b2") == [], "`a1` may need the slot again"
    assert router.finish("a1") == ["b3"]
    assert router.call("b3", "a4") == ["a4"]
    assert router.finish("a4") + router.finish("b3") == ["a3"]


@pytest.mark.parametrize(("after_s", "expected"), [(4, ["a5"]), (5, ["a5", "a6", "a7"])])
def test_other_calls_leave_the_slots_free_that_a_chain_has_needed(after_s, expected):
    router = after_recovery(4)
    router.skip(after_s)
    assert [name for number in range(5, 10) for name in router.call(f"a{number}")] == expected
    assert router.call("a5", "a5.1") == ["a5.1"]


@pytest.mark.parametrize(("after_s", "is_avoided"), [(29, True), (30, False)])
def test_avoidance_ends_thirty_seconds_after_the_last_nested_call(after_s, is_avoided):
    router = after_recovery(2)
    router.skip(20)
    for chain in (["a5"], ["a5", "a5.1"]):
        router.call(*chain)
    router.finish("a5.1")
    assert router.call("a6") == []
    router.skip(after_s)
    assert (bool(router.status("a").circle), "a6" not in router.running()) == (is_avoided,) * 2


@pytest.mark.parametrize(("after_s", "is_avoided"), [(599, True), (600, False)])
def test_avoidance_ends_after_ten_minutes_even_during_a_nested_call(after_s, is_avoided):
    router = after_recovery(2)
    for chain in (["a5"], ["a5", "a5.1"]):
        router.call(*chain)
    router.skip(after_s)
    assert bool(router.status("a").circle) == is_avoided


def test_after_a_deadlock_a_nested_call_comes_before_calls_that_nothing_waits_for():
    router = after_recovery(4)
    router.skip(5)
    for chain in ("a5", "a6", "a7", "a8", "a6 a6.1"):
        router.call(*chain.split())
    assert router.finish("a7") == ["a6.1"]


def test_the_end_of_a_deep_chain_gets_the_next_slot_and_its_need_is_remembered():
    router = after_recovery(4)
    router.skip(5)
    assert [router.call(*chain.split()) for chain in ("a5", "a5 a6", "a6 a7")] == [
        ["a5"],
        ["a6"],
        ["a7"],
    ]
    for name in ("a7", "a6"):
        router.finish(name)
    assert router.call("a8") + router.call("a9") == ["a8"]


def test_a_nested_call_that_waits_for_a_reserved_slot_starts_once_the_oldest_chain_has_ended():
    router = after_recovery(3)
    router.skip(5)
    for chain in ("a5", "a6", "a6 a6.1"):
        router.call(*chain.split())
    assert (router.running(), router.skip(10)) == (["a5", "a6"], [])
    assert router.finish("a5") == ["a6.1"]


def test_a_new_deadlock_long_after_the_last_one_gets_five_seconds_again():
    router = after_recovery(1)
    router.skip(10)
    for chain in ("a5", "a5 a5.1"):
        router.call(*chain.split())
    assert (router.skip(4.5), router.wait(0.5)) == ([], ["a5.1"])


def test_a_chain_through_other_functions_is_broken_at_its_end():
    router = Router(a=2, b=2, c=2)
    for chain in ("a1", "a2", "a1 b1", "a2 b2", "b1 c1", "b2 c2", "c1 a1.1", "c2 a2.1"):
        router.call(*chain.split())
    assert (router.wait(5.25), router.status("c").circle) == (["a2.1"], ())
    assert [router.finish(name) for name in ("c2", "b2", "a2")] == [[], [], ["a1.1"]]


def test_a_deep_chain_that_needs_more_slots_than_exist_fails_at_its_end():
    router = Router(a=1, b=1)
    for chain in ("a1", "a1 b1", "b1 a2"):
        router.call(*chain.split())
    assert router.wait(5.25) == ["a2"]


def test_a_call_that_nothing_waits_for_does_not_hide_a_deadlock():
    router = Router(a=1, b=1)
    for chain in ("a1", "a9", "b1", "a1 b2", "b1 a2"):
        router.call(*chain.split())
    assert router.wait(5.25) == ["a2"]
    assert router.failures["a2"].message.startswith("a and b wait for each other")


def test_a_slot_whose_call_no_caller_has_claimed_will_be_free_again():
    router = with_recursion(2)
    held = (id_of("a1"), id_of("a2"), id_of("unclaimed"))
    router.receive(
        b"a", Ready(function="a", replica="a", session=id_of("a"), slots=3, free=0, held=held)
    )
    assert router.skip(10) == []


def test_an_unclaimed_call_will_free_its_share_of_max_inflight():
    router = with_recursion(slots=9, max_inflight=2)
    held = (id_of("a1"), id_of("a2"), id_of("unclaimed"))
    router.receive(
        b"a", Ready(function="a", replica="a", session=id_of("a"), slots=9, free=6, held=held)
    )
    assert router.skip(10) == []


def test_calls_that_wait_for_a_reserved_slot_are_no_deadlock_while_the_oldest_chain_runs():
    router = Router(a=1, b=2, c=1)
    for chain in ("a1", "b1", "b2", "a1 b3", "b1 a2", "b2 a3"):
        router.call(*chain.split())
    assert router.wait(5.25) == ["a3"]
    while running := router.running():
        router.finish(running[-1])
    router.skip(5)
    for chain in ("a5", "b5", "c1", "b5 c2", "c1 b6"):
        router.call(*chain.split())
    assert (router.running(), router.skip(10)) == (["a5", "b5", "c1"], [])
    assert [router.status(name).circle for name in "bc"] == [("a", "b"), ()]
