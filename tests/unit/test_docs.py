"""The docs match the repository: links, protocol fields and built-in function requests."""

import re
from pathlib import Path

import pytest

from funker.jobs.api import jobs_function
from funker.jobs.dashboard import dashboard_function
from funker.jobs.files.requests import DOWNLOAD_REQUESTS, FILES_REQUESTS
from funker.protocol.messages import KINDS
from funker.reconciler.api import fleet_function
from tests.docs.pages import DOCUMENTS, ROOT

#: Requests that only the dashboard sends.
DASHBOARD_ONLY_REQUESTS = {"me", "invite", "invite_to_app", "tools"}
#: To add words beyond these limits, remove others: see "Documentation" in CONTRIBUTING.md.
MAX_MANUAL_WORDS = 70_000
MAX_README_WORDS = 800


def linked_files(document: Path) -> set[Path]:
    text = document.read_text(encoding="utf-8")
    targets = re.findall(r"\]\((?!https?:|mailto:|#)([^)#\s]+)", text)
    return {(document.parent / to).resolve() for to in targets}


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)
def test_links_lead_to_files_that_are_there(document: Path) -> None:
    assert [file for file in linked_files(document) if not file.exists()] == []


def test_the_index_lists_every_page() -> None:
    index = ROOT / "docs/README.md"
    assert set(index.parent.rglob("*.md")) - linked_files(index) == {index}


def test_the_page_for_contributors_lists_every_page_on_the_internals() -> None:
    assert set(ROOT.glob("internals/*.md")) <= linked_files(ROOT / "CONTRIBUTING.md")


def words(*documents: Path) -> int:
    """Count as `wc -w` does."""
    return sum(len(document.read_text(encoding="utf-8").split()) for document in documents)


def test_the_manual_stays_short() -> None:
    assert words(*ROOT.glob("docs/**/*.md")) <= MAX_MANUAL_WORDS


def test_the_readme_stays_short() -> None:
    assert words(ROOT / "README.md") <= MAX_README_WORDS


def test_the_readme_leads_to_the_tutorial_and_the_index() -> None:
    assert {ROOT / "docs/tutorial.md", ROOT / "docs/README.md"} <= linked_files(ROOT / "README.md")


def test_the_protocol_page_has_each_field_of_each_message() -> None:
    text = (ROOT / "internals/protocol.md").read_text(encoding="utf-8")
    row = r"^\| ([A-Z]+) \| [^|]+ \|(?: `([^`]+)`)? \|([^|]*)\|"
    rows = re.findall(row, text, re.MULTILINE)
    documented = {
        kind: (fields.split(", ") if fields else [], body != " ") for kind, fields, body in rows
    }
    assert documented == {
        name.decode(): ([*kind._validators], kind._carries_body) for name, kind in KINDS.items()
    }


def test_the_page_on_the_controllers_functions_has_each_request() -> None:
    pages = ("docs/reference/controller-functions.md", "internals/builtin-functions.md")
    text = "".join((ROOT / page).read_text(encoding="utf-8") for page in pages)
    rows = re.findall(r"^\| (`[^|]+`) \|", text, re.MULTILINE)
    documented = {word for row in rows for word in re.findall(r"`(\w+)`", row)} - {"do"}
    modules = (fleet_function, dashboard_function, jobs_function)
    served = {do for module in modules for do in module.REQUESTS}
    assert documented == {*served, *FILES_REQUESTS, *DOWNLOAD_REQUESTS} - DASHBOARD_ONLY_REQUESTS
