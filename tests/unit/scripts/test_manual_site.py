"""The pages and the menu of the manual's site."""

import tomllib

import pytest
from manual_site import navigation, pages

SOURCE = "https://git.example.com/owner/name"
EXISTING = {
    "docs/limits.md",
    "docs/architecture.md",
    "docs/rivals.json",
    "examples",
    "CHANGELOG.md",
}


@pytest.mark.parametrize(
    ("address", "on_site"),
    [
        ("../limits.md#timeouts", "../limits.md#timeouts"),
        ("#retries", "#retries"),
        ("../deploy.svg", "../deploy.svg"),
        ("../reference/funker.yaml", "../reference/funker-yaml.md"),
        ("../../CHANGELOG.md#050", f"{SOURCE}/blob/v1/CHANGELOG.md#050"),
        ("../../examples/", f"{SOURCE}/blob/v1/examples"),
        ("../rivals.json", f"{SOURCE}/blob/v1/docs/rivals.json"),
        ("../architecture.md", f"{SOURCE}/blob/v1/docs/architecture.md"),
        ("../../missing.md", "../../missing.md"),
        ("https://example.com/a.md", "https://example.com/a.md"),
    ],
)
def test_a_link_leads_to_the_site_if_that_has_the_file_and_else_to_the_repository(address, on_site):
    text = pages.for_site("docs/guides/jobs.md", f"[a]({address})", EXISTING, SOURCE, "v1")
    assert text == f"[a]({on_site})"


def test_code_in_a_list_stays_as_it_is():
    text = "1. Call it:\n\n    ```python\n    handlers[0](../examples)\n    ```\n"
    assert pages.for_site("docs/faq.md", text, EXISTING, SOURCE, "v1") == text


def test_a_pipe_in_a_table_stays_escaped_only_outside_of_code():
    text = pages.for_site("docs/faq.md", r"| `a \| b` | c \| `d` |", EXISTING, SOURCE, "v1")
    assert text == r"| `a | b` | c \| `d` |"


def test_each_row_of_the_index_that_links_to_pages_is_a_section_of_the_menu():
    index = """[In the text](faq.md)

| subject | pages |
|---|---|
| Start | [Tutorial](tutorial.md), [a heading](tutorial.md#install), [Examples](../examples/) |
| Reference | [`funker.yaml`](reference/funker.yaml) |
| Elsewhere | [Changelog](../CHANGELOG.md) |
"""
    assert tomllib.loads(f"nav = {navigation.as_toml(navigation.sections(index), SOURCE)}") == {
        "nav": [
            {"Overview": "README.md"},
            {"Start": [{"Tutorial": "tutorial.md"}]},
            {"Reference": [{"funker.yaml": "reference/funker-yaml.md"}]},
            {"Source code": SOURCE},
        ]
    }
