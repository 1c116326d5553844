"""`funker up` can set each variable that the controller's processes read. All are documented."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path

import pytest
from reference_pages import sources
from reference_pages.rows import rows

import funker
from funker import packaged
from funker.backends.controller_settings import CONTROLLER_SETTINGS
from tests.unit.backends.controllers import CONTROLLERS, controller_of

PREFIXES = ("FUNKER_", "OTEL_")
#: The controller's processes, and their names in `sources.VARIABLES`.
PROCESSES = {
    "router": "Router",
    "gateway": "Gateway",
    "jobs": "Jobs",
    "reconciler": "Reconciler",
}
FOR_ALL = "All processes of the controller"
#: Addresses and files of the processes, which the backends choose.
SET_BY_BACKEND = {
    *("FUNKER_LISTEN", "FUNKER_CONTROL", "FUNKER_ROUTER", "FUNKER_ROUTER_KEY_FILE"),
    *("FUNKER_HANDOUTS", "FUNKER_ANCHORS", "FUNKER_ROUTERS", "FUNKER_HTTP"),
    *("FUNKER_CADDY_KEY_FILE", "FUNKER_CADDY_QUESTIONS", "FUNKER_KEY_FILE", "FUNKER_BACKEND"),
    *("FUNKER_NEEDED", "FUNKER_PROXY_HTTP", "FUNKER_GATEWAYS_HOST", "FUNKER_ANCHOR_KEY_FILE"),
    "FUNKER_STORE_MARKER",
}
#: For tests of single processes.
FOR_TESTS = {"FUNKER_INSECURE", "FUNKER_TEST_CPU_WINDOWS"}
#: Values for variables that take only some.
VALUES = {
    "FUNKER_TRUSTED_PROXIES": "10.0.0.7",
    "FUNKER_REMOTE_DEPLOY": "1",
    "FUNKER_ACCESS_LOG": "1",
    "FUNKER_PROMETHEUS": "http://prometheus:9090",
    "FUNKER_TRAEFIK": "edge_traefik",
}


def documented(heading: str) -> set[str]:
    """Return the variables in the docstrings of an entry of `sources.VARIABLES`."""
    docstrings = [import_module(name).__doc__ for name in sources.VARIABLES[heading]]
    return {name for text in docstrings for row in rows(text, PREFIXES) for name in row.names}


def settings_of(process: str) -> Iterator[str]:
    for name in sorted(documented(PROCESSES[process]) | documented(FOR_ALL)):
        if name not in SET_BY_BACKEND | FOR_TESTS:
            yield name


@pytest.mark.parametrize("backend", CONTROLLERS)
@pytest.mark.parametrize("process", PROCESSES)
def test_each_documented_variable_reaches_the_process_that_reads_it(
    process: str, backend: str
) -> None:
    names = [n for n in settings_of(process) if CONTROLLER_SETTINGS[n].only in (None, backend)]
    values = {name: VALUES.get(name, "7") for name in names}
    with controller_of(backend) as controller:
        details = controller.run(" ".join([*map("=".join, values.items()), "up"]))
    assert {name: details.get(f"{process} {name}") for name in names} == values


@pytest.mark.parametrize("process", PROCESSES)
def test_each_variable_in_a_process_s_code_is_documented(process: str) -> None:
    read = set()
    for path in (Path(funker.__path__[0]) / process).rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            if isinstance(node, ast.Constant) and isinstance(node.value, str):
                read |= set(re.findall(r"\AFUNKER_[A-Z_]+\Z", node.value))
    known = {*settings_of(process), *SET_BY_BACKEND, *FOR_TESTS}
    assert read - known == set()


def test_each_variable_of_the_stack_s_files_is_a_setting() -> None:
    files = ("compose.yaml", "compose.https.yaml", "compose.http.yaml", "compose.publish.yaml")
    names = {name for file in files for name in re.findall(r"\$\{(\w+)", packaged.text(file))}
    # `up` finds the network by itself, and knows where the jobs are.
    assert names - CONTROLLER_SETTINGS.keys() == {"FUNKER_NETWORK_EXISTS", "FUNKER_JOBS_NODES"}
