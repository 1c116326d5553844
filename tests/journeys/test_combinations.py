"""Functions of each language and isolation do ordinary work, whichever way they are called.

Each row is a function, deployed with `funker deploy`. One controller serves all rows.
"""

from __future__ import annotations

import functools
import json
import threading
from collections.abc import Callable
from typing import Any

import pytest

import funker
from funker.deploy.keys import create_key
from tests.journeys.conftest import LocalPlatform as Platform
from tests.waiting import WAIT_TIMEOUT_S

PYTHON = """
import os
import threading

import funker


def handle(act, value=None):
    print("asked to", act)
    match act:
        case "call":
            return funker.call("double", value=value)
        case "gather":
            return list(funker.function("double").map([{"value": value}] * 3))
        case "submit":
            return funker.submit("double", value=value).result(60)
        case "thread":
            answers = []
            thread = threading.Thread(target=lambda: answers.append(in_thread(value)))
            thread.start()
            thread.join()
            return answers[0]
        case "fail":
            raise KeyError("x")
    return value


def in_thread(value):
    # By its number, as the C library and with it OpenMP and databases' drivers do.
    os.sched_setaffinity(threading.get_native_id(), os.sched_getaffinity(0))
    return value
"""
JAVASCRIPT = """
export async function handle({act, value}) {
  console.log('asked to', act)
  if (act === 'thread') {
    const {Worker} = await import('node:worker_threads')
    const worker = new Worker(
      `require('node:worker_threads').parentPort.postMessage(${value})`, {eval: true})
    return await new Promise((resolve) => worker.once('message', resolve))
  }
  if (act === 'fail') throw new Error('x')
  return value
}
"""
PROGRAM = """#!/bin/sh
read -r given
echo "asked to do: $given" >&2
case "$given" in
  *fail*) exit 3 ;;
esac
echo "$given" | sed 's/.*"value": *//; s/[^0-9].*//'
"""
LANGUAGES = {
    "python": ("handler.py", PYTHON, ()),
    "javascript": ("handler.mjs", JAVASCRIPT, ()),
    "program": ("act", PROGRAM, ("--command", "./act")),
}
ISOLATIONS = ("container", "process", "none")
#: What handlers do, and in which languages. Only the Python handler calls other functions.
ACTS = {
    "answer": LANGUAGES,
    "thread": ("python", "javascript"),
    "call": ("python",),
    "gather": ("python",),
    "submit": ("python",),
}
ROWS = [
    f"{language}-{isolation}"
    for language in LANGUAGES
    for isolation in ISOLATIONS
    if (language, isolation) != ("program", "none")  # a program ends with each call
]


@pytest.fixture(scope="module")
def platform(local_platform: Platform) -> Platform:
    """The local backend."""
    return local_platform


@pytest.fixture(scope="module", autouse=True)
def _rows(platform: Platform) -> None:
    """Deploy a function for each row."""
    platform.deploy("def handle(value): return 2 * value", "double", isolation="process")
    for row in ROWS:
        language, _, isolation = row.partition("-")
        file, code, flags = LANGUAGES[language]
        source = platform.sources / row
        source.mkdir()
        (source / file).write_text(code)
        (source / file).chmod(0o755)
        platform.funker.ok(
            "deploy", source, "--public", "--isolation", isolation, "--subscribe", row, *flags
        )


def by_python(_: Platform, name: str, arguments: dict[str, Any]):
    return funker.function(name, deadline=WAIT_TIMEOUT_S)(**arguments)


def by_command(platform: Platform, name: str, arguments: dict[str, Any]):
    done = platform.funker("call", name, *(f"{key}={value}" for key, value in arguments.items()))
    if done.code:
        raise funker.FunctionError(done.stderr)
    return done.stdout


@functools.cache
def token_of(platform: Platform) -> str:
    """Only a caller with a token gets the text of an error."""
    return create_key(platform.backend, "combinations", call=["*"], serve=[]).token


def by_http(platform: Platform, name: str, arguments: dict[str, Any]):
    status, text = platform.request(
        f"/function/{name}", json.dumps(arguments), "application/json", token=token_of(platform)
    )
    if status != 200:
        raise funker.FunctionError(text)
    return text


def by_job(_: Platform, name: str, arguments: dict[str, Any]):
    return funker.submit(name, **arguments).result(WAIT_TIMEOUT_S)


def by_event(_: Platform, name: str, arguments: dict[str, Any]):
    """Publish an event. Each function subscribes to events with its own name as their type."""
    published = funker.call("funker.jobs", do="publish", events=[an_event(name, arguments)])
    return funker.Job(published[0]["jobs"][name]).result(WAIT_TIMEOUT_S)


def an_event(kind: str, data) -> dict[str, Any]:
    return {
        "specversion": "1.0",
        "id": f"{threading.get_native_id()}-{next(NUMBERS)}",
        "source": "test",
        "type": kind,
        "data": data,
    }


NUMBERS = iter(range(10**9))
WAYS = (by_python, by_command, by_http, by_job, by_event)


#: All ways with one function, and each function in one way.
CASES = dict.fromkeys(
    [*(("python-process", way) for way in WAYS), *zip(ROWS, WAYS * 2, strict=False)]
)


@pytest.mark.parametrize(("row", "way"), [*CASES])
def test_each_language_and_isolation_works_with_each_way_of_calling(
    platform: Platform, row: str, way: Callable[..., Any]
) -> None:
    language = row.partition("-")[0]
    results = {
        act: str(way(platform, row, {"act": act, "value": 7})).replace("\n", "").replace(" ", "")
        for act, languages in ACTS.items()
        if language in languages
    }
    expected = {"answer": "7", "thread": "7", "call": "14", "gather": "[14,14,14]", "submit": "14"}
    assert results == {act: expected[act] for act in results}
    with pytest.raises(funker.CallError, match=r"KeyError|Error: x|status 3"):
        way(platform, row, {"act": "fail", "value": 7})
