"""`requires-python` chooses the interpreter, and included requirements count as inputs."""

from __future__ import annotations

import itertools
import subprocess

import pytest
from packaging.specifiers import SpecifierSet

from funker.backends.local.builder.interpreters import OWN_PYTHON, find_python
from funker.images.languages import python_ranges
from funker.images.source.reader import read_source


def source_with(directory, files, **options):
    for name, text in {"handler.py": "", **files}.items():
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).write_text(text)
    return read_source(directory, name="shop", **options)


def project(required):
    return {"pyproject.toml": f'[project]\nrequires-python = "{required}"\ndependencies = ["six"]'}


@pytest.mark.parametrize(
    "text",
    [
        ">=3.12",
        ">3.12",
        "<3.13,>=3.11.4",
        "<=3.12",
        "~=3.12",
        "~=3.12.4",
        "==3.13.*",
        "==3.12.4",
        "!=3.12.*, >=3",
        "",
    ],
)
def test_a_range_means_what_it_means_to_pip(text):
    for version in itertools.product((3, 4), range(10, 15), (0, 4, 5)):
        expected = ".".join(map(str, version)) in SpecifierSet(text)
        assert python_ranges.allows(text, version) == expected, version


@pytest.mark.parametrize(
    ("files", "version"),
    [
        (project(">=3.9"), "3.15"),
        (project(">=3.12,<3.14"), "3.13"),
        (project("<3.12"), "3.11"),
        (project("==3.12.4"), "3.12.4"),
        (project(">=3.99"), "3.99"),
        (project("<3.15") | {".python-version": "3.12"}, "3.12"),
        (project("<3.14") | {".python-version": "3.9"}, "3.13"),
        ({"pyproject.toml": '[tool.poetry.dependencies]\npython = "~3.10 || ~3.14"'}, "3.14"),
        ({"handler.py": '# /// script\n# requires-python = "<3.14"\n# ///\n'}, "3.13"),
    ],
)
def test_the_range_chooses_the_base_image(tmp_path, files, version):
    assert source_with(tmp_path, files).default_base == f"python:{version}-slim"


@pytest.mark.parametrize(
    "files", [{"poetry.lock": ""}, {"requirements.txt": 'six==1.17.0 ; python_version >= "3.99"'}]
)
def test_an_install_fails_instead_of_skipping_all_packages(tmp_path, files):
    command = source_with(tmp_path, project(">=3.99") | files).python.command
    done = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=False)
    assert (done.returncode, "requires Python >=3.99" in done.stderr) == (1, True)


def test_an_interpreter_that_does_not_run_is_passed_over(tmp_path):
    source = source_with(tmp_path, project(">=3.99") | {"python3.99": "#!/bin/sh\nexit 127"})
    (tmp_path / "python3.99").chmod(0o755)
    assert find_python(source.requested_versions, {"PATH": str(tmp_path)}) == OWN_PYTHON


def test_included_files_are_inputs_and_get_known_fixes(tmp_path):
    files = {
        "requirements.txt": "-r lists/production.txt",
        "lists/production.txt": "--requirement=base.txt # all\n-c ../pins.txt",
        "lists/base.txt": "gunicorn==20.1.0\n-r production.txt",
        "pins.txt": "six<2",
    }
    step = source_with(tmp_path, files, command="gunicorn app").python
    assert (step.inputs, "setuptools<81" in step.command) == (files.keys(), True)
    assert source_with(tmp_path, {"lists/base.txt": "./local"}).python.inputs is None
