"""A source's `.python-version`, `.nvmrc` and similar files select a version, or get a warning."""

from __future__ import annotations

import json

import pytest

from funker.images.languages.requested_versions import version_warnings, versions_in_image
from funker.images.source.reader import read_source
from funker.project.detection.apps import detect_app
from tests.unit.images.languages.test_languages import write

DEFAULT_IMAGE = ["PYTHON_VERSION=3.12.4"]
PYTHON_APP = {"Procfile": "web: python3 app.py\nmail: python3 mail.py"}


def node_app(engine=None, **files):
    manifest = {"scripts": {"start": "node app.js"}, "engines": {"node": engine}}
    return {"package.json": json.dumps(manifest), **files}


@pytest.mark.parametrize(
    ("files", "base", "warning"),
    [
        (PYTHON_APP, None, ""),
        ({**PYTHON_APP, ".python-version": "3.12.1\n"}, "python:3.12-slim", ""),
        ({**PYTHON_APP, ".python-version": "system\n"}, None, ""),
        ({**PYTHON_APP, ".nvmrc": "20"}, None, ""),
        (
            {**PYTHON_APP, "runtime.txt": "python-3.11.4\r\n"},
            "python:3.11-slim",
            "runtime.txt asks for Python 3.11, but it runs on Python 3.12. For that version",
        ),
        ({**PYTHON_APP, ".python-version": "# old\n3.9"}, None, "doesn't support that version"),
        *((node_app(text), None, "") for text in (">=18", "*", "22 || 26", "20 - 26", "<26.2")),
        (node_app(**{".nvmrc": "lts/*", ".python-version": "3.11"}), None, ""),
        (node_app("24", **{".nvmrc": "v20.11.0"}), "node:20-slim", ".nvmrc asks for Node.js 20,"),
        (node_app("22.x"), "node:22-slim", "but it runs on Node.js 26"),
        (node_app(">= 18.17 <24"), "node:22-slim", "--base node:22-slim"),
        (node_app("^20 || ^22"), "node:22-slim", "package.json asks"),
        (node_app("~14.1"), None, "doesn't support that version"),
    ],
)
def test_a_detected_app_gets_its_version_and_other_sources_a_warning(
    tmp_path, files, base, warning
):
    app = detect_app(files)
    assert {each.get("base") for each in (app.settings, *app.workers.values())} == {base}
    source = read_source(write(tmp_path / "app", files), command=app.settings["command"])
    in_use = versions_in_image(DEFAULT_IMAGE)
    warnings = "".join(version_warnings(source.requested_versions, in_use, base="default"))
    assert (warning in warnings, bool(warnings)) == (True, bool(warning))


def test_an_unknown_version_is_not_taken_for_the_right_one(tmp_path):
    source = read_source(write(tmp_path / "app", {"handler.py": "", ".python-version": "3.12"}))
    (warning,) = version_warnings(source.requested_versions, versions_in_image([]), base="mine")
    assert "the base image mine doesn't say" in warning
