"""Copies a service's routers with everything that they refer to. Pure.

A copy has `routers` and `middlewares` in Traefik's format, under their names in the labels. Its
`services` are the load balancers that bypass the gateway, each with a swarm service's `name` and
`port`. A reference with `@` is to another provider, and any other is to a part of the same copy.
A router without `service` leads to the adopted service itself.
"""

from __future__ import annotations

from typing import Any

from funker.adoption.traefik import schema
from funker.adoption.traefik.decoding import CopyError, decode, decode_name
from funker.adoption.traefik.index import LabelIndex
from funker.adoption.traefik.service_labels import Router, ServiceLabels, label_name

_MAX_PRIORITY = 2**63 - 1001  # Traefik reserves higher ones
_MAX_CHAIN_DEPTH = 32


class RouteCopier:
    """Copies the routes of any service. It decodes each middleware only once."""

    def __init__(self, index: LabelIndex, version: schema.Version | None) -> None:
        self._index = index
        self._version = version
        self._definitions: dict[str, dict[str, Any]] = {}

    def copy(self, service: ServiceLabels) -> dict[str, Any]:
        """Return the complete copy, or raise `CopyError`."""
        # Unused labels count, too: one of them may be a misspelt reference to a middleware.
        http = decode(service.root.children["http"], schema.HTTP, self._version)
        routes: dict[str, Any] = {"routers": {}, "middlewares": {}, "services": {}}
        for router in service.routers:
            options = http["routers"][router.name]
            routes["routers"][router.name] = self._copy_router(router, options, routes)
        return routes

    def _copy_router(
        self, router: Router, options: dict[str, Any], routes: dict[str, Any]
    ) -> dict[str, Any]:
        if "@" in router.name:
            raise CopyError(f"the name of its router {router.name} contains @", "Rename it")
        if router.copy_priority > _MAX_PRIORITY:
            raise CopyError(
                f"its router {router.name} has the highest possible priority",
                f"Lower {router.node.label}.priority",
            )
        copy = options | {"priority": router.copy_priority}
        references = router.middlewares
        if router.balancer:
            copy.pop("service", None)
            # All copies share the gateway's load balancer, so it can't have these middlewares.
            references = references + router.balancer.middlewares
        else:
            copy["service"] = self._copy_balancer(router.target, routes)
        copy["middlewares"] = [self._copy_middleware(name, routes, ()) for name in references]
        return copy

    def _copy_middleware(
        self, reference: str, routes: dict[str, Any], chains: tuple[str, ...]
    ) -> str:
        """Add a middleware to the routes, and return the reference to use for it."""
        name = label_name(reference)
        if name is None:
            return _external(reference)
        if name in chains or len(chains) > _MAX_CHAIN_DEPTH:
            raise CopyError(
                f"the chain {chains[-1]} contains itself, or is nested too deeply",
                f"Remove {name} from it",
            )
        if name not in routes["middlewares"]:
            copy = dict(self._definition(name))
            if chain := copy.get("chain"):
                members = [
                    self._copy_middleware(member, routes, (*chains, name))
                    for member in chain["middlewares"]
                ]
                copy["chain"] = {"middlewares": members}
            if (errors := copy.get("errors")) and "service" in errors:
                pages = self._copy_balancer(errors["service"], routes)
                copy["errors"] = errors | {"service": pages}
            routes["middlewares"][name] = copy
        return name

    def _definition(self, name: str) -> dict[str, Any]:
        if name not in self._definitions:
            self._definitions[name] = self._decode_middleware(name)
        return self._definitions[name]

    def _decode_middleware(self, name: str) -> dict[str, Any]:
        definers = self._index.middleware_definers[name]
        if not definers:
            raise CopyError(
                f'it uses the middleware "{name}", which no labels define',
                f"Define it, or name its provider, as in {name or 'NAME'}@file",
            )
        first, *others = (self._decode_definition(name, definer) for definer in definers)
        for definer, other in zip(definers[1:], others, strict=True):
            if other != first:
                raise CopyError(
                    f"{definers[0].name} and {definer.name} define the middleware {name} "
                    "differently",
                    "Rename one of them",
                )
        if len(first) > 1:
            raise CopyError(
                f"the middleware {name} has several types: {', '.join(first)}",
                "Define one middleware for each type",
            )
        auth = first.get("basicAuth")
        # Traefik 3.7.1 panics on this, and applies no configuration until it is restarted.
        if auth is not None and not auth.get("users") and not auth.get("usersFile"):
            raise CopyError(
                f"the middleware {name} has no users",
                f"Set traefik.http.middlewares.{name}.basicauth.users",
            )
        return first

    def _decode_definition(self, name: str, definer: ServiceLabels) -> dict[str, Any]:
        node = definer.middlewares[name]
        try:
            decode_name(node)
            return dict(decode(node, schema.MIDDLEWARE, self._version))
        except CopyError as error:
            problem, fix = error.finding
            raise CopyError(f"in {definer.name}, {problem}", fix) from None

    def _copy_balancer(self, reference: str, routes: dict[str, Any]) -> str:
        """Make a load balancer available without the gateway, and return the reference to it."""
        if "@" in reference:
            return _external(reference)
        # The provider's name depends on Traefik's version, so the load balancer is rebuilt.
        definers = self._index.balancer_definers[reference]
        qualify = f"Name its provider: {reference}@swarm, or {reference}@docker in Traefik 2"
        if not definers:
            raise CopyError(
                f'it uses the Traefik service "{reference}", which no labels define',
                f"Define it, or name its provider, as in {reference or 'NAME'}@file",
            )
        balancer = definers[0].balancers[reference]
        is_plain = not (balancer.is_sticky or balancer.middlewares or balancer.transport)
        if len(definers) > 1 or not is_plain or not balancer.port or balancer.scheme != "http":
            raise CopyError(f"Funker can't copy the Traefik service {reference}", qualify)
        routes["services"][decode_name(balancer.node)] = {
            "name": definers[0].name,
            "port": balancer.port,
            "passHostHeader": balancer.passes_host,
        }
        return reference


def _external(reference: str) -> str:
    """Return a reference to another provider, unless it leads back into the document."""
    if reference.split("@")[1] == "http":
        raise CopyError(
            f"it uses {reference}, but Traefik has only one HTTP provider, which Funker needs",
            "Define it in labels, or in Traefik's file provider",
        )
    return reference
