"""Describes how deployed functions are reached: their URLs, their access and their schedules."""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

from funker.admin.fleet_api import Endpoint
from funker.backends.errors import BackendError
from funker.backends.interfaces.combined import FunctionLocator
from funker.backends.policy.url_check import was_turned_off
from funker.spec.access import Access
from funker.spec.environments import is_preview
from funker.spec.function_url import urls_of


def endpoints_of(
    backend: FunctionLocator, names: Iterable[str], *, checks_https: bool = False
) -> list[Endpoint]:
    """Return the endpoints of those functions that exist and take calls, in the order of `names`.

    They are read from the backend, so they include what a deploy has kept or derived. Raises
    `BackendError`.

    `checks_https` skips previews: CAs limit certificates, and many previews never have a visitor.
    """
    deployed = backend.deployed()
    gateway, https = backend.gateway(), backend.https()
    hosts = {address.host for spec in deployed.values() for address in spec.addresses}
    endpoints = []
    for spec in (deployed[name] for name in names if name in deployed):
        if spec.worker:
            continue
        urls = urls_of(spec.name, spec.address, gateway, hosts=hosts, https=https) or [""]
        is_app = spec.port is not None
        endpoints.append(
            Endpoint(
                name=spec.name,
                url=urls[0 if spec.address or is_app else -1],
                is_app=is_app,
                access=Access.of(spec).to_json(),
                schedule=spec.triggers.schedule,
            )
        )
    checked = [
        endpoint
        for endpoint in endpoints
        if checks_https
        and endpoint["url"].startswith("https:")
        and not is_preview(deployed[endpoint["name"]].labels)
        and not was_turned_off(deployed[endpoint["name"]])
    ]
    with ThreadPoolExecutor() as pool:
        warnings = pool.map(lambda endpoint: _https_warning(backend, endpoint["url"]), checked)
    for endpoint, warning in zip(checked, warnings, strict=True):
        if warning:
            endpoint["warning"] = warning
    return endpoints


def _https_warning(backend: FunctionLocator, url: str) -> str:
    from funker.certificates.probe import NO_CERTIFICATE

    try:
        problem = backend.https_problem(urlsplit(url).hostname or "")
    except BackendError as error:
        return f"{url} can't be checked: {error.message}"
    hint = "See `funker ls`"
    if problem == NO_CERTIFICATE:
        hint = (
            "Point the name to Caddy's machine, and open the ports 80 and 443: see "
            "docs/guides/troubleshooting.md#https. Until then, deploy with `--no-url-check`, "
            "because certificate authorities limit failed orders"
        )
    return problem and f"{url} doesn't work yet: {problem}. {hint}"
