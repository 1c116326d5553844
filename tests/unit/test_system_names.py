"""Code uses only those names of Python's system modules that exist wherever it runs."""

import ast
import importlib
import subprocess
import sys
from pathlib import Path

from funker.protocol import http_tokens
from tests.system_names import IN_SOME_BUILDS, ON_LINUX, PORTABLE, names

ROOT = Path(__file__).parents[2]
#: The code that runs only in a controller or a replica.
NEEDS_LINUX = (
    "funker/backends/swarm/copier/program.py",
    "funker/backup/volumes/packing.py",
    "funker/backup/volumes/unpacking.py",
    "funker/backends/local/",
    "funker/gateway/",
    "funker/router/",
    "runtime/",
)


def used_names(file):
    nodes = list(ast.walk(ast.parse(file.read_text())))
    modules = {
        alias.asname or alias.name: alias.name.lstrip("_")
        for node in nodes
        if isinstance(node, ast.Import)
        for alias in node.names
        if alias.name.lstrip("_") in PORTABLE
    }
    for node in nodes:
        match node:
            case ast.Attribute(value=ast.Name(id=name)) if name in modules:
                yield f"{modules[name]}.{node.attr}"
            case ast.ImportFrom(module=module) if module in PORTABLE:
                yield from (f"{module}.{alias.name}" for alias in node.names)


def allowed_names(path):
    if path == "funker/util/linux_calls.py":
        return names(PORTABLE, IN_SOME_BUILDS)
    return names(PORTABLE, ON_LINUX) if path.startswith(NEEDS_LINUX) else names(PORTABLE)


def test_each_name_exists_wherever_its_file_runs():
    """Add a new name to its table in `tests/system_names.py`."""
    problems = {}
    for file in [*ROOT.glob("funker/**/*.py"), *ROOT.glob("runtime/python/**/*.py")]:
        path = str(file.relative_to(ROOT))
        if unknown := set(used_names(file)) - allowed_names(path):
            problems[path] = unknown
    assert problems == {}


def test_this_python_has_the_names_that_every_build_has():
    pairs = [name.split(".") for name in names(PORTABLE, ON_LINUX)]
    assert [pair for pair in pairs if not hasattr(importlib.import_module(pair[0]), pair[1])] == []


def test_tokens_have_the_same_hash_in_a_build_that_leaves_sha_2_to_openssl():
    code = """
import sys
sys.modules["_sha2"] = sys.modules["_sha256"] = None
from funker.protocol.http_tokens import sha256
print(sha256(b"token").hexdigest())
"""
    output = subprocess.check_output([sys.executable, "-c", code], text=True)
    assert output.strip() == http_tokens.sha256(b"token").hexdigest()
