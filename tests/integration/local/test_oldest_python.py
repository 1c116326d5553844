"""The code that runs in function images works on the oldest Python that these may have."""

import json
import shutil

import pytest

from funker.images.languages.language_versions import OLDEST_PYTHON
from funker.images.runtime import runtime_paths

VERSION = ".".join(map(str, OLDEST_PYTHON))
HANDLER = """
import importlib, sys
import pydantic, starlette

def handle(modules):
    for module in modules:
        importlib.import_module(module)
    return sys.version_info[:2]
"""


@pytest.mark.skipif(not shutil.which(f"python{VERSION}"), reason=f"needs Python {VERSION}")
def test_a_function_on_the_oldest_python_imports_the_whole_runtime(command):
    modules = [
        path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
        for path in runtime_paths()
        if path.endswith(".py") and not path.endswith("__main__.py")
    ]
    source = command.write(HANDLER)
    (source / ".python-version").write_text(VERSION)
    (source / "requirements.txt").write_text("pydantic\nstarlette\n")
    done = command.run("run", source, "--call", json.dumps({"modules": modules}))
    assert json.loads(done.stdout) == [*OLDEST_PYTHON], done.stderr
