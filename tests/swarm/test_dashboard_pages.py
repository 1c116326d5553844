"""The dashboard's pages in a browser, with what only a swarm has: nodes, usage and adoption."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from urllib.parse import urlsplit

import pytest
from docker import DockerClient
from playwright.sync_api import Locator, Page, expect

from funker.images.languages.language_versions import DEFAULT_BASE
from tests.command_line import Funker
from tests.swarm.conftest import Names
from tests.swarm.test_smoke import PROXY, SERVER

#: The reconciler measures a new container only after some rounds.
USAGE_TIMEOUT_MS = 120_000
#: Keeps 60 MB in memory.
MODEL = "WEIGHTS = b'1' * 60_000_000\ndef handle(): return len(WEIGHTS)"


@pytest.fixture(scope="module")
def token(funker: Funker, control_plane: str, module_names: Names) -> Iterator[str]:
    """A token with all rights, for a dashboard at the gateway's own address."""
    funker.ok("up", "--dashboard-host", urlsplit(control_plane).hostname)
    name = module_names("ann")
    key = funker.ok("keys", "create", name, "--call=*,funker.jobs,funker.fleet", "--json").json
    yield key["token"]
    funker.ok("keys", "rm", name)


@pytest.fixture
def dashboard(page: Page, control_plane: str, token: str) -> Page:
    """The list of functions."""
    page.goto(control_plane)
    page.get_by_label("Or enter a token").fill(token)
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("banner").wait_for()
    return page


@pytest.fixture(scope="module")
def model(
    funker: Funker,
    control_plane: str,
    module_names: Names,
    tmp_path_factory: pytest.TempPathFactory,
) -> str:
    """The name of a function with two replicas."""
    source = tmp_path_factory.mktemp("model")
    (source / "handler.py").write_text(MODEL)
    name = module_names("model")
    funker.ok("deploy", source, name, "--isolation=none", "--replicas=2")
    return name


def row_of(page: Page, name: str) -> Locator:
    return page.get_by_role("row").filter(has=page.get_by_title(name, exact=True))


def test_a_node_lists_its_replicas_and_the_controller(
    dashboard: Page, engine: DockerClient, model: str
) -> None:
    hostname = engine.info()["Name"]
    dashboard.get_by_role("link", name="Nodes").click()
    expect(dashboard.get_by_role("heading", level=1)).to_have_text("The only node is ready")
    node = dashboard.locator(".nodes li")
    expect(node.get_by_role("heading")).to_contain_text(hostname)
    expect(node).to_contain_text(re.compile(r"Controller: .*router"))
    node.get_by_role("link", name=f"{model} \u00d7 2").click()
    replicas = dashboard.locator(".replica-list tbody tr")
    expect(replicas).to_contain_text([hostname, hostname])


def test_the_list_and_a_function_s_page_show_cores_and_memory(dashboard: Page, model: str) -> None:
    row = row_of(dashboard, model)
    of_both_replicas = re.compile(r"[12]\d\d MB")
    expect(row.locator(".memory")).to_have_text(of_both_replicas, timeout=USAGE_TIMEOUT_MS)
    expect(row.locator(".cores")).to_have_text(re.compile(r"0\.\d\d"), timeout=USAGE_TIMEOUT_MS)
    row.get_by_role("link", name=model).click()
    settings = dashboard.locator("dl.settings > div")
    expect(settings.filter(has_text="Memory in use")).to_contain_text(of_both_replicas)
    expect(settings.filter(has_text="Cores in use")).to_contain_text(re.compile(r"0\.\d\d"))


def test_an_adopted_service_has_its_requests_but_nothing_that_changes_it(
    dashboard: Page, engine: DockerClient, names: Names
) -> None:
    # By its ID, or the engine would try to pull it.
    base = engine.images.get(os.environ.get("FUNKER_BASE") or DEFAULT_BASE).id
    wiki = names("wiki")
    labels = {
        "funker.enable": "true",
        "funker.scale.max": "3",
        "funker.http.host": "wiki.example.com",
        "funker.http.rate-limit": "100/m",
        "funker.port": "3000",
    }
    command = ["python3", "-c", SERVER]
    engine.services.create(base, command, name=wiki, labels=labels, networks=["funker"], init=True)
    row_of(dashboard, wiki).get_by_role("link", name=wiki).click()
    expect(dashboard.get_by_text("An adopted web service")).to_be_visible()
    settings = dashboard.locator("dl.settings")
    for text in ("1, autoscaling from 1 to 3", "wiki.example.com", "100/m for each client"):
        expect(settings).to_contain_text(text)
    expect(dashboard.locator(".replica-list tbody tr")).to_contain_text(["running"])
    expect(
        dashboard.get_by_role("button", name=re.compile("Restart|Roll back|^Call$"))
    ).to_have_count(0)

    engine.containers.run(base, ["python3", "-c", PROXY], network="funker", remove=True)
    dashboard.get_by_role("link", name="200 GET /").click()
    expect(dashboard.get_by_role("heading", level=1)).to_contain_text(f"{wiki} succeeded")
