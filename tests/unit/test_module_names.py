"""File names describe the contents of files."""

import ast
import re
from collections import Counter
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
#: Names that several files may share, and the purpose of each of these files.
SHARED = {
    "__init__": "a package",
    "__main__": "what `python -m` runs",
    "backend": "a backend's class",
    "deploy": "from a source to a running function",
    "errors": "typed errors",
    "fleet": "a backend's functions, for the reconciler",
    "jobs": "jobs, as callers have them",
    "keys": "keys for people and programs",
    "logs": "what functions have written",
    "rollout": "a backend's way to a new version",
    "router": "the router; in `controller`, by its earlier name",
    "function_secrets": "secrets that people make for functions",
    "server": "a process: its sockets and its loop",
    "trial": "a backend's way to try a change in a replica without calls",
}

#: A line of a package's docstring with the purpose of one or more modules.
ENTRY = re.compile(r"^(\w+(?:, \w+)*)(?:  +\S.*)?$", re.MULTILINE)


def modules(package):
    files = {file.stem for file in package.glob("*.py") if not file.stem.startswith("__")}
    return files | {file.parent.name for file in package.glob("*/__init__.py")}


def docstring(package):
    source = (package / "__init__.py").read_text(encoding="utf-8")
    return ast.get_docstring(ast.parse(source)) or ""


def entries(package):
    return {name for line in ENTRY.findall(docstring(package)) for name in line.split(", ")}


PACKAGES = [
    file.parent for top in ("funker", "runtime") for file in (ROOT / top).rglob("__init__.py")
]
LISTS = [package for package in PACKAGES if entries(package) & modules(package)]


def test_large_packages_list_their_modules() -> None:
    assert {"images", "reconciler", "router", "core", "swarm", "isolation", "handlers"} <= {
        package.name for package in LISTS
    }


@pytest.mark.parametrize("package", LISTS, ids=lambda package: package.name)
def test_a_list_of_modules_names_all_that_there_are_and_no_others(package) -> None:
    assert entries(package) - modules(package) == set()
    assert modules(package) - set(re.findall(r"\w+", docstring(package))) == set()


def test_a_file_name_is_used_again_only_for_the_same_thing() -> None:
    files = [file for top in ("funker", "runtime") for file in (ROOT / top).rglob("*.py")]
    names = Counter(file.stem for file in files)
    assert {name for name, count in names.items() if count > 1} == SHARED.keys()
