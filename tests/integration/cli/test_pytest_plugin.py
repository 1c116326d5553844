"""One `pytest` at a project's root runs the tests of functions whose modules have equal names."""

import subprocess
import sys

import pytest

TEST = """\
from unittest import mock

from handler import handle
from helpers import EXPECTED


def test_own_modules(handler_of_conftest):
    import handler

    assert handle() == EXPECTED == {name!r}
    assert handler.handle is handle is handler_of_conftest
    with mock.patch("lib.names.NAME", "patched"):
        assert handle() == "patched"
"""
CONFTEST = """\
import pytest

from handler import handle


@pytest.fixture
def handler_of_conftest():
    return handle
"""
HANDLER = "def handle():\n    from lib import names\n    return names.NAME\n"
#: By function: the directory of its code, and that of its tests.
LAYOUTS = {"a": ("", ""), "b": ("", ""), "c": ("", "tests/"), "d": ("src/", "tests/")}


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def run_pytest(cwd, *words):
    command = [sys.executable, "-P", "-m", "pytest", "-q", "-p", "no:xdist", *words]
    return subprocess.run(command, cwd=cwd, capture_output=True, text=True, check=False).stdout


@pytest.fixture
def functions(tmp_path):
    for name, (code, tests) in LAYOUTS.items():
        files = {
            f"{code}handler.py": HANDLER,
            f"{code}lib/names.py": f"NAME = {name!r}\n",
            f"{tests}helpers.py": f"EXPECTED = {name!r}\n",
            f"{tests}conftest.py": CONFTEST,
            f"{tests}test_handler.py": TEST.format(name=name),
        }
        write(tmp_path / name, files)
    return tmp_path


@pytest.mark.parametrize("words", [(), ("d", "b", "c", "a")])
def test_each_function_of_a_project_gets_its_own_modules(functions, words):
    entries = "".join(f"  {name}: {{source: {name}, env_file: missing}}\n" for name in LAYOUTS)
    write(functions, {"funker.yaml": f"functions:\n{entries}"})
    output = run_pytest(functions, *words)
    assert "4 passed" in output, output


def test_functions_with_files_of_their_own_need_no_project(functions):
    write(functions, {f"{name}/funker.yaml": "timeout: 5s\n" for name in LAYOUTS})
    output = run_pytest(functions)
    assert "4 passed" in output, output


def test_other_repositories_are_left_alone(tmp_path):
    test = "import sys\ndef test_path(): assert not any(p.endswith('/a') for p in sys.path)\n"
    write(tmp_path, {"a/handler.py": "", "a/tests/test_a.py": test})
    assert "1 passed" in run_pytest(tmp_path)
