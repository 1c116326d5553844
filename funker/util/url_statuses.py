"""The requests of a deploy's URL check. A preflight replica or the deploy itself makes them."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any

#: The variable that has a preflight replica make the check. It holds the request, as JSON.
VARIABLE = "FUNKER_URL_CHECK"
#: Takes the place of the status if there is no response.
NO_RESPONSE = 0
#: These two take the place of a status below 400 if a visitor gets no page all the same.
TRUNCATED = 1
SELF_REDIRECT = 2
#: A response may be an endless stream, so its body is read only for this long.
BODY_TIMEOUT_S = 2.0
#: The only status that can fail a deploy. Others may be intended, like 503 during maintenance.
INTERNAL_ERROR = 500
#: Timeout of one request.
TIMEOUT_S = 15.0
#: Delay before the second request, in which an app may finish its start.
RETRY_DELAY_S = 1.0
#: Upper bound of the time for both requests.
TOTAL_TIMEOUT_S = 2 * (TIMEOUT_S + BODY_TIMEOUT_S) + RETRY_DELAY_S


def effective_status(
    request: Mapping[str, Any], status: int, location: str, *, is_truncated: bool
) -> int:
    """Return a response's status, or what takes its place. `request` is an `HttpRequest`."""
    if status >= 400:
        return status
    if status >= 300 and _is_self_redirect(request, location):
        return SELF_REDIRECT
    return TRUNCATED if is_truncated else status


def _is_self_redirect(request: Mapping[str, Any], location: str) -> bool:
    """Whether a visitor who follows the location would send the app the same request again."""
    from urllib.parse import urljoin, urlsplit  # most replicas never need this slow import

    headers = dict(request["headers"])
    scheme, host, path = headers["x-forwarded-proto"], headers["host"], request["path"]
    try:
        target = urlsplit(urljoin(f"{scheme}://{host}{path}", location))
    except ValueError:
        return False
    target_host = target.netloc.lower().removesuffix(":443" if scheme == "https" else ":80")
    target_path = target.path.removeprefix(headers.get("x-forwarded-prefix", "")) or "/"
    is_same = (target.scheme, target_host, target_path) == (scheme, host, path)
    return bool(location) and is_same and not target.query


def statuses_of(get: Callable[[], int]) -> tuple[int, ...]:
    """Return the status from `get`, and that of a second request if the first one got 500."""
    if (first := get()) != INTERNAL_ERROR:
        return (first,)
    time.sleep(RETRY_DELAY_S)
    return first, get()
