"""Names, hashes and Dockerfiles of images."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from docker.utils.build import match_tag
from hypothesis import given
from hypothesis import strategies as st

from funker.images.dockerfiles.custom_dockerfile import (
    custom_image_problem,
    finish_dockerfile,
)
from funker.images.dockerfiles.function_dockerfile import plan_function
from funker.images.dockerfiles.runtime_dockerfile import (
    _CHECK_PYTHON,
    ENTRYPOINT,
    NodeImage,
    plan_runtime,
)
from funker.images.files.selection import SourceFile
from funker.images.languages.language_versions import PYZMQ, has_newer_python
from funker.images.plan import Plan, repository
from funker.images.runtime import runtime_version
from funker.images.source.reader import Source, read_source
from funker.spec.parse.values import check_name

HANDLER = "def handle(x, y):\n    return x + y\n"


def write(root: Path, files: Mapping[str, str]) -> Path:
    for name, content in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(content)
    return root


def runtime(base_id: str = "sha256:aa", platform: str = "linux/amd64", **files: bytes) -> Plan:
    contents = files or {"funker/__init__.py": b""}
    return plan_runtime(base_id=base_id, platform=platform, runtime=contents)


# Hashes

names = st.text("abc./", min_size=1, max_size=6)
entries = st.builds(
    SourceFile,
    path=names,
    kind=st.sampled_from(["file", "directory", "link"]),
    executable=st.booleans(),
    digest=st.text("0123", max_size=3),
    location=st.just(Path("somewhere")),
)
entry_lists = st.lists(entries, max_size=4, unique_by=lambda file: file.path)


def source_of(files: list[SourceFile]) -> Source:
    return Source(
        location=Path("add"),
        name="add",
        handler="handler:handle",
        handler_file="handler.py",
        files=tuple(files),
    )


@given(entry_lists, st.randoms())
def test_the_order_in_which_files_are_found_does_not_matter(files, random) -> None:
    shuffled = random.sample(files, len(files))

    assert plan_function(source_of(files), runtime()) == plan_function(
        source_of(shuffled), runtime()
    )


@given(entry_lists, entry_lists)
def test_different_files_are_different_images(one, other) -> None:
    same = {file.path: file for file in one} == {file.path: file for file in other}

    tags = [plan_function(source_of(files), runtime()).tag for files in (one, other)]

    assert (tags[0] == tags[1]) is same


def tag_of(directory: Path, **options: str) -> str:
    return plan_function(read_source(directory, name="add", **options), runtime()).tag


def test_only_content_and_the_executable_bit_change_an_image(tmp_path: Path) -> None:
    write(tmp_path, {"handler.py": HANDLER, "run.sh": ""})
    before = tag_of(tmp_path)

    os.utime(tmp_path / "handler.py", (1, 1))
    (tmp_path / "handler.py").chmod(0o600)
    write(tmp_path, {"__pycache__/handler.pyc": "", ".dockerignore": "# nothing\n"})
    assert tag_of(tmp_path) == before

    (tmp_path / "run.sh").chmod(0o755)
    executable = tag_of(tmp_path)
    assert executable != before

    write(tmp_path, {"handler.py": HANDLER + "\n"})
    assert tag_of(tmp_path) not in {before, executable}


def test_another_handler_is_another_image(tmp_path: Path) -> None:
    write(tmp_path, {"handler.py": HANDLER})

    assert tag_of(tmp_path) != tag_of(tmp_path, handler="handler:other")


def test_a_patched_base_another_platform_and_another_runtime_rebuild_the_function() -> None:
    runtimes = [
        runtime(),
        runtime(base_id="sha256:bb"),
        runtime(platform="linux/arm64"),
        plan_runtime(base_id="sha256:aa", platform="linux/amd64", runtime={"funker/a.py": b""}),
    ]

    assert len({plan.tag for plan in runtimes}) == len(runtimes)
    assert len({plan_function(source_of([]), plan).tag for plan in runtimes}) == len(runtimes)


@pytest.mark.parametrize(
    ("environment", "newer"),
    [
        (["PATH=/bin", "PYTHON_VERSION=3.12.7"], True),
        (["PYTHON_VERSION=3.11.9"], False),
        (["PYTHON_VERSION=3.9.1"], False),
        (["PYTHON_VERSION=4.0.0a1"], True),
        ([], False),
    ],
)
def test_newer_python_versions_are_recognised(environment: list[str], newer: bool) -> None:
    assert has_newer_python(environment, ours=(3, 11)) is newer


def test_the_pinned_library_is_the_one_that_the_project_is_tested_with() -> None:
    constraints = Path(__file__).parents[4] / "constraints.txt"

    assert f"pyzmq=={PYZMQ}" in constraints.read_text().split()


@given(st.from_regex(r"[a-z0-9](?:[-_]{0,3}[a-z0-9]){0,15}", fullmatch=True))
def test_every_name_of_a_function_has_an_image(name: str) -> None:
    assert match_tag(f"{repository(check_name(name))}:{'0' * 12}")


# Dockerfiles


@pytest.mark.parametrize("language", ["python", "node"])
def test_the_runtime_s_files_are_copied_last_and_every_step_is_valid_shell(
    language: str,
) -> None:
    node = NodeImage("node:26-slim", "sha256:bb")
    plan = plan_runtime(
        base_id="sha256:aa", platform="linux/amd64", runtime={}, language=language, node=node
    )
    steps = [line.removeprefix("RUN ") for line in plan.dockerfile.splitlines() if "RUN " in line]
    for step in steps:
        subprocess.run(["sh", "-n", "-c", step], check=True)
    assert ("ENV FUNKER_JAVASCRIPT=node" in plan.dockerfile) is (language == "node")
    assert "COPY runtime/" in plan.dockerfile.partition(steps[-2])[2]


def test_a_newer_image_of_node_gives_a_new_runtime_image() -> None:
    plans = [
        plan_runtime(
            base_id="sha256:aa", platform="linux/amd64", runtime={}, language="node", node=node
        )
        for node in (NodeImage("node:26-slim", "sha256:bb"), NodeImage("node:26-slim", "sha256:cc"))
    ]
    assert plans[0].tag != plans[1].tag


def test_requirements_are_installed_before_the_source_is_copied(tmp_path: Path) -> None:
    files = {"handler.py": HANDLER, "requirements.txt": "six", "packages.txt": "curl jq"}
    text = plan_function(read_source(write(tmp_path, files), name="add"), runtime()).dockerfile

    steps = [text.index(step) for step in ("curl jq", "-r requirements.txt", "COPY app/ /app/")]
    assert steps == sorted(steps)
    assert text.splitlines()[-1] == "USER 10001:10001"


def test_an_index_s_credentials_stay_out_of_the_image(tmp_path: Path) -> None:
    files = {
        "handler.py": "",
        "uv.lock": "",
        "pyproject.toml": "[[tool.uv.index]]\nname = 'my-own'\nurl = 'https://a/simple'\n",
    }
    text = plan_function(read_source(write(tmp_path, files), name="add"), runtime()).dockerfile
    stage, _, image = text.partition("\nFROM ")
    assert "ARG UV_INDEX_MY_OWN_PASSWORD\nARG UV_INDEX_MY_OWN_USERNAME\n" in stage
    assert "uv pip install" in stage
    assert image.splitlines()[1].startswith("COPY --from=python ")
    assert not {"ARG", "uv"} & {*image.split()}


def test_an_unused_manifest_may_be_invalid(tmp_path: Path) -> None:
    files = {"requirements.txt": "-i https://${TOKEN}@a/simple\nsix", "handler.py": ""}
    broken = {"pyproject.toml": "[", "tests/pyproject.toml": "["}
    source = read_source(write(tmp_path, {**files, **broken}), name="add")
    assert source.python is not None
    assert source.python.variables == ("TOKEN",)


def test_requirements_that_need_other_files_are_installed_after_them(tmp_path: Path) -> None:
    files = {"handler.py": HANDLER, "requirements.txt": "-r base.txt", "base.txt": "./lib"}
    text = plan_function(read_source(write(tmp_path, files), name="add"), runtime()).dockerfile

    assert text.index("COPY app/ /app/") < text.index("-r requirements.txt")


# Versions of the runtime


def test_the_runtime_s_version_is_that_of_its_files_on_any_base() -> None:
    one, other = runtime("sha256:aa", "linux/amd64"), runtime("sha256:bb", "linux/arm64")
    version = runtime_version({"funker/__init__.py": b""})

    assert f"ENV FUNKER_VERSION={version}\n" in one.dockerfile
    assert f"ENV FUNKER_VERSION={version}\n" in other.dockerfile
    assert runtime_version({"funker/__init__.py": b"#"}) != version
    assert runtime_version({"funker/client/__init__.py": b""}) != version


def test_labels_describe_an_image_s_origin() -> None:
    plan = plan_function(source_of([]), runtime())

    assert set(plan.labels) == {
        "funker.runtime",
        "funker.base",
        "funker.platform",
        "funker.source",
        "funker.handler",
    }
    assert plan.tag == f"funker/add:{plan.labels['funker.source'][:12]}"
    assert 'funker.handler="handler:handle"' in plan.labelled(plan.dockerfile).splitlines()[-1]


@pytest.mark.parametrize(
    ("user", "owner"),
    [
        ("", "10001:10001"),
        ("root", "10001:10001"),
        ("0:0", "10001:10001"),
        ("33", "33"),
        ("www-data:www-data", "www-data:www-data"),
    ],
)
def test_a_function_s_own_dockerfile_never_ends_as_root(user: str, owner: str) -> None:
    assert f"USER {owner}\n" in finish_dockerfile(user=user)


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({}, None),
        ({"Entrypoint": ["/usr/bin/tini", "--", "python3", "add.py"], "Cmd": ["-v"]}, None),
        ({"Labels": None}, "does not contain the runtime"),
        ({"Labels": {"funker.runtime": "old"}}, "does not contain this version"),
        ({"Entrypoint": ["python3", "add.py"]}, 'ENTRYPOINT ["python3", "add.py"] hides'),
        ({"Entrypoint": None}, "ENTRYPOINT [] hides"),
        ({"Cmd": ["python3", "add.py"]}, 'CMD ["python3", "add.py"] would be run, not handler.py'),
    ],
)
def test_an_image_that_cannot_serve_calls_is_detected(
    changes: dict[str, Any], problem: str | None
) -> None:
    plan = runtime()
    config = {"Labels": dict(plan.labels), "Entrypoint": list(ENTRYPOINT), "Cmd": None} | changes

    detected = custom_image_problem(config, plan, source_of([]))

    assert detected is None if problem is None else detected is not None and problem in detected[0]


@pytest.mark.parametrize(
    ("startup", "message"),
    [
        ("", ""),
        ("sys.version_info = (3, 10)", "the base image has Python 3.10, and 3.11 is the oldest"),
        ("sys.modules['_ctypes'] = None", "the base image has a Python without ctypes"),
    ],
)
def test_the_build_says_why_a_base_image_s_python_can_t_work(startup, message, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(f"import sys\n{startup}")
    env = {"PATH": str(Path(sys.executable).parent), "PYTHONPATH": str(tmp_path)}
    done = subprocess.run(
        ["/bin/sh", "-c", _CHECK_PYTHON], env=env, capture_output=True, text=True, check=False
    )
    assert done.returncode == bool(message)
    assert message in done.stderr
