"""The example that serves a model works as its README says, with the model from Hugging Face."""

import os
import shutil
import subprocess
import sys

import pytest

import funker
from tests.command_line import COMMAND_TIMEOUT_S
from tests.docs import pages

EXAMPLE = pages.ROOT / "examples/embed"
(SECTION,) = pages.sections((EXAMPLE / "README.md").read_text("utf-8"))


@pytest.fixture(scope="module")
def printed(local_platform, tmp_path_factory):
    """Follows the README, and returns what its program has printed."""
    directory = tmp_path_factory.mktemp("reader")
    shutil.copytree(EXAMPLE, directory / "examples/embed")
    packages = tmp_path_factory.mktemp("packages")
    env = {**os.environ, "PYTHONPATH": str(packages), "HF_HOME": str(directory / "hub")}
    env["PATH"] = f"{packages}/bin:{env['PATH']}"
    *steps, program = SECTION.steps
    for step in steps:
        if step.command.startswith("funker "):
            *words, source = step.command.split()[1:]
            done = local_platform.funker.ok(
                *words, directory / source, timeout=10 * COMMAND_TIMEOUT_S
            )
            assert "warning" not in done.stderr
        else:  # installs beside the environment of the tests
            pip = f"{sys.executable} -m uv pip install --target {packages}"
            command = ["sh", "-c", step.command.replace("pip install", pip)]
            subprocess.run(command, cwd=directory, env=env, check=True)
    return subprocess.check_output([sys.executable, "-c", program.code], env=env, text=True)


def test_similar_sentences_get_similar_vectors(printed):
    assert printed.strip() == SECTION.steps[-1].output == "True"


def test_a_burst_gets_binary_vectors_from_no_more_replicas_than_the_maximum(
    local_platform, printed
):
    results = [*funker.function("embed").map([{"texts": [f"Call {n}"] * 16} for n in range(64)])]
    assert {len(result) for result in results} == {16 * 384 * 4}
    assert len({*results}) == 64
    calls = local_platform.funker.ok("calls", "embed", "--json").json
    assert 1 <= len({call["replica"] for call in calls}) <= 2


def test_a_text_has_the_same_vector_alone_and_in_a_list(printed):
    alone = funker.call("embed", texts=["A dog barks."])
    listed = funker.call("embed", texts=["A dog barks.", "Taxes are due at the end of May. " * 9])
    assert listed.startswith(alone)


def test_too_many_texts_are_refused(printed):
    with pytest.raises(funker.BadRequest, match="at most 64"):
        funker.call("embed", texts=["a"] * 65)
