"""Building images, without an engine."""

from __future__ import annotations

import io
import os
import shutil
import tarfile
import tracemalloc
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from docker import DockerClient
from hypothesis import given
from hypothesis import strategies as st

import funker
from funker.images.build_log import TAIL_LINES, BuildLog
from funker.images.builder import build, write_context
from funker.images.errors import BuildError
from funker.images.files.selection import SourceFile, select_files
from funker.images.runtime import runtime_files

WriteFunction = Callable[..., Path]

# The shared layer

SHARED = ("aio.py", "client/", "protocol/", "rpc/", "util/")


def test_the_shared_layer_holds_only_what_a_replica_needs() -> None:
    files = runtime_files()

    assert "funker/__init__.py" in files
    assert "funker/protocol/messages.py" in files
    assert "funker_runtime/__init__.py" in files
    allowed = ("funker/__init__.py", *(f"funker/{name}" for name in SHARED), "funker_runtime/")
    assert [path for path in files if not path.startswith(allowed)] == []


def test_a_change_to_the_cli_or_the_controller_rebuilds_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = runtime_files.__wrapped__  # without the cache
    before = files()
    package = tmp_path / "funker"
    shutil.copytree(Path(funker.__file__).parent, package)
    monkeypatch.setattr(funker, "__file__", str(package / "__init__.py"))
    for path in package.rglob("*.py"):
        inside = path.relative_to(package).as_posix()
        if not inside.startswith(SHARED) and inside != "__init__.py":
            path.write_text("# another version\n")

    assert files() == before

    (package / "protocol" / "messages.py").write_text("# another version\n")
    assert files() != before


# Contexts


def archive(files: tuple[SourceFile, ...]) -> bytes:
    target = io.BytesIO()
    write_context(target, {"Dockerfile": b"FROM x"}, [(f"app/{file.path}", file) for file in files])
    return target.getvalue()


def test_a_large_file_is_written_piece_by_piece(tmp_path: Path) -> None:
    size = 64 * 1024 * 1024
    (tmp_path / "source").mkdir()
    with (tmp_path / "source" / "model.bin").open("wb") as file:
        file.truncate(size)
    files = [(file.path, file) for file in select_files(tmp_path / "source")]
    tracemalloc.start()
    try:
        with (tmp_path / "context").open("wb") as context:
            write_context(context, {}, files)
        assert tracemalloc.get_traced_memory()[1] < size / 8
    finally:
        tracemalloc.stop()
    assert (tmp_path / "context").stat().st_size > size


def test_a_context_is_the_same_bytes_wherever_and_whenever_it_is_written(
    write_function: WriteFunction,
) -> None:
    contexts = []
    for name, mode in (("a", 0o600), ("b", 0o664)):
        root = write_function("", name=name, files={"lib/x.py": "", "run": "#!"})
        (root / "handler.py").chmod(mode)
        (root / "run").chmod(0o700)
        (root / "link").symlink_to("handler.py")
        os.utime(root / "run", (mode, mode))
        contexts.append(archive(select_files(root)))

    assert contexts[0] == contexts[1]
    with tarfile.open(fileobj=io.BytesIO(contexts[0])) as tar:
        modes = {member.name: member.mode for member in tar if member.isfile()}
        assert tar.getmember("app/link").linkname == "handler.py"
    assert modes["app/handler.py"] == 0o644  # readable by the function's user
    assert modes["app/run"] == 0o755


# Unreachable engines


def test_an_unreachable_engine_is_reported_with_a_hint(
    write_function: WriteFunction,
) -> None:
    directory = write_function("def handle(): ...", name="add")
    # Port 9 is closed. With a missing socket file, the library would leak the socket.
    unreachable = DockerClient(base_url="tcp://127.0.0.1:9", version="1.41")

    with closing(unreachable), pytest.raises(BuildError, match="can't build add: ") as caught:
        build(directory, docker=unreachable)

    assert "DOCKER_HOST" in caught.value.hint


# Build logs


def feed(log: BuildLog, *messages: dict[str, Any]) -> list[str]:
    return [line for message in messages for line in log.feed(message)]


def test_a_failed_step_is_shown_with_its_command_and_the_end_of_its_output() -> None:
    log = BuildLog()
    progress = feed(
        log,
        {"stream": "Step 1/2 : FROM x\n"},
        {"stream": " ---> 4821c8aefa7f\n"},
        {"stream": "Step 2/2 : RUN pip install nosuch\n"},
        {"stream": " ---> Running in 0123456789ab\n"},
        {"stream": "\x1b[91mERROR: No match"},
        {"stream": "ing distribution\n\x1b[0m"},
        {"stream": "half\rwhole\r\nlast words"},
        {
            "errorDetail": {"code": 1},
            "error": "The command '/bin/sh -c pip install nosuch' returned a non-zero code: 1",
        },
    )

    assert progress == ["  step 1/2: FROM x", "  step 2/2: RUN pip install nosuch"]
    assert log.failure() == (
        "step 2/2 of the build failed: exit code 1\n"
        "  RUN pip install nosuch\n"
        "  | ERROR: No matching distribution\n"
        "  | whole\n"
        "  | last words"
    )
    assert (log.step, log.command) == ("2/2", "RUN pip install nosuch")


def test_a_failure_without_an_exit_code_shows_the_engine_s_error() -> None:
    log = BuildLog()
    feed(log, {"stream": "Step 3/3 : COPY a b\n"}, {"error": "COPY failed: no such file\n"})

    assert log.failure().startswith("step 3/3 of the build failed: COPY failed: no such file")


def test_a_dockerfile_that_needs_buildkit_gets_a_hint() -> None:
    log = BuildLog()
    feed(log, {"error": "the --mount option requires BuildKit. Refer to the docs"})

    assert "Install Docker's buildx plugin" in log.hint()


@given(st.lists(st.sampled_from(["Step 1/2 : RUN a\n", "out\n", "x" * 50, "\n", "Step 2/2 : b\n"])))
def test_the_log_may_arrive_in_any_pieces(texts: list[str]) -> None:
    at_once, pieces = BuildLog(), BuildLog()
    text = "".join(texts)

    assert feed(at_once, {"stream": text}) == feed(pieces, *({"stream": piece} for piece in text))
    assert at_once.failure() == pieces.failure()


def test_only_the_end_of_a_long_output_is_kept() -> None:
    log = BuildLog()
    feed(log, {"stream": "".join(f"line {n}\n" for n in range(1000))})

    assert log.tail().splitlines()[0] == f"line {1000 - TAIL_LINES}"
