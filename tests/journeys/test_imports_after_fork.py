"""With `isolation: process`, no kind of call makes its fresh process import a module."""

from __future__ import annotations

import contextlib
import datetime
import decimal
import io
import json
import uuid
import zoneinfo

import pytest

import funker
from tests.waiting import WAIT_TIMEOUT_S, until

#: Notes the modules that each process has imported between its fork and its exit.
HANDLER = """
import atexit, os, sys

def at_fork():
    global before
    before = {*sys.modules, __name__}

def at_exit():
    with open(os.environ["NOTES"], "a") as notes:
        print(sorted(sys.modules.keys() - before), file=notes)

if os.environ.get("FUNKER_PRELOAD"):
    os.register_at_fork(after_in_child=at_fork)
else:  # the loader has added only this module since the fork
    at_fork()
atexit.register(at_exit)

import funker

async def in_loop():
    return await funker.aio.call("other", value=1)

async def chunks():
    yield "a"

def workflow():
    funker.step("values", lambda: {1: b"x", 2: {"a"}})
    funker.progress(1)
    return funker.call("other", value=1)

ACTS = {
    "echo": lambda value: value,
    "length": lambda value: len(value.read() if hasattr(value, "read") else value),
    "response": lambda _: funker.Response("made", status=201),
    "generator": lambda _: iter(["a", "b"]),
    "async generator": lambda _: chunks(),
    "coroutine": lambda _: in_loop(),
    "error": lambda value: value.undefined,
    "unsendable": lambda _: object(),
    "caller error": lambda _: (_ for _ in ()).throw(funker.CallerError("no", status=404)),
    "call": lambda _: funker.call("other", value=(1, b"x")),
    "failed call": lambda _: funker.call("other", unknown=1),
    "map": lambda _: [*funker.function("other").map([1, 2, 3], concurrency=2)],
    "stream": lambda _: [*funker.stream("other", value="a")],
    "submit": lambda _: funker.submit("other", value=1).result(60),
    "publish": lambda _: funker.publish("nothing.happened", {}),
    "workflow": lambda _: workflow(),
}

def handle(value=None, act: str = "echo", count: int = 0, request: funker.Request = None):
    return ACTS[act](value)
"""
VALUES = [
    b"bytes",
    {1: {2}},
    decimal.Decimal(1),
    uuid.UUID(int=1),
    datetime.datetime(2027, 1, 1, tzinfo=zoneinfo.ZoneInfo("UTC")),
]
MULTIPART = (
    '--b\r\nContent-Disposition: form-data; name="value"; filename="a.txt"\r\n\r\ntext\r\n'
    '--b\r\nContent-Disposition: form-data; name="act"\r\n\r\nlength\r\n--b--\r\n'
)
ACTS = (
    "response", "generator", "async generator", "coroutine", "error", "unsendable", "caller error",
    "call", "failed call", "map", "stream", "submit", "publish",
)  # fmt: skip
FAILING = ("error", "unsendable", "caller error", "failed call")


def calls(platform, name):
    path = f"/function/{name}"
    return {
        "JSON": lambda: platform.request(path, json.dumps({"value": 1}), "application/json"),
        "query": lambda: platform.request(f"{path}?value=%C3%A9&count=2"),
        "invalid argument": lambda: platform.request(f"{path}?count=x"),
        "form": lambda: platform.request(path, "value=a+b"),
        "multipart": lambda: platform.request(path, MULTIPART, "multipart/form-data; boundary=b"),
        "streamed response": lambda: platform.request(f"{path}?act=generator"),
        "standard types": lambda: funker.call(name, value=VALUES),
        "upload": lambda: funker.function(name)(io.BytesIO(bytes(4 << 20))),
        "steps": lambda: funker.submit(name, act="workflow").result(WAIT_TIMEOUT_S),
        **{act: lambda act=act: funker.call(name, act=act) for act in ACTS},
    }


@pytest.mark.parametrize("preload", ["--preload", "--no-preload"])
def test_no_kind_of_call_imports_a_module(local_platform, tmp_path, preload):
    name, notes = preload.strip("-"), tmp_path / "notes"
    other = local_platform.write("def handle(value): return value", "other")
    local_platform.funker.ok("deploy", other, "--isolation", "none")
    options = ("--public", "--replicas=1", f"--writable={tmp_path}", f"--env=NOTES={notes}")
    source = local_platform.write(HANDLER, name)
    local_platform.funker.ok("deploy", source, "--isolation=process", preload, *options)
    imported = {}
    for kind, call in calls(local_platform, name).items():
        notes.write_text("")
        with pytest.raises(funker.FunctionError) if kind in FAILING else contextlib.nullcontext():
            call()
        imported[kind] = until(notes.read_text, f"the exit after: {kind}").strip()
    assert {kind: modules for kind, modules in imported.items() if modules != "[]"} == {}
