"""Formats what a user needs after a deploy: URLs, who may use them, and scheduled runs. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime, tzinfo

from funker.admin.fleet_api import Endpoint

#: The number of upcoming runs that are shown for a schedule.
UPCOMING_RUNS = 3
_NO_URL = "For a URL, use `funker up --http 8080`, or `funker up --https` and an `--http-host`."


def url_lines(endpoints: Sequence[Endpoint], *, with_names: bool) -> list[str]:
    """Return an indented line for each function's URL, and a hint if some have none."""
    reachable = [endpoint for endpoint in endpoints if endpoint["url"]]
    width = max((len(endpoint["url"]) for endpoint in reachable), default=0)
    lines = []
    for endpoint in reachable:
        name = f"{endpoint['name']}: " if with_names else ""
        lines.append(f"  {endpoint['url']:{width}}   # {name}{_describe_access(endpoint)}")
    if len(reachable) < len(endpoints):
        lines.append(f"  {_NO_URL}")
        lines += [
            f"  {endpoint['name']} will be {_describe_access(endpoint)}"
            for endpoint in endpoints
            if not endpoint["url"] and (is_public(endpoint) or _open_paths(endpoint))
        ]
    return lines


def is_public(endpoint: Endpoint) -> bool:
    return bool(endpoint["access"].get("public"))


def _open_paths(endpoint: Endpoint) -> Sequence[str]:
    from funker.spec.access import Access

    return Access.from_json(endpoint["access"]).paths


def _describe_access(endpoint: Endpoint) -> str:
    if is_public(endpoint):
        access = "public"
    elif paths := _open_paths(endpoint):
        access = f"public at {', '.join(paths)}, private elsewhere"
    elif endpoint["is_app"]:
        access = "private, needs a sign-in or a token"
    else:
        access = "private, needs a token"
    if networks := endpoint["access"].get("allow_ips"):
        more = f" and {len(networks) - 1} more" if len(networks) > 1 else ""
        access += f", only from {networks[0]}{more}"
    if endpoint["is_app"] and "/function/" in endpoint["url"]:
        access += "; logins and most scripts need a host name: `--http-host`"
    return access


def schedule_lines(
    endpoints: Sequence[Endpoint], now: float, zone: tzinfo | None = None
) -> list[str]:
    """Return a line with the next runs of each schedule, in `zone` or else in local time."""
    from funker.spec.policies.schedule import Schedule

    lines = []
    for endpoint in endpoints:
        if endpoint["schedule"]:
            ticks = Schedule(endpoint["schedule"]).upcoming(now, UPCOMING_RUNS)
            runs = _describe_times(ticks, zone) or "none, its schedule has ended"
            lines.append(f"Next runs of {endpoint['name']}: {runs}")
    return lines


def _describe_times(ticks: Sequence[int], zone: tzinfo | None) -> str:
    times = [datetime.fromtimestamp(tick, zone).astimezone(zone) for tick in ticks]
    clock = "%H:%M:%S" if any(time.second for time in times) else "%H:%M"
    return ", ".join(time.strftime(f"%a %Y-%m-%d {clock} %Z") for time in times)
