"""Builds images on a real engine, and checks their contents in containers."""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from pathlib import Path

import pytest
from docker import DockerClient

import funker
from funker.backends.swarm.engine.client import connect
from funker.images import web_image
from funker.images.builder import Image, build
from funker.images.builder import run as build_classic
from funker.images.buildx import Buildx, find_buildx
from funker.images.errors import BaseImageError, BuildError
from funker.images.languages.language_versions import DEFAULT_BASE
from funker.progress_log import progress_handler
from tests.image_names import local_image

ROOT = Path(__file__).resolve().parents[2]
CLASSIC = {"FUNKER_BACKEND": "swarm", "FUNKER_BUILDER": "classic"}
BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE
#: Differs from all other handlers. The same code would give the same image, and its removal would
#: break the other function.
HANDLER = "def handle(x, y):  # of the builder's tests\n    return x + y\n"

#: Marks images without a name for the cleanup.
LABEL = "funker.test.function"

#: Prints what a replica finds in its container. The flags of a compiled file follow its magic
#: number of 4 bytes. They are 1 for unchecked hashes.
INSPECTION = """
import json, os, pathlib, sys
import funker, funker.client, funker_runtime, zmq, handler

def flags(module):
    return int.from_bytes(pathlib.Path(module.__spec__.cached).read_bytes()[4:8], "little")

def refused(path):
    try:
        pathlib.Path(path).write_text("x")
    except OSError:
        return True

roots = {pathlib.Path(module.__file__).parent for module in (funker, funker_runtime)}
files = {str(p.relative_to(r.parent)) for r in roots for p in r.rglob("*.py")}
print(json.dumps({
    "uid": os.getuid(), "gid": os.getgid(), "home": os.environ["HOME"], "cwd": os.getcwd(),
    "user": __import__("pwd").getpwuid(os.getuid()).pw_name,
    "flags": [flags(m) for m in (funker, funker.client, funker_runtime, zmq, handler)],
    "compiled_stdlib": pathlib.Path(json.__spec__.cached).exists(),
    "read_only": refused("/app/x") and not refused("/tmp/x"),
    "files": sorted(files),
}))
"""

Build = Callable[..., Image]
Names = Callable[..., str]


@pytest.fixture
def lines() -> list[str]:
    """The progress lines of the test's builds."""
    return []


@pytest.fixture
def buildx() -> Buildx | None:
    """This machine's builder, with variables that must have no effect on it."""
    ignored = {
        "BUILDX_BUILDER": "another",
        "DOCKER_DEFAULT_PLATFORM": "linux/s390x",
        "SOURCE_DATE_EPOCH": "1",
    }
    with closing(connect()) as engine:
        return find_buildx(engine.cli_environment({**os.environ, **ignored}))


#: Runs a test with this machine's builder, and with the classic one.
on_both_builders = pytest.mark.parametrize(
    "builder", [{}, {"buildx": None}], ids=["own", "classic"]
)


@pytest.fixture
def build_here(engine: DockerClient, lines: list[str], buildx: Buildx | None) -> Build:
    def run(source: Path, **options) -> Image:
        with progress_handler(lines.append):
            return build(source, docker=engine, **{"base": BASE, "buildx": buildx, **options})

    return run


@pytest.fixture
def function(
    engine: DockerClient, tmp_path: Path, name: str
) -> Iterator[Callable[[Mapping[str, str]], Path]]:
    """Write files into a directory with a unique name.

    After the test, the images of failed builds are removed if their LABEL has this name.
    """

    def write(files: Mapping[str, str]) -> Path:
        directory = tmp_path / name
        for file, content in files.items():
            (directory / file).parent.mkdir(parents=True, exist_ok=True)
            (directory / file).write_text(content)
        return directory

    yield write
    for dangling in engine.images.list(filters={"label": f"{LABEL}={name}", "dangling": True}):
        engine.api.remove_image(str(dangling.id), force=True)


def run(engine: DockerClient, image: Image, *command: str, **options) -> str:
    """Run a command in a container with a replica's usual limits, and return the output."""
    output: bytes = engine.containers.run(
        image.id,
        list(command),
        entrypoint=[],
        remove=True,
        read_only=True,
        tmpfs={"/tmp": ""},
        cap_drop=["ALL"],
        **options,
    )
    return output.decode()


def layers(engine: DockerClient, image: Image) -> list[str]:
    digests: list[str] = engine.images.get(image.id).attrs["RootFS"]["Layers"]
    return digests


def test_an_image_holds_a_compiled_function_and_runs_it_unprivileged_and_read_only(
    engine: DockerClient, function, build_here: Build
) -> None:
    image = build_here(function({"handler.py": HANDLER}))

    inspection = json.loads(run(engine, image, "python3", "-c", INSPECTION))

    files = inspection.pop("files")
    assert inspection == {
        "uid": 10001,
        "gid": 10001,
        "user": "funker",
        "home": "/tmp",
        "cwd": "/app",
        "flags": [1] * 5,
        "compiled_stdlib": True,
        "read_only": True,
    }
    shared = ("funker/client/", "funker/protocol/", "funker/rpc/", "funker/util/")
    replica = ("funker/__init__.py", "funker/aio.py", *shared, "funker_runtime/")
    assert [file for file in files if not file.startswith(replica)] == []


def test_an_image_s_labels_record_its_base_source_platform_and_handler(
    engine: DockerClient, function, build_here: Build, name: str
) -> None:
    image = build_here(function({"app.py": HANDLER}), handler="app:handle", tag=local_image(name))

    attributes = engine.images.get(local_image(name)).attrs
    config = attributes["Config"]
    labels = config["Labels"]

    assert attributes["Id"] == image.id
    assert image.platform == labels["funker.platform"]
    assert image.platform == f"{attributes['Os']}/{attributes['Architecture']}"
    assert labels["funker.base"] == engine.images.get(BASE).id
    assert labels["funker.handler"] == "app:handle"
    assert f"funker/{name}:{labels['funker.source'][:12]}" in attributes["RepoTags"]
    assert "FUNKER_HANDLER=app:handle" in config["Env"]
    assert config["Entrypoint"] == ["/usr/bin/tini", "--", "/usr/bin/funker-replica"]
    assert config["User"] == "10001:10001"
    assert not config.get("Volumes")
    assert not config.get("Cmd")


def test_an_unchanged_function_is_not_rebuilt_and_a_changed_one_installs_nothing_again(
    engine: DockerClient, function, build_here: Build, lines: list[str]
) -> None:
    directory = function({"handler.py": HANDLER, "requirements.txt": "six==1.17.0\n"})
    first = build_here(directory)
    lines.clear()

    again = build_here(directory)

    assert again.id == first.id
    assert lines == []

    changed = build_here(function({"handler.py": HANDLER + "# more\n"}))

    assert changed.tag != first.tag
    shared = [
        one for one, other in zip(layers(engine, first), layers(engine, changed), strict=True)
        if one == other
    ]  # fmt: skip
    # The source and its compilation differ; the base, the runtime and the requirements don't.
    assert shared == layers(engine, first)[:-2]


def test_apt_packages_and_requirements_are_installed_in_the_image(
    engine: DockerClient, function, build_here: Build
) -> None:
    image = build_here(
        function(
            {
                "handler.py": HANDLER,
                "packages.txt": "hello  # GNU's\n",
                "requirements.txt": "-r more/requirements.txt\n",
                "more/requirements.txt": "six==1.17.0\n",
            }
        )
    )

    code = "import six; print(six.__version__, open(six.__spec__.cached, 'rb').read()[4])"
    assert run(engine, image, "python3", "-c", code) == "1.17.0 1\n"
    assert run(engine, image, "hello") == "Hello, world!\n"


@on_both_builders
def test_a_failed_step_shows_its_command_and_output_and_leaves_nothing(
    engine: DockerClient, function, build_here: Build, name: str, builder
) -> None:
    directory = function({"handler.py": HANDLER, "packages.txt": "nosuch-package\n"})
    containers = {container.id for container in engine.containers.list(all=True)}

    with pytest.raises(BuildError) as caught:
        build_here(directory, **builder)

    failure, command, *output = caught.value.message.splitlines()
    # BuildKit doesn't count the steps that change no file.
    assert re.fullmatch("step 2/[46] of the build failed: exit code 100", failure)
    assert "apt-get install" in command
    assert output[-1] == "  | E: Unable to locate package nosuch-package"
    assert engine.images.list(name=f"funker/{name}") == []
    leftovers = [
        container for container in engine.containers.list(all=True, ignore_removed=True)
        if container.id not in containers and command[6:32] in str(container.attrs["Config"])
    ]  # fmt: skip
    assert leftovers == []


def test_buildkit_builds_on_the_engine_with_today_s_date(
    engine, function, build_here, lines, buildx, name
):
    if buildx is None:
        pytest.skip("needs buildx")
    started_at = int(time.time())
    image = build_here(function({"handler.py": f"{HANDLER}# {name}"}))
    assert [line for line in lines if "LABEL" in line or "warning" in line] == []
    (listed,) = engine.api.images(image.tag)
    assert listed["Created"] >= started_at


def test_the_classic_builder_takes_over_from_a_failing_buildx_unless_buildkit_is_forced(
    engine, function, build_here, lines
):
    directory = function({"handler.py": HANDLER})
    failing = ("/bin/sh", "-c", "echo 'ERROR: 403 Forbidden'; exit 1")
    environ = {"DOCKER_CONTEXT": "default"}
    with pytest.raises(BuildError, match="403 Forbidden") as caught:
        build_here(directory, buildx=Buildx(failing, environ | {"FUNKER_BUILDER": "buildkit"}))
    assert "FUNKER_BUILDER=classic" in caught.value.hint

    image = build_here(directory, buildx=Buildx(failing, environ))
    assert "using the classic builder, because buildx fails: 403 Forbidden" in lines
    assert run(engine, image, "cat", "handler.py") == HANDLER


@pytest.mark.parametrize(
    ("change", "expected", "is_tagged"),
    [
        ("head -c 50000000 /dev/zero > /opt/large", "0 755 directory", True),
        ("rmdir /opt", "0 755 directory", False),
        ("chown 7 /opt", "7 755 directory", True),
        ("rmdir /opt && ln -s srv /opt", "0 777 symbolic link", True),
    ],
)
def test_adding_the_runtime_keeps_a_web_server_s_opt_and_its_image(
    engine, buildx, lines, name, change, expected, is_tagged
):
    tag = local_image(name) if is_tagged else None
    dockerfile = f'FROM {BASE}\nRUN {change} # {name}\nCMD ["serve"]\n'
    original = engine.images.get(build_classic(engine, dockerfile=dockerfile, tag=tag))

    with progress_handler(lines.append):
        image = web_image.build(original.attrs, name, 80, docker=engine, base=BASE, buildx=buildx)

    script = "stat -c '%u %a %F' /opt; id -un; ls /opt/funker/ld.so"
    found = run(engine, image, "sh", "-c", script).splitlines()
    assert found == [expected, "funker", "/opt/funker/ld.so"]
    can_link = (
        buildx is not None and "Descriptor" in original.attrs and expected.startswith("0 755")
    )
    assert any("COPY --link" in line for line in lines) is can_link
    tags = engine.images.get(original.id).tags
    assert tags == original.tags or not is_tagged


def test_a_syntax_error_in_a_file_other_than_the_handler_does_not_fail_the_build(
    function, build_here: Build
) -> None:
    build_here(function({"handler.py": HANDLER, "template.py": "{{ name }} = ("}))


def test_a_custom_dockerfile_builds_a_function_image(
    engine: DockerClient, function, build_here: Build, lines: list[str]
) -> None:
    dockerfile = (
        "ARG FUNKER_BASE\n"
        "FROM ${FUNKER_BASE}\n"
        "RUN id -u > /built-by\n"
        "COPY code/ /app/\n"
        "HEALTHCHECK CMD true\n"
    )
    directory = function(
        {"Dockerfile": dockerfile, ".dockerignore": "*.md\n", "code/handler.py": HANDLER}
    )

    image = build_here(directory, buildx=None)

    inspection = json.loads(run(engine, image, "python3", "-c", INSPECTION))
    assert (inspection["uid"], inspection["home"], inspection["flags"]) == (10001, "/tmp", [1] * 5)
    assert run(engine, image, "cat", "/built-by") == "0\n"
    config = engine.images.get(image.id).attrs["Config"]
    assert config["Healthcheck"] == {"Test": ["NONE"]}
    assert config["Labels"]["funker.handler"] == "handler:handle"
    lines.clear()
    assert build_here(directory).id == image.id
    assert lines == []


@pytest.mark.parametrize(
    ("dockerfile", "problem", "hint"),
    [
        (f"FROM {BASE}\nCMD python3\n", "does not contain the runtime", "FROM ${FUNKER_BASE}"),
        ("FROM funker-python\nENTRYPOINT python3 a.py\n", "hides the runtime's", "/usr/bin/tini"),
        ("FROM funker-python\nRUN echo why; exit 3\n", "exit code 3\n  RUN echo why", ""),
        ("FROM funker-python\nRUN --mount=type=cache,target=/x true\n", "BuildKit", "buildx"),
        ("FROM funker-python\nCOPY --exclude=.env . .\n", "Dockerfile:3: `COPY --ex", "ignore"),
        ("FROM funker-python\nADD --checksum=sha256:0 . .\n", "Dockerfile:3: `ADD --ch", "sha256"),
        ("FROM funker-python\nNONSENSE\n", "unknown instruction: NONSENSE", ""),
    ],
)
def test_an_unusable_dockerfile_fails_with_the_cause_and_a_hint(
    function, build_here: Build, name: str, dockerfile: str, problem: str, hint: str
) -> None:
    with pytest.raises(BuildError) as caught:
        build_here(
            function({"Dockerfile": dockerfile.replace("\n", f"\nLABEL {LABEL}={name}\n", 1)}),
            buildx=None,
        )

    assert problem in caught.value.message
    assert hint in caught.value.hint


def test_a_build_refuses_secret_files_unless_the_dockerfile_s_ignore_file_excludes_them(
    function, funker, name
):
    dockerfile = (
        f"\ufeffFROM funker-python\r\nLABEL {LABEL}={name}\r\nARG TARGETARCH\r\n"
        "COPY --link --chown=1 . /app\r\n"
        "RUN test ! -e /app/.env && test -e /app/prod.env\r\n"
    )
    files = {"Dockerfile": dockerfile, "handler.py": HANDLER, ".env": "A=b", "prod.env": "A=b"}
    ignore_files = {"Dockerfile.dockerignore": ".env\n", ".dockerignore": "prod.env\n"}
    directory = function(files | ignore_files)

    refused = funker("build", directory, env=CLASSIC)
    assert refused.code == 2
    assert f"Add the line `prod.env` to {directory}/Dockerfile.dockerignore" in refused.stderr

    (directory / "Dockerfile.dockerignore").write_text(".env\n!prod.env\n")
    built = funker.ok("build", directory, env=CLASSIC)
    assert f"warning: {directory}/Dockerfile:3: TARGETARCH is empty" in built.stderr


@pytest.mark.parametrize("options", [(), ("--port", "8000")])
def test_the_classic_builder_refuses_a_copy_flag_that_needs_buildkit(function, funker, options):
    directory = function({"Dockerfile": f"FROM {BASE}\nCOPY --exclude=.env . /app\n"})
    built = funker("build", directory, *options, env=CLASSIC)
    assert built.code == 1
    assert f"{directory}/Dockerfile:2: `COPY --exclude` needs BuildKit" in built.stderr


def test_a_base_image_that_cannot_be_pulled_fails_with_a_hint(function, build_here: Build) -> None:
    with pytest.raises(BaseImageError, match=r"can't be pulled: .*refused") as caught:
        build_here(function({"handler.py": HANDLER}), base="127.0.0.1:9/nothing:1")

    assert "docker pull 127.0.0.1:9/nothing:1" in caught.value.hint


def test_the_project_s_image_runs_the_funker_command_unprivileged(
    engine: DockerClient, names: Names
) -> None:
    tag = local_image(names("command"))
    buildargs = {"BASE": BASE, "COMMIT": "0123456789ab"}
    engine.images.build(path=str(ROOT), buildargs=buildargs, tag=tag, rm=True, forcerm=True)
    for dangling in engine.images.list(filters={"dangling": True}):
        if "pip wheel" in dangling.history()[0]["CreatedBy"]:
            engine.api.remove_image(str(dangling.id), force=True)

    version: bytes = engine.containers.run(
        tag, ["--version"], remove=True, read_only=True, stderr=True
    )
    uid: bytes = engine.containers.run(tag, ["-u"], entrypoint=["id"], remove=True)

    assert funker.__version__ in version.decode()
    assert "commit 0123456789ab, code " in version.decode()
    assert uid == b"10001\n"
