"""Functions in JavaScript and TypeScript on the local backend."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

import pytest

from funker.backends.errors import DeployFailed
from funker.backends.local.backend import Local
from funker.backends.local.builder.dependencies import RequirementsFailed
from funker.images.source.reader import read_source
from funker.protocol.errors import FunctionError
from tests.waiting import until

BUNDLED = Path(sys.executable).with_name("node")  # scripts/test installs Node.js
NODE = str(BUNDLED) if BUNDLED.exists() else shutil.which("node")

pytestmark = pytest.mark.skipif(NODE is None, reason="there is no node: scripts/test installs it")


@pytest.fixture
def with_node(machine):
    """The machine with a Node.js on its PATH."""
    path = os.pathsep.join([str(Path(str(NODE)).parent), machine.environ["PATH"]])
    machine.environ["PATH"] = path
    machine.backend = Local(machine.environ)
    machine.up()
    return machine


def _write(machine, name: str, **files: str) -> Path:
    directory: Path = machine.sources / name
    directory.mkdir()
    for file, text in files.items():
        (directory / file.replace("_", ".")).write_text(text)
    return directory


@pytest.mark.smoke
def test_a_handler_in_javascript_serves_and_its_log_lines_have_the_call_id(with_node) -> None:
    source = _write(
        with_node,
        "add",
        handler_mjs="""
            export async function handle({x, y}) {
              console.log('adding', x)
              if (y === undefined) throw new RangeError('y is missing')
              return x + y
            }
        """,
    )
    with_node.deploy_source(source)
    assert with_node.call(x=1, y=2) == 3
    with pytest.raises(FunctionError, match="RangeError: y is missing"):
        raise with_node.call_in_background(x=4)()
    until(lambda: len(list(with_node.backend.logs("add"))) >= 2, "both lines")
    lines = list(with_node.backend.logs("add"))
    assert {"adding 1", "adding 4"} <= {line.text for line in lines}
    assert all(len(line.call) == 32 for line in lines if line.text.startswith("adding"))


TYPESCRIPT = """
import type {Money} from './money.ts'
import {total} from './money.ts'

interface Order {price: number; count?: number}

export default function handle({price, count = 1}: Order): Money {
  return total(price, count)
}
"""


def test_typescript_runs_as_it_is(with_node) -> None:
    money = (
        "export type Money = number\nexport const total = (a: Money, b: number): Money => a * b\n"
    )
    source = _write(with_node, "total", handler_ts=TYPESCRIPT, money_ts=money)
    with_node.deploy_source(source, "total")
    assert with_node.call("total", price=2, count=3) == 6


@pytest.mark.parametrize("name", ["./money", "@lib/money"])
def test_an_import_that_only_a_compiler_understands_is_explained(with_node, name: str) -> None:
    source = _write(with_node, "total", handler_ts=TYPESCRIPT.replace("./money.ts", name))
    with pytest.raises(DeployFailed, match="names the whole file") as caught:
        with_node.deploy_source(source, "total")
    assert '"imports"' in str(caught.value)


@pytest.mark.parametrize("code", ["module.exports = () => 1", "exports.handle = () => 1"])
def test_commonjs_exports_a_function_or_an_object(with_node, code: str) -> None:
    with_node.deploy_source(_write(with_node, "one", handler_cjs=code), "one")
    assert with_node.call("one") == 1


def test_without_node_on_path_a_deploy_says_where_to_get_it(machine) -> None:
    programs = machine.sources / "programs"
    programs.mkdir()
    (programs / "sh").symlink_to("/bin/sh")
    backend = Local({**machine.environ, "PATH": str(programs)})
    source = _write(machine, "add", handler_js="exports.handle = () => 1\n")
    with pytest.raises(RequirementsFailed, match=r"PATH has no Node\.js 18") as caught:
        backend.prepare(read_source(source, name="add"))
    assert "nodejs.org" in caught.value.hint
