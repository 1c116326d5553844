"""The requests of a deploy's URL check. A preflight replica or the deploy itself makes them."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any

#: The variable that has a preflight replica make the check. It holds the request, as JSON.
VARIABLE = "FUNKER_URL_CHECK"
#: Takes the place of the status if there is no response.
NO_RESPONSE = 0
#: These take the place of a status below 400 if a visitor gets no page all the same.
TRUNCATED = 1
SELF_REDIRECT = 2
#: A redirect to HTTPS on the port that serves plain HTTP.
HTTPS_REDIRECT = 3
#: Status 400 for an unknown page, but not as HTML. An API may give that for every GET.
API_ERROR = 4
#: A response may be an endless stream, so its body is read only for this long.
BODY_TIMEOUT_S = 2.0
BAD_REQUEST = 400
INTERNAL_ERROR = 500
#: Only two of these can fail a deploy. Others may be intended, like 503 during maintenance.
FAILURES = (HTTPS_REDIRECT, BAD_REQUEST, INTERNAL_ERROR)
_UNKNOWN_PAGE = "funker-url-check"
#: Timeout of one request.
TIMEOUT_S = 15.0
#: Delay before the second request, in which an app may finish its start.
RETRY_DELAY_S = 1.0
#: Upper bound of the time for both requests.
TOTAL_TIMEOUT_S = 2 * (TIMEOUT_S + BODY_TIMEOUT_S) + RETRY_DELAY_S


def effective_status(
    request: Mapping[str, Any],
    status: int,
    location: str,
    *,
    is_truncated: bool,
    content_type: str = "",
) -> int:
    """Return a response's status, or what takes its place. `request` is an `HttpRequest`."""
    if status == BAD_REQUEST and request["path"].endswith(_UNKNOWN_PAGE):
        return status if "html" in content_type.lower() else API_ERROR
    if status >= 400:
        return status
    if status >= 300 and (failure := _redirect_failure(request, location)):
        return failure
    return TRUNCATED if is_truncated else status


def _redirect_failure(request: Mapping[str, Any], location: str) -> int | None:
    """Return why a visitor who follows the location gets no page, if the location shows that."""
    from urllib.parse import urljoin, urlsplit  # most replicas never need this slow import

    headers = dict(request["headers"])
    scheme, host, path = headers["x-forwarded-proto"], headers["host"], request["path"]
    try:
        target = urlsplit(urljoin(f"{scheme}://{host}{path}", location))
    except ValueError:
        return None
    target_host = target.netloc.lower().removesuffix(":443" if scheme == "https" else ":80")
    if (scheme, target.scheme, target_host) == ("http", "https", host) and ":" in host:
        return HTTPS_REDIRECT
    target_path = target.path.removeprefix(headers.get("x-forwarded-prefix", "")) or "/"
    is_same = (target.scheme, target_host, target_path) == (scheme, host, path)
    return SELF_REDIRECT if location and is_same and not target.query else None


def statuses_of(get: Callable[[str], int], path: str) -> tuple[int, ...]:
    """Return the status that `get` returns for a path, and after a failure, a second status."""
    if (first := get(path)) not in FAILURES:
        return (first,)
    if first == BAD_REQUEST:  # an API may only lack a parameter, but a refused host fails anywhere
        return first, get(f"{path.rstrip('/')}/{_UNKNOWN_PAGE}")
    time.sleep(RETRY_DELAY_S)
    return first, get(path)
