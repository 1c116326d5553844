"""Links to headings lead to existing headings. `tests/unit/test_docs.py` checks links to files."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.docs.pages import DOCUMENTS


def anchors(document: Path) -> set[str]:
    """Return the anchors that GitHub makes of the headings.

    A repeated heading has no anchor here, because GitHub and the site number it differently.
    """
    text = re.sub(r"^ *```.*?^ *```$", "", document.read_text("utf-8"), flags=re.M | re.S)
    words = [re.sub(r"\]\(.+?\)", "", heading) for heading in re.findall(r"^#+ (.+)$", text, re.M)]
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in words}


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)
def test_links_lead_to_existing_headings(document: Path) -> None:
    links = re.findall(r"\]\((?!https?:)([^)#\s]*)#([^)\s]+)\)", document.read_text("utf-8"))
    targets = [(document.parent / to if to else document, anchor) for to, anchor in links]
    existing = [(to, anchor) for to, anchor in targets if to.exists()]
    broken = [f"{to.name}#{anchor}" for to, anchor in existing if anchor not in anchors(to)]
    assert broken == []


@pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)
def test_a_link_that_names_a_file_leads_to_that_file(document: Path) -> None:
    link = r"\[`([\w./-]+\.(?:md|mjs|py|toml|yaml))`\]\(([^)#\s]+)\)"
    links = re.findall(link, document.read_text("utf-8"))
    assert [label for label, to in links if Path(label).name != Path(to).name] == []
