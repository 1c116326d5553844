"""Calls, results and terms for the tests of a gateway's leases."""

from funker.protocol.messages import Call, Result
from funker.telemetry.leased_calls import LeaseTerms

HTTP = {"method": "POST", "path": "/sum", "query": "x=1", "headers": ()}
TERMS = LeaseTerms("shop_add", "ann", False, 4, 2, {"add.1": "image-1", "add.2": "image-2"})


def call_id(number):
    return f"{number:032x}"


def call(number=1, **fields):
    usual = {"function": "add", "credential": "token", "access_tag": "tag", "deadline_ms": 60_000}
    return Call(id=call_id(number), **{**usual, "http": HTTP, "body": b"12", **fields})


def result(number=1, **fields):
    return Result(id=call_id(number), **{"times": {"run": 1}, "body": b"3", **fields})
