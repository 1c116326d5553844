"""A failed call can be debugged after its container is gone."""

from __future__ import annotations

from tests.backend_cases import on_both_backends
from tests.waiting import until

PRICE = """
def look_up_price(item):
    try:
        raise OSError(f"no cache for {item}")
    except OSError as error:
        raise LookupError("no such item") from error

def handle(item):
    return 3 if item == "tea" else look_up_price(item)
"""


@on_both_backends
def test_the_log_has_a_failed_call_once_and_the_history_its_frames_without_values(platform):
    funker = platform.funker
    funker.ok("deploy", platform.write(PRICE, "price"), "--replicas", "1")
    assert funker("call", "price", "item=cake").code == 1
    for _ in range(7):  # more than the tasks that a swarm keeps
        funker.ok("call", "price", "item=tea")
    (record,) = until(lambda: funker.ok("calls", "price", "--failed", "--json").json)
    assert 'handler.py", line 6, in look_up_price\n    raise LookupError(' in record["frames"]
    assert "cake" not in str(record)
    log = funker.ok("logs", "price").stderr
    assert (log.count("in handle\n"), log.count("LookupError: no such item")) == (1, 1)
    assert "in look_up_price" in funker.ok("logs", "price", "--call", record["id"]).stdout
    funker.ok("rm", "-y", "price")
