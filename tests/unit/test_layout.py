"""The layout of the source tree. `lint-imports` checks the layers and forbids import cycles."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = [
    file.parent for top in ("funker", "runtime") for file in (ROOT / top).rglob("__init__.py")
]

#: A line of a package's docstring that describes one or more modules.
ENTRY = re.compile(r"^(\w+(?:, \w+)*)(?:  +\S.*)?$", re.MULTILINE)


def modules(package):
    files = {file.stem for file in package.glob("*.py") if not file.stem.startswith("__")}
    return files | {file.parent.name for file in package.glob("*/__init__.py")}


def docstring(package):
    source = (package / "__init__.py").read_text(encoding="utf-8")
    return ast.get_docstring(ast.parse(source)) or ""


def entries(package):
    return {name for line in ENTRY.findall(docstring(package)) for name in line.split(", ")}


INDEXED = [package for package in PACKAGES if entries(package) & modules(package)]


def test_every_package_has_a_docstring():
    assert [package for package in PACKAGES if not docstring(package)] == []


@pytest.mark.parametrize("package", INDEXED, ids=lambda package: package.name)
def test_an_index_of_modules_is_complete_and_current(package):
    assert entries(package) - modules(package) == set()
    assert modules(package) - set(re.findall(r"\w+", docstring(package))) == set()
