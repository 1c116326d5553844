"""Follows every page of the manual from top to bottom, in an empty directory on this machine."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from funker.admin import jobs_admin_api
from tests.docs.pages import (
    NEEDS,
    PAGES,
    ROOT,
    TUTORIAL,
    Type,
    Write,
    name_of,
    sections,
)
from tests.docs.reader import Reader, replace_ports
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S

SOURCE_DIRS = (ROOT / "funker", ROOT / "runtime" / "python")
README = ROOT / "README.md"
FIRST_PAGES = (README, TUTORIAL)
STREAMS = ROOT / "docs" / "guides" / "calling.md"
TROUBLESHOOTING = ROOT / "docs" / "guides" / "troubleshooting.md"


@pytest.fixture(scope="module")
def machine() -> Iterator[Machine]:
    """One controller for all pages, except for pages that start a controller themselves."""
    with TemporaryMachine() as machine:
        machine.environ["FUNKER_HTTP"] = f"127.0.0.1:{free_port()}"
        # Pages delete files below `~`.
        machine.environ["HOME"] = str(machine.sources)
        del machine.environ["XDG_CACHE_HOME"]
        yield machine


@pytest.fixture
def page_dir(machine: Machine) -> Iterator[Path]:
    """An empty directory for a page's reader. Jobs, functions and keys end with the page."""
    page_dir = machine.sources / "page"
    page_dir.mkdir()
    yield page_dir
    names = [function.name for function in machine.backend.functions()]
    if names and machine.controller():
        # A later page's function of the same name would run waiting jobs, and report failed ones.
        removals = [jobs_admin_api.remove([], function=name) for name in names]
        with machine.backend.controller() as controller:
            for request in (jobs_admin_api.cancel_waiting(names), *removals):
                request.result(controller.run(request.call(deadline=WAIT_TIMEOUT_S)))
    for name in names:
        machine.backend.remove(name)
    keys = machine.backend.keys()
    for name in {key.name for key in keys} - {"funker-gateway"}:
        machine.backend.remove_key(name)
    shutil.rmtree(page_dir)


@pytest.mark.parametrize(
    "page",
    [pytest.param(page, marks=pytest.mark.smoke if page == README else ()) for page in PAGES],
    ids=name_of,
)
def test_the_examples_of_a_manual_page_run_and_print_what_it_shows(
    page: Path, machine: Machine, page_dir: Path
) -> None:
    if "$ curl" in page.read_text("utf-8") and not shutil.which("curl"):
        pytest.skip("needs curl")
    page_sections = sections(page.read_text("utf-8"))
    steps = [
        step
        for section in page_sections
        for step in section.steps
        if not section.swarm or isinstance(step, Write)
    ]
    if any("started the local controller" in getattr(step, "output", "") for step in steps):
        machine.down()
    if page not in FIRST_PAGES:  # the other pages assume a running controller
        steps.insert(0, Type(0, "funker up --backend local"))
    numbers = {8080: int(machine.environ["FUNKER_HTTP"].rpartition(":")[2])}
    numbers[8090] = numbers[8080]  # `funker dev` listens at FUNKER_HTTP, too
    numbers |= {port: free_port() for port in (5570, 8000, 8443)}

    def substitute(text: str) -> str:
        return replace_ports(text, numbers).replace("~/.local/state/funker", str(machine.root))

    with Reader(page_dir, machine.environ, substitute) as reader:
        reader.follow(name_of(page), steps)


def test_the_streams_guide_s_example_shows_events_in_a_browser(
    machine: Machine, page_dir: Path, page: Page
) -> None:
    machine.funker.ok("up", "--backend", "local")
    steps = [step for section in sections(STREAMS.read_text("utf-8")) for step in section.steps]
    files = {step.path: step.text for step in steps if isinstance(step, Write)}
    for name in ("countdown", "page"):
        (page_dir / name).mkdir()
        (page_dir / name / "handler.py").write_text(files[f"{name}/handler.py"])
        machine.funker.ok("deploy", "--public", page_dir / name)
    page.goto(f"http://page.localhost:{machine.environ['FUNKER_HTTP'].rpartition(':')[2]}/")
    expect(page.locator("ol > li")).to_have_text(["3", "2", "1"])
    page.wait_for_function("() => events.readyState === EventSource.CLOSED")


def test_each_message_in_the_troubleshooting_guide_exists_in_the_source() -> None:
    files = [file for part in SOURCE_DIRS for file in part.rglob("*.py")]
    # Join messages that the source splits into several strings.
    program = re.sub(r'"\n\s*f?"', "", "\n".join(file.read_text("utf-8") for file in files))
    tables = re.findall(r"^\| message \|.*?\n\n", TROUBLESHOOTING.read_text("utf-8"), re.M | re.S)
    messages = re.findall(r"^\| `(?:\w+: )?([^`]+)` \|", "".join(tables), re.M)
    assert len(messages) > 20
    fragments = {part.strip(' "') for message in messages for part in message.split("…")}
    assert sorted(part for part in fragments if part not in program) == []


def test_each_reason_for_skipping_a_code_block_is_used_in_the_manual() -> None:
    text = "".join(page.read_text("utf-8") for page in PAGES)
    assert [need for need in NEEDS if f"<!-- needs={need} -->" not in text] == []
