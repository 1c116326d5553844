"""Child processes work in a sandbox that blocks sockets."""

from __future__ import annotations

import subprocess
import sys

import pytest

#: Uses a pool under the default start method of Python 3.14, whichever version runs the test.
PROGRAM = """
import multiprocessing, sys, types
from funker_runtime.sandbox import no_internet

default = multiprocessing.context._default_context
default._default_context = multiprocessing.get_context("forkserver")
no_internet.sys = types.SimpleNamespace(version_info=(3, 14))
no_internet.load(lambda _: None, types.SimpleNamespace(preload=True))
if sys.argv[1]:
    multiprocessing.set_start_method(sys.argv[1])
with multiprocessing.Pool(1) as pool:
    print(pool.map(abs, [-1]), multiprocessing.get_start_method())
"""


@pytest.mark.parametrize(("chosen", "used"), [("", "fork"), ("spawn", "spawn")])
def test_a_process_pool_works_without_sockets(chosen: str, used: str) -> None:
    program = [sys.executable, "-c", PROGRAM, chosen]
    done = subprocess.run(program, capture_output=True, text=True, timeout=60, check=False)
    assert done.stdout == f"[1] {used}\n", done.stderr
