"""A replay sees a step's sets in the order of the first run."""

import copy
import json

import pytest

from funker.protocol.messages import STEP_VALUE
from funker_runtime.sdk.step_values import decode, encode

LETTERS = [*"qwertyuiop"]


def restored(kind, **fields):
    node = {"$type": kind, "value": LETTERS, **fields}
    return decode(STEP_VALUE, json.dumps({"version": 1, "value": node}).encode())


@pytest.mark.parametrize("cls", [set, frozenset])
def test_a_set_and_those_derived_from_it_have_the_recorded_order(cls):
    original = cls(LETTERS)
    assert [*decode(*encode(original))] == [*original]
    letters = restored(cls.__name__, is_ordered=True)
    for same in (
        letters,
        letters.copy(),
        copy.deepcopy(letters),
        original & letters,
        decode(*encode(letters)),
    ):
        assert (list(same), same, isinstance(same, cls)) == (LETTERS, original, True)
    assert [*letters - {"q"} | {"b", "a"}] == [*LETTERS[1:], "a", "b"]
    assert type(restored(cls.__name__)) is cls  # as stored up to release 0.3.0


def test_a_changed_set_has_the_same_order_in_every_process():
    letters = restored("set", is_ordered=True)
    letters -= {*LETTERS[2:]}
    letters.update("cab")
    assert [letters.pop() for _ in range(5)] == [*"wqcba"]
