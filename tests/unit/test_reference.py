"""docs/reference/ matches the output of scripts/reference."""

from __future__ import annotations

import pytest
from reference_pages import variables
from reference_pages.pages import PAGES, is_current
from reference_pages.rows import Row, rows


@pytest.mark.parametrize("name", PAGES)
def test_each_reference_page_is_up_to_date(name: str) -> None:
    if not is_current(name):
        pytest.fail(f"docs/reference/{name} isn't what the code gives now: run scripts/reference")


def test_a_table_in_a_docstring_is_parsed_into_rows() -> None:
    text = """Settings.

    FUNKER_LISTEN   where it listens,
                    as an endpoint (tcp://*:5570)
    FUNKER_LOG      json or plain

    Said after the table.
    """
    assert rows(text, "FUNKER_") == [
        Row(("FUNKER_LISTEN",), "where it listens, as an endpoint", "tcp://*:5570"),
        Row(("FUNKER_LOG",), "json or plain"),
    ]


@pytest.mark.parametrize(
    ("stated", "known", "shown"),
    [
        ("16384", "16384", "`16384`"),
        ("2m", "120.0", "`2m`"),
        ("", "8080", "`8080`"),
        ("one for each CPU", "", "one for each CPU"),
    ],
)
def test_a_documented_default_is_shown_if_it_matches_the_code(
    stated: str, known: str, shown: str
) -> None:
    row = Row(("FUNKER_X",), "a setting", stated)
    assert list(variables.lines(row, {"FUNKER_X": known}, "m")) == [
        ("FUNKER_X", "A setting.", shown)
    ]


@pytest.mark.parametrize("known", ["8192", ""])
def test_a_default_that_the_code_lacks_is_an_error(known: str) -> None:
    row = Row(("FUNKER_X",), "a setting", "16384")
    with pytest.raises(ValueError, match="FUNKER_X is 16384 in the docstring"):
        list(variables.lines(row, {"FUNKER_X": known}, "m"))
