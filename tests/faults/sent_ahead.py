"""How many calls a replica may have beyond its slots, according to the manual.

`excuses.SENT_AHEAD` quotes the manual with these numbers, and a unit test compares them with the
product's. They aren't imported from there, so that raising a limit fails that test.
"""

from __future__ import annotations

#: The most calls that the router prefetches, and that one gateway process sends under leases.
MAX_PREFETCHED_CALLS, MAX_LEASED_CALLS = 16, 64


def calls_sent_ahead(isolation: str, slots: int, *, gateway_processes: int) -> int:
    prefetched = MAX_PREFETCHED_CALLS if (isolation, slots) == ("none", 1) else 0
    if isolation == "container" or not gateway_processes:
        return prefetched
    handed_over = slots
    return prefetched + gateway_processes * max(MAX_LEASED_CALLS, slots) + handed_over
