"""A project runs twice on one backend: in production, and in an environment with a suffix.

Functions return the name of their environment.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.backend_cases import on_both_backends
from tests.journeys.conftest import Platform
from tests.waiting import until

WHERE = "import os\ndef handle(**_): return os.environ['WHERE']\n"
CART = """
import asyncio
import json
import os
import urllib.error
import urllib.request

import funker


def handle(way, name="price"):
    match way:
        case "call":
            return funker.call(name)
        case "await":
            return asyncio.run(funker.aio.call(name))
        case "job":
            return funker.submit(name).result(60)
        case "http":
            return ask(f"/function/{name}")[1]
        case "http later":
            return ask(ask(f"/async-function/{name}", b"")[0]["location"] + "/result?wait=60s")[1]
        case "event":
            event = {"type": "orders.created", "id": os.urandom(8).hex()}
            return funker.call("funker.jobs", do="publish", events=[event])[0]["jobs"]
        case "http event":
            return json.loads(ask("/events/orders.created", b"{}")[1])[0]["jobs"]
        case "event there":
            id = funker.publish("orders.created", {}, in_environment="staging")
            jobs = funker.call("funker.jobs", do="ls")
            return [job["function"] for job in jobs if job["source"].endswith(id)]
        case "http event there":
            path = "/events/orders.created?environment=staging"
            return json.loads(ask(path, b"{}")[1])[0]["jobs"]


def ask(path, body=None):
    headers = {"Authorization": "Bearer " + os.environ["FUNKER_TOKEN"]}
    request = urllib.request.Request(os.environ["FUNKER_URL"] + path, body, headers)
    try:
        answer = urllib.request.urlopen(request)
    except urllib.error.HTTPError as error:
        raise LookupError(error.read().decode())
    return answer.headers, answer.read().decode()
"""
JAVASCRIPT = """
export async function handle(_, {call, submit}) {
  const places = new Set([await call('price'), await (await submit('price')).result()])
  return [...places].join(' and ')
}
"""
PROGRAM = """#!/bin/sh
curl -sS -H "Authorization: Bearer $FUNKER_TOKEN" "$FUNKER_URL/function/price"
"""
PROJECT = """
name: shop
defaults: {env: {WHERE: production}, isolation: process}
functions:
  price: {source: where}
  mail: {source: where, triggers: {subscribe: [orders.*]}}
  cart: {source: cart, may_call: [price, mail*, funker.jobs]}
  basket: {source: cart, isolation: none}
  till: {source: cart, isolation: container}
  page: {source: page}
  script: {source: script}
environments:
  staging:
    suffix: -staging
    defaults: {env: {WHERE: staging}}
"""
WAYS = ("call", "await", "job", "http", "http later")


def call(platform: Platform, name: str, way: str, **arguments: str):
    words = [f"{key}={value}" for key, value in arguments.items()]
    done = platform.funker("call", name, f"way={way}", *words, "-o", "json")
    return json.loads(done.stdout) if done.code == 0 else done.stderr


@pytest.fixture(scope="module")
def shop(platform: Platform) -> Path:
    """The project's file. Three functions are deployed in both environments."""
    platform.write(WHERE, "where")
    platform.write(CART, "cart")
    for source, handler, code in (
        ("page", "handler.mjs", JAVASCRIPT),
        ("script", "handler", PROGRAM),
    ):
        (platform.sources / source).mkdir()
        (platform.sources / source / handler).write_text(code)
        (platform.sources / source / handler).chmod(0o755)
    file = platform.sources / "funker.yaml"
    file.write_text(PROJECT)
    deploy(platform, file, "price", "mail", "cart")
    return file


def deploy(platform: Platform, file: Path, *names: str) -> None:
    platform.funker.ok("deploy", "-f", file, *names)
    platform.funker.ok("deploy", "-f", file, *names, "--environment", "staging")


@on_both_backends
@pytest.mark.usefixtures("shop")
def test_a_name_resolves_within_the_caller_s_environment_for_each_way_of_calling(
    platform: Platform,
) -> None:
    for name, where in (("cart", "production"), ("cart-staging", "staging")):
        assert {way: call(platform, name, way) for way in WAYS} == dict.fromkeys(WAYS, where)


def test_a_name_resolves_within_the_environment_in_each_isolation_and_language(
    platform: Platform, shop: Path
) -> None:
    callers = ("basket", "till", "page", "script")
    deploy(platform, shop, *callers)
    for suffix, where in (("", "production"), ("-staging", "staging")):
        results = {
            name: platform.funker.ok("call", name + suffix, "way=call").stdout.strip()
            for name in callers
        }
        assert results == dict.fromkeys(callers, where)


@pytest.mark.usefixtures("shop")
def test_events_stay_in_their_environment(platform: Platform) -> None:
    for way in ("event", "http event"):
        assert {*call(platform, "cart", way)} == {"mail"}
        assert {*call(platform, "cart-staging", way)} == {"mail-staging"}
    for way in ("event there", "http event there"):
        assert {*call(platform, "cart", way)} == {"mail-staging"}
    assert platform.funker.ok("publish", "orders.created", "-o", "name").stdout.count("\n") == 1
    outside = platform.funker.ok("publish", "orders.created", "--environment", "staging", "--json")
    assert [job["function"] for job in outside.json] == ["mail-staging"]
    wrong = platform.funker("publish", "orders.created", "--environment", "stagin")
    assert "there is no environment stagin" in wrong.stderr


def test_a_function_missing_from_an_environment_is_an_error_unless_it_is_shared(
    platform: Platform, shop: Path
) -> None:
    platform.funker.ok("rm", "-y", "price", "-f", shop, "--environment", "staging")
    for way in WAYS:
        result = call(platform, "cart-staging", way)
        assert "the environment staging has no function price" in str(result), way
    assert call(platform, "cart", "call") == "production"
    shop.write_text(PROJECT + "    shared: [price]\n")
    platform.funker.ok("deploy", "-f", shop, "--environment", "staging", "cart")
    # The deploy replaces no replicas. The router learns of the change a moment later.
    until(lambda: call(platform, "cart-staging", "call") == "production")
    assert {way: call(platform, "cart-staging", way) for way in WAYS} == dict.fromkeys(
        WAYS, "production"
    )


def test_rm_removes_all_functions_of_an_environment_and_no_others(
    platform: Platform, shop: Path
) -> None:
    refused = platform.funker("rm", "-f", shop, "--environment", "staging")
    assert (refused.code, "Confirm with -y" in refused.stderr) == (2, True)
    platform.funker.ok("rm", "-y", "-f", shop, "--environment", "staging")
    left = {function.name for function in platform.backend.functions()}
    assert left >= {"price", "mail", "cart"}
    assert not [name for name in left if name.endswith("-staging")]
    again = platform.funker.ok("rm", "-y", "-f", shop, "--environment", "staging")
    assert "staging has no functions" in again.stderr
