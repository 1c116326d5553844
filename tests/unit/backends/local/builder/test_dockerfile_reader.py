"""Reading the command from a function's Dockerfile."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.backends.local.builder.dockerfile_reader import DockerfileTooMuch, command

HEAD = "ARG FUNKER_BASE=funker-python\nFROM ${FUNKER_BASE}\n"
EXAMPLES = Path(__file__).resolve().parents[5] / "examples"


def test_the_command_of_the_example_is_found() -> None:
    text = (EXAMPLES / "program" / "Dockerfile").read_text()
    assert command(text, location="Dockerfile") == (["add.py"], [])


@pytest.mark.parametrize(
    ("rest", "arguments"),
    [
        ('ENTRYPOINT ["python3", "-u", "a.py"]', ["-u", "a.py"]),
        ('COPY . .\nENTRYPOINT ["python", "a.py"]', ["a.py"]),
        ('ENTRYPOINT ["/usr/bin/tini", "--", "python3"]\nCMD ["a.py", "b"]', ["a.py", "b"]),
        (
            'WORKDIR /app\nCOPY a.py ./b.py /app/\nENTRYPOINT ["python3", "a.py"]',
            ["a.py"],
        ),
        ('# RUN rm\n\nCOPY a.py \\\n  b.py .\nentrypoint ["python3", "a.py"]', ["a.py"]),
    ],
)
def test_a_dockerfile_may_copy_the_source_and_name_a_command(
    rest: str, arguments: list[str]
) -> None:
    assert command(HEAD + rest, location="Dockerfile") == (arguments, [])


@pytest.mark.parametrize(
    ("rest", "program"),
    [
        ("", []),
        ('CMD ["./run.sh", "-v"]', ["./run.sh", "-v"]),
        ("CMD sort | uniq", ["/bin/sh", "-c", "sort | uniq"]),
        ('ENTRYPOINT ["python3"]\nENTRYPOINT []\nCMD ["node", "a.js"]', ["node", "a.js"]),
    ],
)
def test_without_an_entrypoint_the_runtime_runs_the_command(rest: str, program: list[str]) -> None:
    assert command(HEAD + rest, location="Dockerfile") == ([], program)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (HEAD + 'RUN apt-get install cowsay\nCMD ["python3", "a.py"]', "Dockerfile:3: .*RUN apt"),
        ("FROM node\nCMD node", "Dockerfile:1: .*FROM node"),
        (HEAD + "COPY src/a.py .", "Dockerfile:3: .*COPY src/a.py"),
        (HEAD + "COPY a.py /usr/lib/", "Dockerfile:3: .*COPY"),
        (HEAD + "COPY --chown=1 a.py .", "Dockerfile:3: .*COPY"),
        (HEAD + "WORKDIR /srv", "Dockerfile:3: .*WORKDIR"),
        (HEAD + "CMD [1]", "Dockerfile:3: "),
        (HEAD + 'ENTRYPOINT ["node", "a.js"]', "its ENTRYPOINT isn't python3"),
        (HEAD + "ENTRYPOINT python3 a.py", "Dockerfile:3: "),
    ],
)
def test_an_instruction_that_needs_an_engine_is_an_error_with_the_line(
    text: str, message: str
) -> None:
    with pytest.raises(DockerfileTooMuch, match=message) as raised:
        command(text, location="Dockerfile")
    assert raised.value.hint
