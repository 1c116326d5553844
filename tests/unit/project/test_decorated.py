"""`@funker.function` defines functions, whose options are read without running the module."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.cli.exit_codes import UsageError
from funker.cli.selection import Request, select_functions
from funker.project.reader import DevTarget
from funker.project.scaffold import scaffold_project
from funker.project.yaml_document import FileError
from funker.spec import FunctionSpec
from funker.spec.settings_table import SETTINGS

TWO = """import funker
raise SystemExit("the module has run")

@funker.function(isolation="process", retries=2, min=1, public=True, env={"A": 1, "B": "$HOME"})
def add(x, y): ...

@funker.function(name="sum-all", timeout="1h", schedule=["@daily"])
async def total(): ...
"""


@pytest.fixture(autouse=True)
def _in_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def select(*arguments, **flags):
    selection = select_functions(Request("usage", arguments, flags), may_ask=False)
    return {function.name: function for function in selection.functions}


def module(decorator, name="add"):
    return f"import funker\n{decorator}\ndef {name}(): ...\n"


@pytest.mark.parametrize(
    ("files", "arguments", "module_name"),
    [
        ({"app.py": TWO}, ["app.py"], "app"),
        ({"app.py": TWO}, [], "app"),
        ({"my-app.py": TWO}, ["my-app.py"], "my-app"),
        ({"handler.py": TWO}, ["."], "handler"),
        ({"shop/__init__.py": TWO}, ["."], "shop"),
        ({"a/src/shop/__init__.py": "", "a/src/shop/tasks.py": TWO}, ["a"], "shop.tasks"),
    ],
)
def test_the_functions_of_a_module_or_package_have_their_options(files, arguments, module_name):
    write(files)
    add, total = (function.config for function in select(*arguments).values())
    assert (add.name, add.handler) == ("add", f"{module_name}:add")
    assert (add.isolation, add.calls.retries, add.scale.min, add.public) == ("process", 2, 1, True)
    assert add.env == {"A": "1", "B": "$HOME"}
    assert (total.name, total.handler) == ("sum-all", f"{module_name}:total")
    assert (total.timeout, total.triggers.schedule, total.public) == (3600, "@daily", False)


@pytest.mark.parametrize(
    "text",
    [
        "import funker\n@funker.function",
        "import funker.aio\n@funker.function()",
        "import funker as fk\n@fk.function",
        "from funker import function\n@function",
        "from funker import function as task\n@task(retries=1)\n@other",
    ],
)
def test_each_way_to_import_the_decorator_is_found(text):
    write({"app.py": f"{text}\ndef add(): ...\n"})
    assert [*select(".")] == ["add"]


@pytest.mark.parametrize(
    "files",
    [
        {"a/handler.py": "def handle(): ...", "a/app.py": TWO},
        {"a/handler.py": "import funker, other\n@other.function\ndef handle(): ..."},
        {"a/funker.yaml": "command: cat", "a/app.py": TWO},
        {"a/funker.yaml": "handler: other:run", "a/other.py": "def run(): ...", "a/app.py": TWO},
    ],
)
def test_a_source_that_says_what_it_runs_is_one_function(files):
    write(files)
    assert [*select("a")] == ["a"]


def test_a_name_or_a_handler_selects_one_function():
    write({"app.py": TWO})
    assert [*select("app.py", "sum-all")] == [*select("sum-all")] == ["sum-all"]
    assert select(".", "plus", handler="app:add")["plus"].config.calls.retries == 2
    with pytest.raises(UsageError, match="has no function plus"):
        select("app.py", "plus")


@pytest.mark.parametrize(
    "settings",
    [
        "calls: {retries: 5}",
        "defaults: {source: ., calls: {retries: 5}}\nfunctions: {add: , sum-all: }",
        "functions:\n  add: {source: app.py, calls: {retries: 5}}\n  sum-all: {source: .}",
    ],
)
def test_the_file_overrides_the_decorator_and_flags_override_both(settings):
    write({"app.py": TWO, "funker.yaml": settings})
    add, total = (function.config for function in select(timeout="5s").values())
    assert (add.calls.retries, add.isolation, add.timeout) == (5, "process", 5)
    assert total.handler == "app:total"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (module("@funker.function(retries=N)"), r"app.py:2:18: `retries=N` isn't a literal"),
        (module("@funker.function(\n  **more)"), r"app.py:3:3: `\*\*more` isn't a literal"),
        (module("@funker.function(retrys=1)"), "app.py:2:18: retrys: no such option"),
        (module("@funker.function(command='ls')"), "app.py:2:18: command: no such option"),
        (module("@funker.function(min=1,\n timeout='soon')"), "app.py:3:2: timeout: "),
        (module("@funker.function(retries='many')"), "app.py:2:18: calls.retries: "),
        (module("@funker.function('plus')"), "app.py:2:18: .* only options by name"),
        (module("@cache\n@funker.function"), "app.py:2:2: a decorator above"),
        (module("@funker.function\n@funker.subscriber('a')"), "would subscribe each function"),
        (module("@funker.function", "addAll"), "app.py:3: .* can't be the name"),
        (module("@funker.function") * 2, "app.py:5:2: app:add has the name add, too"),
        ("import funker\nif x:\n @funker.function\n def f(): ...", "app.py:3:3: .* top level"),
        ("import funker\n@funker.function\ndef f(:", "app.py:3: "),
    ],
)
def test_a_mistake_is_refused_with_its_line(text, message):
    write({"app.py": text})
    with pytest.raises(FileError, match=message):
        select("app.py")


def test_init_lists_the_functions_and_leaves_their_options_in_the_code():
    write({"app.py": TWO})
    deployed = {"add": FunctionSpec(name="add", image="sha256:1", public=True)}
    functions = scaffold_project(Path(), deployed)["functions"]
    assert functions == {"add": {"source": "."}, "sum-all": {"source": "."}}


def test_a_package_is_deployed_from_the_directory_above():
    write({"shop/__init__.py": "", "shop/tasks.py": TWO})
    with pytest.raises(FileError, match="shop is a package"):
        select("shop")


@pytest.mark.parametrize("option", SETTINGS)
def test_each_setting_is_an_option_unless_it_says_what_runs(option):
    write({"app.py": module(f"@funker.function({option}=None)")})
    if option in ("handler", "runtime", "command", "static", "static_fallback", "worker"):
        with pytest.raises(FileError, match="no such option"):
            select("app.py")
    else:
        assert [*select("app.py")] == ["add"]


def test_a_copy_gets_no_variable_of_the_decorator_by_omission():
    target = DevTarget((), "", None)
    write({"app.py": module("@funker.function(env={'DB': 'real'})")})
    copy = select("app.py")["add"].for_dev(target)
    assert (copy.config.env, [each.file.name for each in copy.omissions]) == ({}, ["app.py"])
    write({"app.py": module("@funker.function(env={'DB': 'real'}, dev={'env': {'DB': 'own'}})")})
    copy = select("app.py")["add"].for_dev(target)
    assert (copy.config.env, copy.omissions) == ({"DB": "own"}, ())
