"""Reading a handler's parameters from its source."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.images.source.handler_arguments import missing_without_a_body
from funker.images.source.reader import read_source


@pytest.mark.parametrize(
    ("parameters", "missing"),
    [
        ("", []),
        ("x, y=1", ["x"]),
        ("*, x, y", ["x", "y"]),
        ("value, /", ["value"]),
        ("body: bytes", ["body"]),
        ("file: BinaryIO", []),
        ("file: BinaryIO, name", ["name"]),
        ("request", []),
        ("request, *args, **more", []),
    ],
)
def test_a_call_without_a_body_lacks_required_arguments(
    tmp_path: Path, parameters: str, missing: list[str]
) -> None:
    (tmp_path / "handler.py").write_text(f"def handle({parameters}): ...")
    assert missing_without_a_body(read_source(tmp_path, name="f")) == missing


def test_parameters_in_other_languages_are_unknown(tmp_path: Path) -> None:
    (tmp_path / "handler.js").write_text("exports.handle = ({ customer }) => customer")
    assert missing_without_a_body(read_source(tmp_path, name="f")) == []


@pytest.mark.parametrize("decorator", ["funker.from_lambda", "from_lambda(payload='1.0')"])
def test_the_event_and_context_of_a_lambda_handler_are_not_arguments(tmp_path, decorator):
    (tmp_path / "handler.py").write_text(f"@{decorator}\ndef handle(event, context): ...")
    assert missing_without_a_body(read_source(tmp_path, name="orders")) == []
