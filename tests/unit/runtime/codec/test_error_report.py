"""How a handler's exceptions are reported to callers."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from funker.protocol.errors import FunctionError, FunctionNotFound
from funker_runtime.codec.error_report import describe, missing_package

PYTHON = "ModuleNotFoundError: No module named 'requests.sessions'"


@pytest.mark.parametrize(
    ("text", "files", "file"),
    [
        (PYTHON, ["handler.py"], "requirements.txt"),
        (PYTHON, ["handler.py", "pyproject.toml"], "pyproject.toml"),
        (PYTHON, ["Pipfile", "pyproject.toml"], "Pipfile"),
        (PYTHON, ["requirements.txt", "pyproject.toml"], "requirements.txt"),
        ("Error: Cannot find package 'lodash' imported from /app/handler.mjs", [], "package.json"),
        ("Error: Cannot find module 'lodash'", ["requirements.txt"], "package.json"),
    ],
)
def test_a_missing_package_is_reported_with_the_file_that_should_list_it(
    text: str, files: list[str], file: str, tmp_path: Path
) -> None:
    for name in files:
        (tmp_path / name).touch()
    assert file in missing_package(text, str(tmp_path))


@pytest.mark.parametrize(
    "text",
    [
        "ModuleNotFoundError: No module named 'own.part'",
        "Error: Cannot find module './part.js'",
        "ValueError: no",
    ],
)
def test_errors_about_other_modules_get_no_advice(text: str, tmp_path: Path) -> None:
    (tmp_path / "own.py").touch()
    assert missing_package(text, str(tmp_path)) == ""


@pytest.mark.parametrize(
    ("error", "message"),
    [
        (FunctionError("ValueError: no", function="price"), "FunctionError: price: ValueError: no"),
        (
            FunctionNotFound("no function 'price'", function="price"),
            "FunctionNotFound: no function 'price'",
        ),
        (ValueError("no"), "ValueError: no"),
    ],
)
def test_an_error_of_a_nested_call_names_the_function_that_failed(
    error: Exception, message: str
) -> None:
    assert describe(error)["message"] == message


def test_an_error_is_described_after_the_handler_has_exhausted_its_descriptors() -> None:
    program = """
import resource, traceback
from funker_runtime.codec.error_report import describe
resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
try:
    open("/dev/null")
except OSError as error:
    print(describe(error)["message"])
"""
    output = subprocess.check_output([sys.executable, "-c", program], text=True)
    assert "Too many open files" in output
