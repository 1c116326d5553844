"""Detecting the entrypoint of a source."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.images.dockerfiles.custom_dockerfile import custom_image_problem
from funker.images.dockerfiles.function_dockerfile import context, plan_function
from funker.images.dockerfiles.runtime_dockerfile import plan_runtime
from funker.images.errors import SourceError
from funker.images.source import entrypoint as entry
from funker.images.source.entrypoint import Entry
from funker.images.source.reader import read_source


def find(files: str, **options: str) -> Entry:
    """Find the entry of a directory with these files. A * at the end marks an executable."""
    listed = {name.removesuffix("*"): name.endswith("*") for name in files.split()}
    arguments = {"handler": None, "runtime": None, "command": None, **options}
    return entry.find_entry(Path("add"), listed, **arguments)


@pytest.mark.parametrize(
    ("files", "options", "runtime", "file", "command"),
    [
        ("handler.py a.txt", {}, "python", "handler.py", ()),
        ("handler/__init__.py", {}, "python", "handler/__init__.py", ()),
        ("handler.js", {}, "node", "handler.js", ()),
        ("handler.mjs handler.js", {}, "node", "handler.mjs", ()),
        ("handler.py handler.js", {}, "python", "handler.py", ()),
        ("handler.py handler.js", {"runtime": "node"}, "node", "handler.js", ()),
        ("src/app.mjs", {"handler": "src/app:handle"}, "node", "src/app.mjs", ()),
        ("src/app.py", {"handler": "src.app:handle"}, "python", "src/app.py", ()),
        ("handler*", {}, "exec", None, ("./handler",)),
        ("handler* handler.py", {}, "python", "handler.py", ()),
        ("handler* handler.py", {"runtime": "exec"}, "exec", None, ("./handler",)),
        ("run.sh", {"command": "./run.sh 'a b'"}, "exec", None, ("./run.sh", "a b")),
        ("handler.py", {"command": ' ["sh", "-c", "a | b"]'}, "exec", None, ("sh", "-c", "a | b")),
        ("Dockerfile", {}, "python", None, ()),
        ("Dockerfile", {"runtime": "exec"}, "exec", None, ()),
        ("Dockerfile handler.py", {}, "python", "handler.py", ()),
        ("Dockerfile", {"runtime": "node"}, "node", None, ()),
    ],
)
def test_the_files_determine_what_runs(files, options, runtime, file, command):
    detected = find(files, **options)
    assert (detected.runtime, detected.file, detected.command) == (runtime, file, command)


@pytest.mark.parametrize(
    ("files", "options", "problem", "hint"),
    [
        ("a.txt", {"runtime": "exec"}, "no program to run", "--command"),
        ("handler.py", {"runtime": "node"}, "has no handler.mjs", "exports"),
        ("handler.js", {"runtime": "python"}, "has no handler.py", "Write a"),
        ("handler", {}, "has no handler.py", "chmod"),
        ("handlr.mjs", {}, "has no handler.mjs", "handlr:handle"),
        ("handler.py", {"runtime": "ruby"}, "no runtime 'ruby'", "python, exec, node"),
        ("handler.py", {"runtime": "node", "command": "ls"}, "exclude each other", ""),
        ("handler.py", {"command": "'oh"}, "--command: ", "JSON"),
        ("handler.py", {"command": ""}, "is not a command", "JSON"),
        ("handler.py", {"command": "[1]"}, "is not a command", "JSON"),
        ("handler.py", {"command": "[]"}, "is not a command", "JSON"),
        ("handler*", {"handler": "handler:handle2"}, "has no handler.py", ""),
    ],
)
def test_a_source_without_a_program_is_refused_with_a_hint(files, options, problem, hint):
    with pytest.raises(SourceError) as caught:
        find(files, **options)
    assert problem in caught.value.message
    assert hint in caught.value.hint


def test_an_executable_file_is_a_function(tmp_path):
    script = tmp_path / "count.sh"
    script.write_text("#!/bin/sh\nwc")
    assert read_source(script).command == ("bash", "count.sh")
    (tmp_path / "count").touch()
    with pytest.raises(SourceError, match="nor executable"):
        read_source(tmp_path / "count")
    script.chmod(0o755)
    source = read_source(script)
    assert (source.name, source.runtime, source.command) == ("count", "exec", ("./count.sh",))
    assert [(file.path, file.executable) for file in source.files] == [("count.sh", True)]
    assert read_source(script, command="sh count.sh -x").command == ("sh", "count.sh", "-x")


# Images

RUNTIME = plan_runtime(base_id="sha256:aa", platform="linux/amd64", runtime={"a.py": b""})


def test_a_program_becomes_its_image_s_command(tmp_path):
    (tmp_path / "run").write_text("#!/bin/sh\nwc")
    source = read_source(tmp_path, name="count", command="./run -w")
    plan = plan_function(source, RUNTIME)
    assert plan.dockerfile.splitlines()[-2:] == ['CMD ["./run", "-w"]', "USER 10001:10001"]
    assert "compileall" not in plan.dockerfile
    other = plan_function(read_source(tmp_path, name="count", command="./run -l"), RUNTIME)
    assert other.tag != plan.tag


@pytest.mark.parametrize(
    ("files", "options", "cmd", "problem"),
    [
        (("Dockerfile",), {}, ["./run"], None),
        (("Dockerfile",), {}, None, None),
        (("Dockerfile",), {"runtime": "exec"}, None, "sets no program"),
        (("Dockerfile",), {"command": "./run"}, None, None),
        (("Dockerfile", "handler.py"), {}, ["./run"], "would be run, not handler.py"),
        (("Dockerfile", "handler.py"), {"runtime": "exec"}, ["./run"], None),
        (("Dockerfile", "handler.py"), {}, None, None),
    ],
)
def test_the_command_of_a_user_s_dockerfile_is_a_program(tmp_path, files, options, cmd, problem):
    for file in files:
        (tmp_path / file).touch()
    source = read_source(tmp_path, name="f", **options)
    entrypoint = ["/usr/bin/tini", "--", "/usr/bin/funker-replica"]
    config = {"Labels": dict(RUNTIME.labels), "Entrypoint": entrypoint, "Cmd": cmd}
    reported = custom_image_problem(config, RUNTIME, source)
    assert (
        (reported is None) if problem is None else (reported is not None and problem in reported[0])
    )


NODE = plan_runtime(
    base_id="sha256:aa", platform="linux/amd64", runtime={"a.py": b""}, language="node"
)


def test_a_function_in_javascript_is_built_on_a_layer_of_its_own(tmp_path):
    (tmp_path / "handler.mjs").write_text("export const handle = () => 1")
    (tmp_path / "package.json").write_text('{"dependencies": {"a": "1"}}')
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules" / "a.js").touch()
    source = read_source(tmp_path, name="f")
    plan = plan_function(source, NODE)
    assert [line for line in plan.dockerfile.splitlines() if not line.startswith("RUN")] == [
        f"FROM {NODE.tag} AS tools",
        "COPY tools/ /app/",
        "WORKDIR /app",
        f"FROM {NODE.tag}",
        "COPY --from=tools /app/ /app/",
        "COPY app/ /app/",
        "ENV PATH=/app/node_modules/.package-manager/.bin:$PATH:/app/node_modules/.bin",
        "ENV NODE_ENV=production",
        "USER 10001:10001",
    ]
    assert "npm install" in plan.dockerfile
    assert "RUN node --check /app/handler.mjs" in plan.dockerfile
    assert [file.path for file in source.files] == ["handler.mjs", "package.json"]
    assert (NODE.alias, RUNTIME.alias) == ("funker-node", "funker-python")
    (tmp_path / "package-lock.json").touch()
    (tmp_path / ".npmrc").write_text("//registry.example/:_authToken=${NPM_TOKEN}")
    source = read_source(tmp_path, name="f")
    dockerfile = plan_function(source, NODE).dockerfile
    assert "npm ci" in dockerfile
    assert "ARG NPM_TOKEN\n" in dockerfile.partition(f"FROM {NODE.tag}\n")[0]
    # The image doesn't contain the token.
    sent = [path for path, _ in context(source)]
    assert ("tools/.npmrc" in sent, "app/.npmrc" in sent) == (True, False)


def test_a_package_json_without_dependencies_installs_nothing(tmp_path):
    (tmp_path / "handler.js").touch()
    for text in ('{"type": "module"}', "[]", '{"dependencies": {}}'):
        (tmp_path / "package.json").write_text(text)
        assert read_source(tmp_path, name="f").build is None
    (tmp_path / "package.json").write_text("{")
    with pytest.raises(SourceError, match=r"package\.json: "):
        read_source(tmp_path, name="f")


def test_a_javascript_file_alone_is_a_function(tmp_path):
    (tmp_path / "greet.mjs").touch()
    source = read_source(tmp_path / "greet.mjs", handler="greet:hello")
    assert (source.name, source.runtime) == ("greet", "node")
    assert (source.handler, source.handler_file) == ("handler:hello", "handler.mjs")


def test_a_user_s_dockerfile_with_javascript_has_no_command(tmp_path):
    (tmp_path / "Dockerfile").touch()
    (tmp_path / "handler.js").touch()
    source = read_source(tmp_path, name="f")
    entrypoint = ["/usr/bin/tini", "--", "/usr/bin/funker-replica"]
    config = {"Labels": dict(NODE.labels), "Entrypoint": entrypoint, "Cmd": None}
    assert custom_image_problem(config, NODE, source) is None
    problem = custom_image_problem({**config, "Cmd": ["x"]}, NODE, source)
    assert problem is not None
    assert "would be run, not handler.js" in problem[0]


def test_subscriptions_in_a_handler_s_file_are_found(tmp_path):
    (tmp_path / "handler.py").write_text(
        "import funker\nfrom funker import subscriber\n"
        "@funker.subscriber('orders.*')\nasync def a(order): ...\n"
        "@subscriber('users.created')\ndef b(user): ...\n"
        "@funker.after_fork\ndef c(): ...\n"
    )
    assert read_source(tmp_path, name="f").subscriptions() == ["orders.*", "users.created"]
    (tmp_path / "handler.py").write_text("def (")
    assert read_source(tmp_path, name="f").subscriptions() == []


@pytest.mark.parametrize(
    ("files", "handler", "hint"),
    [
        ("handler.py", "handler.handler", "Write `--handler handler:handler`. A handler from AWS"),
        ("src/app.py", "src/app.run", "`--handler src/app:run`, or in Python `--handler src.app:"),
        ("app.py", "app.py", "Write `--handler app:handle`."),
        ("app.py", "app", "Write MODULE:CALLABLE"),
        ("lambda_function.py", "", "funker.from_lambda(lambda_function.lambda_handler)"),
    ],
)
def test_a_handler_in_another_platform_s_form_gets_a_hint(files, handler, hint):
    with pytest.raises(SourceError) as caught:
        find(files, handler=handler)
    assert hint in caught.value.hint
