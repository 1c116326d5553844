"""A source's `.python-version`, `.nvmrc` and similar files select a version, or get a warning."""

from __future__ import annotations

import json

import pytest

from funker.images.errors import SourceError
from funker.images.languages.requested_versions import (
    check_versions,
    version_warnings,
    versions_in_image,
)
from funker.images.source.reader import read_source
from tests.unit.images.languages.test_languages import write


def python(**files):
    return {"handler.py": "", **files}


def node(engine=None, **files):
    return {"handler.js": "", "package.json": json.dumps({"engines": {"node": engine}}), **files}


def pipenv(version):
    return {"Pipfile.lock": json.dumps({"_meta": {"requires": {"python_version": version}}})}


@pytest.mark.parametrize(
    ("files", "python_version", "node_version"),
    [
        (python(), "3.15", 26),
        (python(**{".python-version": "# ours\n3.12.1\n3.11"}), "3.12", 26),
        (python(**{".python-version": "3.21"}), "3.21", 26),
        (python(**{".python-version": "system\n", ".nvmrc": "lts/iron"}), "3.15", 26),
        (python(**{"runtime.txt": "python-3.11.4\r\n", ".python-version": "3.11"}), "3.11", 26),
        (python(**pipenv("3.13")), "3.13", 26),
        (python(**pipenv("3")), "3.15", 26),
        *((node(text), "3.15", 26) for text in (">=18", "*", "22 || 26", "20 - 26", "<26.2")),
        (node(**{".nvmrc": "lts/*", ".python-version": "mine"}), "3.15", 26),
        (node(">=18", **{".nvmrc": "v20.11.0"}), "3.15", 20),
        (node("22.x"), "3.15", 22),
        (node(">= 18.17 <26"), "3.15", 24),
        (node("~>20.1"), "3.15", 20),
        (node(">40"), "3.15", 41),
    ],
)
def test_a_source_gets_the_versions_that_it_asks_for(tmp_path, files, python_version, node_version):
    source = read_source(write(tmp_path / "app", files))
    check_versions(source.requested_versions)
    assert source.default_base == f"python:{python_version}-slim"
    assert source.node_image == f"node:{node_version}-slim"


@pytest.mark.parametrize(
    ("files", "message"),
    [
        (node(**{".nvmrc": "lts/hydrogen"}), ".nvmrc: 'lts/hydrogen' isn't the number"),
        (node("newest"), "package.json: 'newest' isn't"),
        (python(**{".python-version": "pypy3.11"}), ".python-version: 'pypy3.11' isn't"),
        (node("22.x", **{".nvmrc": "18"}), ".nvmrc asks for Node.js 18, but package.json for 22.x"),
        (node(**{".nvmrc": "22", ".node-version": "24"}), "but .node-version for 24"),
        (python(**{".python-version": "3.12", "runtime.txt": "python-3.13.1"}), "but runtime.txt"),
        (python(**{".python-version": "3.12"}, **pipenv("3.13")), "but Pipfile.lock for 3.13"),
        (
            python(
                **{
                    ".python-version": "3.12",
                    "pyproject.toml": '[project]\nrequires-python = ">=3.13"',
                }
            ),
            "but pyproject.toml for >=3.13",
        ),
    ],
)
def test_a_file_that_cannot_be_read_or_disagrees_is_refused(tmp_path, files, message):
    source = read_source(write(tmp_path / "app", files))
    with pytest.raises(SourceError) as caught:
        check_versions(source.requested_versions)
    assert message in caught.value.message


@pytest.mark.parametrize(
    ("files", "warning"),
    [
        (python(**{".python-version": "3.15"}), ""),
        (python(**{".python-version": "3.11"}), "but it runs on Python 3.15. For that version"),
        (python(**{".python-version": "3.9"}), "doesn't support that version"),
        (node("22.x"), "--base node:22-slim"),
        (node("~14.1"), "doesn't support that version"),
    ],
)
def test_a_base_image_with_another_version_gets_a_warning(tmp_path, files, warning):
    source = read_source(write(tmp_path / "app", files))
    in_use = versions_in_image(["PYTHON_VERSION=3.15.1", "NODE_VERSION=26.1.0"])
    warnings = "".join(version_warnings(source.requested_versions, in_use, base="mine"))
    assert (warning in warnings, bool(warnings)) == (True, bool(warning))


def test_an_unknown_version_is_not_taken_for_the_right_one(tmp_path):
    source = read_source(write(tmp_path / "app", {"handler.py": "", ".python-version": "3.12"}))
    (warning,) = version_warnings(source.requested_versions, versions_in_image([]), base="mine")
    assert "the base image mine doesn't say" in warning
