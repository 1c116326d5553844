"""Reading a handler's parameters from its source."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.images.source.handler_arguments import has_hidden_definition, missing_without_a_body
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


@pytest.mark.parametrize(
    ("files", "is_hidden"),
    [
        ({"handler.py": "handle = lambda: 1"}, True),
        ({"handler.py": "def handle(): ..."}, False),
        ({"Dockerfile": "FROM scratch\nEXPOSE 80", "app.py": "import flask"}, False),
        ({"Dockerfile": "FROM scratch\nEXPOSE 80", "main.py": "import flask"}, False),
    ],
)
def test_only_a_source_with_a_handler_can_hide_its_definition(tmp_path, files, is_hidden):
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert has_hidden_definition(read_source(tmp_path, name="app")) == is_hidden
