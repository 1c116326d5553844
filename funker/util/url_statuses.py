"""The requests of a deploy's URL check. A preflight replica or the deploy itself makes them."""

from __future__ import annotations

import time
from collections.abc import Callable

#: The variable that has a preflight replica make the check. It holds the request, as JSON.
VARIABLE = "FUNKER_URL_CHECK"
#: Takes the place of the status if there is no response.
NO_RESPONSE = 0
#: The only status that can fail a deploy. Others may be intended, like 503 during maintenance.
INTERNAL_ERROR = 500
#: Timeout of one request.
TIMEOUT_S = 15.0
#: Delay before the second request, in which an app may finish its start.
RETRY_DELAY_S = 1.0
#: Upper bound of the time for both requests.
TOTAL_TIMEOUT_S = 2 * TIMEOUT_S + RETRY_DELAY_S


def statuses_of(get: Callable[[], int]) -> tuple[int, ...]:
    """Return the status from `get`, and that of a second request if the first one got 500."""
    if (first := get()) != INTERNAL_ERROR:
        return (first,)
    time.sleep(RETRY_DELAY_S)
    return first, get()
