"""The command and the SDK on a Python that lacks some names, as on macOS and from conda."""

import subprocess
import sys

import pytest

from tests.integration.router.router_process import RouterProcess
from tests.system_names import IN_SOME_BUILDS, ON_LINUX, names
from tests.waiting import WAIT_TIMEOUT_S

ADD = "def handle(x, y): return x + y"


def without(*tables):
    """Return code that deletes the names of these tables."""
    return f"""
import importlib
for name in {sorted(names(*tables))}:
    module, attribute = name.split(".")
    vars(importlib.import_module(module)).pop(attribute, None)
"""


def run_as_on_macos(code, environment):
    command = [sys.executable, "-c", without(ON_LINUX, IN_SOME_BUILDS) + code]
    return subprocess.run(
        command,
        env=environment,
        capture_output=True,
        text=True,
        timeout=WAIT_TIMEOUT_S,
        check=False,
    )


def test_the_commands_and_the_swarm_backend_load_without_the_names_of_linux(environment):
    code = """
import pkgutil
for name in ("cli", "client", "deploy", "backends.swarm", "backup", "images", "project"):
    package = importlib.import_module(f"funker.{name}")
    for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        if not module.name.endswith("__main__"):
            importlib.import_module(module.name)
import funker.aio, funker.testing
"""
    done = run_as_on_macos(code, environment)
    assert done.returncode == 0, done.stderr


def test_the_sdk_calls_a_function_without_the_names_of_linux(environment, start_replica, tmp_path):
    code = """
import asyncio, funker, funker.aio
print(funker.call("add", x=1, y=2), asyncio.run(funker.aio.call("add", x=3, y=4)))
"""
    router = RouterProcess(tmp_path, environment)
    try:
        start_replica(ADD, name="add", **router.variables)
        done = run_as_on_macos(code, environment | router.variables)
    finally:
        router.close()
    assert done.stdout == "3 7\n", done.stderr


@pytest.mark.smoke
@pytest.mark.parametrize("isolation", ["container", "process", "none"])
def test_a_replica_runs_on_a_build_without_the_newer_calls(isolation, start_replica):
    code = (
        without(IN_SOME_BUILDS)
        + "import runpy; runpy.run_module('funker_runtime', None, '__main__')"
    )
    replica = start_replica(
        "def handle(text): return text.upper()",
        command=[sys.executable, "-c", code],
        FUNKER_ISOLATION=isolation,
    )
    large = "x" * 2**20  # passes through an anonymous file
    assert replica(text=large) == large.upper()
