"""What the gateway asks Traefik before it forwards a request for a starting service."""

import asyncio
import contextlib
import json
from types import SimpleNamespace

import pytest

from funker.gateway.adopted import proxy_port
from funker.gateway.adopted.directory import Route, Signer
from funker.gateway.http.parser import Head
from funker.gateway.request.function_cache import FunctionCache
from funker.protocol.status import FunctionStatus
from funker.protocol.upstreams import CLEARED, TRAEFIKS_ENTRY

REQUEST = Head("GET", b"/admin", client="127.0.0.1")
ROUTES = {"routers": {"site": {"rule": "Host(`a`)", "priority": 10, "middlewares": []}}}
HARMLESS = {"services": {"site@swarm": {}}}
WITH_LOGIN = HARMLESS | {"routers": {"admin@file": {"service": "site@swarm"}}}


@contextlib.asynccontextmanager
async def gateway(*, has_replica=False, **upstream):
    """Yield Traefik's API, whose `rawdata` may be set. `status` gives the gateway a request."""
    api = SimpleNamespace(rawdata=HARMLESS, reads=0)

    async def respond(reader, writer):
        path = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode().partition("?")[0]
        api.reads += path == "/api/rawdata"
        bodies = {"/api/entrypoints": [], "/api/overview": {"providers": ["Swarm"]}}
        writer.write(
            b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(bodies.get(path, api.rawdata)).encode()
        )
        writer.close()

    async def status(*, is_untied=True):
        refusal = await port._refusal(REQUEST, Route("site", is_untied))
        return refusal.status if refusal else "forwarded"

    async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
        cache = FunctionCache()
        cache.update({"site": FunctionStatus(adopted={"kind": "web"}, replicas=[1] * has_replica)})
        port = proxy_port.ProxyPort(
            SimpleNamespace(router=None), SimpleNamespace(cache=cache), None, Signer(b"secret")
        )
        traefik = {"addresses": ["127.0.0.1"], "api_port": server.sockets[0].getsockname()[1]}
        site = {"routes": ROUTES, "original": {"balancer": "site", "names": ["site"]}}
        port._update(
            {"site": site | {"verdict": CLEARED} | upstream, TRAEFIKS_ENTRY: {"all": [traefik]}}
        )
        api.status = status
        yield api


async def test_a_login_that_was_added_since_the_last_reading_stops_a_waking_request():
    async with gateway() as api:
        assert await asyncio.gather(*(api.status() for _ in range(20))) == ["forwarded"] * 20
        assert api.reads <= 2, "requests share a reading"
        api.rawdata = WITH_LOGIN
        await asyncio.sleep(proxy_port.FRESH_READING_AGE_S)
        assert (await api.status(), await api.status(is_untied=False)) == (404, "forwarded")


async def test_an_old_reading_may_let_a_request_through_but_never_refuses_one():
    async with gateway(has_replica=True) as api:
        api.rawdata = WITH_LOGIN
        assert await api.status() == 404
        api.rawdata = HARMLESS
        await asyncio.sleep(proxy_port.FRESH_READING_AGE_S)
        assert await api.status() == "forwarded"
        await asyncio.sleep(proxy_port.FRESH_READING_AGE_S)
        assert (await api.status(), api.reads) == ("forwarded", 2)


@pytest.mark.parametrize(
    ("later", "status"), [(HARMLESS, "forwarded"), (WITH_LOGIN, 404), ([], 503)]
)
async def test_a_request_waits_while_the_api_is_unreadable(monkeypatch, later, status):
    monkeypatch.setattr(proxy_port, "API_WAIT_S", 1.0)
    async with gateway() as api:
        api.rawdata = "not Traefik's configuration"
        request = asyncio.create_task(api.status())
        while not api.reads:
            await asyncio.sleep(0.01)
        api.rawdata = later
        assert await request == status


@pytest.mark.parametrize("is_untied", [False, True])
async def test_a_service_whose_routes_are_unconfirmed_gives_503(is_untied):
    async with gateway(has_unconfirmed_routes=True) as api:
        assert await api.status(is_untied=is_untied) == 503


async def test_a_service_that_could_start_without_its_data_gives_503():
    async with gateway(is_blocked=True) as api:
        assert await api.status(is_untied=False) == 503
