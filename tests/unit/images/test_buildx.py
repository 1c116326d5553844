"""The choice of a builder, and the output of buildx."""

import tempfile

import pytest

from funker.images.buildx import Buildx, BuildxUnusable, find_buildx
from funker.images.buildx_log import BuildxLog
from funker.images.errors import BuildError

INTERLEAVED = """\
#0 building with "default" instance using docker driver

#1 [internal] load build definition from Dockerfile
#1 DONE 0.0s

#5 [build  2/14] RUN make
#5 0.209 one
#5 ...

#6 [stage-1 2/2] RUN sleep 9
#6 0.100 other
#5 [build  2/14] RUN make
#5 0.210 \x1b[91mhalf\rtwo\x1b[0m
#5 ERROR: process "/bin/sh -c make" did not complete successfully: exit code: 7
#6 CANCELED
------
 > [build  2/14] RUN make:
0.209 one
------
Dockerfile:12
--------------------
{prefix}process "/bin/sh -c make" did not complete successfully: exit code: 7
"""


def feed(log, text):
    return [message for line in text.split("\n") for message in log.feed(f"{line}\n")]


@pytest.mark.parametrize(
    "prefix", ["ERROR: failed to solve: ", "ERROR: failed to build: failed to solve: "]
)
def test_a_failure_shows_the_output_of_its_own_step(prefix):
    log = BuildxLog()
    progress = feed(log, INTERLEAVED.format(prefix=prefix))
    assert progress == ["  step build 2/14: RUN make", "  step stage-1 2/2: RUN sleep 9"]
    assert (log.line, log.hint()) == (12, "")
    assert log.failure() == (
        "step build 2/14 of the build failed: exit code 7\n  RUN make\n  | one\n  | two"
    )


@pytest.mark.parametrize(
    ("secret", "printed"),
    [
        (b"hunter2\n", "token: hunter2"),
        (b"abc", "abc"),
        (b"-----BEGIN-----\r\nhunter2\r\n-----END-----\r\n", "hunter2"),
        (b"//registry.example/:_authToken=hunter2\n", "401 for hunter2"),
        (b'{"password": "hunter2"}', "hunter2"),
        (b"hunter2", "hun\x1b[1mter2"),
        ("hunter2".encode("utf-16"), "hunter2"),
    ],
)
def test_secrets_are_redacted(secret, printed):
    log = BuildxLog([secret, b""])
    feed(log, f"#2 [1/1] RUN x\n#2 0.1 {printed}\n#2 ERROR: no\nERROR: no")
    assert log.failure().endswith("***")


def test_a_failure_of_buildx_itself_is_quoted_with_a_hint():
    log = BuildxLog()
    feed(log, "unknown flag: --load")
    assert log.failure() == "unknown flag: --load"
    assert "FUNKER_BUILDER=classic" in log.hint()


@pytest.mark.parametrize(
    ("programs", "choice", "expected"),
    [
        ({"docker": "echo buildx v1", "docker-buildx": "echo buildx"}, "", ("docker", "buildx")),
        ({"docker": "exit 1", "docker-buildx": "echo buildx"}, "BuildKit", ("docker-buildx",)),
        ({"docker": "echo buildx v1"}, "classic", None),
        ({"docker": "echo buildah 1.39"}, "", None),
        ({}, "", None),
    ],
)
def test_buildx_is_used_where_it_is_installed(tmp_path, programs, choice, expected):
    for name, line in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    buildx = find_buildx({"PATH": str(tmp_path), "FUNKER_BUILDER": choice})
    assert (buildx and buildx.command) == expected


@pytest.mark.parametrize(
    ("choice", "message"), [("buildkit", "`docker buildx version` fails"), ("1", 'no builder "1"')]
)
def test_a_builder_that_is_not_there_is_an_error(tmp_path, choice, message):
    with pytest.raises(BuildError, match=message):
        find_buildx({"PATH": str(tmp_path), "FUNKER_BUILDER": choice})


@pytest.mark.parametrize(
    ("script", "error", "message"),
    [
        ("echo 'ERROR: 403 Forbidden'", BuildxUnusable, "403 Forbidden"),
        ("echo '#1 [internal] load metadata'; echo 'ERROR: no'", BuildxUnusable, "no"),
        ("echo '#1 [1/2] RUN a'; echo '#1 ERROR: no'; echo 'ERROR: no'", BuildError, "step 1/2"),
    ],
)
def test_only_a_failure_before_the_first_step_is_one_of_buildx(script, error, message):
    buildx = Buildx(("/bin/sh", "-c", f"{script}; exit 1"), {"DOCKER_CONTEXT": "default"})
    with pytest.raises(BuildError, match=message) as caught:
        buildx.build_generated("FROM a", [], args={}, tag="b", platform="linux/amd64")
    assert caught.type is error


def test_buildx_is_unusable_without_a_writable_disk(monkeypatch, tmp_path):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    buildx = Buildx(("true",), {"DOCKER_CONTEXT": "default"})
    with pytest.raises(BuildxUnusable, match="No such file"):
        buildx.build_generated("FROM a", [], args={}, tag="b", platform="linux/amd64")
