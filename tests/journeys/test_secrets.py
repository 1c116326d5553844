"""A project with passwords in `.env`: they can be changed, and are never printed."""

from __future__ import annotations

import pytest

from funker.protocol.errors import CallError
from tests.backend_cases import on_both_backends
from tests.journeys.test_steps import call_jobs_api, submit, until_job
from tests.waiting import until

MARKER = "zq7marker"
HANDLER = """
import os
assert "broken" not in os.environ["DB"], os.environ["DB"]
def handle():
    return open(os.environ.get("WEBHOOK_FILE", "/run/secrets/webhook")).read()
"""
#: Steps that fail at the same time, with the secret in their errors.
STEPS = {
    "handler.py": """
import asyncio, os
from funker import aio
async def handle():
    await asyncio.gather(*(aio.step(name, int, os.environ["DB"]) for name in "abc"))
""",
    "handler.mjs": """
export default (_, {step}) => Promise.all([..."abc"].map((name) => step(name, () => BigInt(process.env.DB))))
""",  # noqa: E501
}
#: Handlers that fail with a secret at their offset from a size limit of the message or the output.
CUTTING = {
    "handler.py": """
import os
def handle(offset):
    print(os.environ["DB"].ljust(8192 + offset, "."), end="", flush=True)
    raise ValueError("x" * (2000 - len("ValueError: ") - offset) + os.environ["DB"])
""",
    "handler.mjs": """
export default ({offset}) => {
  process.stdout.write(process.env.DB.padEnd(8192 + offset, "."))
  throw new Error("x".repeat(2000 - "Error: ".length - offset) + process.env.DB)
}
""",
    "handler": """#!/bin/sh
printf "%-$((8192 + $(tr -cd 0-9)))s" "$DB" | tr " " . >&2
exit 1
""",
}
OWN_ENTRYPOINT = """
ARG FUNKER_BASE
FROM ${FUNKER_BASE}
COPY . /app
ENTRYPOINT ["/usr/bin/tini", "--", "python3", "handler.py"]
"""
VARIABLE = ("--secret", "db,type=env,target=DB")
PROJECT = """
name: hooks
secrets: {{webhook: {{environment: WEBHOOK}}}}
functions:
  hook:
    source: hook
    isolation: none
    secrets: [webhook]
    env: {{DB: "postgres://me:${{PASSWORD}}@db", GREETING: {greeting}}}
    labels: {{tier: {greeting}}}
"""


def test_a_replacement_that_was_killed_before_its_restarts_is_completed(platform):
    code = "import os\nKEY = open(os.environ['KEY_FILE']).read()\ndef handle(): return KEY"
    funker = platform.funker
    funker.ok("secret", "create", "key", stdin=b"leaked")
    funker.ok("deploy", platform.write(code, "pay"), "--secret", "key", "--isolation", "none")
    for name in ("key", ".key.staged-0"):
        platform.state.write(platform.state.contents("secret") / name, b"fresh")
    replaced = funker.ok("secret", "create", "key", "--replace", "--force", stdin=b"fresh")
    assert "replaced the secret key. It is used by pay" in replaced.stderr
    until(lambda: funker.ok("call", "pay").stdout.strip() == "fresh", "the new value")
    funker.ok("rm", "-y", "pay")


@on_both_backends
def test_a_load_error_has_no_variable_in_the_status_and_is_whole_in_the_log(platform):
    source = platform.write("import os\nint(os.environ['DB'])\ndef handle(): pass", "parse")
    file = platform.sources / "parse.env"
    file.write_text(f"DB={MARKER}\n")
    funker = platform.funker
    assert funker("deploy", source, "--env-file", file).code == 1
    until(lambda: "base 10: '(hidden)'" in funker("ls", "--json").stdout, "the masked error")
    listed = funker("ls")
    assert MARKER not in listed.stdout + listed.stderr
    assert MARKER in funker.ok("logs", "parse").stderr
    funker.ok("rm", "-y", "parse")


@on_both_backends
def test_passwords_change_with_a_deploy_and_are_never_printed(platform):
    platform.write(HANDLER, "hook")
    file = platform.sources / "funker.yaml"

    def run(*words, code=0, **options):
        result = platform.funker(*words, **options)
        assert (result.code, MARKER in result.stdout + result.stderr) == (code, False), result
        return result

    def deploy(*flags, password, webhook, greeting="Hi", code=0):
        file.write_text(PROJECT.format(greeting=greeting))
        file.with_name(".env").write_text(f"PASSWORD={MARKER}-{password}\nWEBHOOK={webhook}\n")
        return run("deploy", "--file", file, *flags, code=code)

    deploy(password="old", webhook="leaked", greeting="Hello")
    refused = run("secret", "create", "webhook", "--replace", stdin=b"fresh", code=2)
    assert "nothing was replaced: a project's secret webhook is called" in refused.stderr
    assert "WEBHOOK loses a part" in deploy(password="old", webhook=f"a${MARKER}", code=2).stderr
    assert "postgres://me:(hidden)@db" in deploy(password="broken", webhook="leaked", code=1).stderr
    changes = ["env.DB: (hidden) → (hidden)", "env.GREETING: Hello → Hi", "labels.tier: Hello → Hi"]
    planned = deploy("--dry-run", password="new", webhook="fresh", code=3).stdout
    deploy(password="new", webhook="fresh")
    for output in (planned, run("diff", "hook").stdout):
        assert {line.strip() for line in output.splitlines()} >= {*changes}
    assert run("call", "hook").stdout.strip() == "fresh"
    assert "1 function unchanged" in deploy(password="new", webhook="fresh").stderr
    run("rollback", "hook")
    versions = platform.funker.ok("versions", "hook", "--json").json
    assert versions[0]["spec"]["env"]["GREETING"] == "Hello"
    run("rm", "-y", "hook")


@pytest.mark.parametrize(
    ("file", "isolation"),
    [("handler.py", "none"), ("handler.mjs", "none"), ("handler.mjs", "process")],
)
def test_the_stored_error_of_a_step_has_no_secret(platform, file, isolation):
    name = f"{file.replace('.', '-')}-{isolation}"
    (source := platform.sources / name).mkdir()
    (source / file).write_text(STEPS[file])
    platform.funker.ok("secret", "create", "db", "--replace", stdin=MARKER.encode())
    platform.funker.ok("deploy", source, "--isolation", isolation, *VARIABLE)
    job = submit(platform, name)
    status = until_job(platform, job, state="dead")
    steps = call_jobs_api(platform, do="steps", id=job)
    assert ["(hidden)" in str(step) for step in steps] == [True] * 3
    assert MARKER not in str([status, steps])
    assert f"{name} has 1 failed job" in platform.funker.ok("rm", "-y", name).stderr


@pytest.mark.parametrize(
    ("file", "isolation"),
    [
        (file, isolation)
        for file in CUTTING
        for isolation in ("container", "process", "none")
        if (file, isolation) != ("handler", "none")  # `none` needs a long-lived process
    ],
)
def test_the_error_of_a_call_has_no_part_of_a_secret_that_a_limit_has_cut(
    platform, file, isolation
):
    name = f"cut-{file.replace('.', '-')}-{isolation}"
    (source := platform.sources / name).mkdir()
    (source / file).write_text(CUTTING[file])
    (source / file).chmod(0o755)
    value = "Key=zq7first;Pwd=password1;Token=zq7last"
    platform.funker.ok("secret", "create", "db", "--replace", stdin=value.encode())
    platform.funker.ok("deploy", source, "--isolation", isolation, *VARIABLE)
    with pytest.raises(CallError) as raised:
        platform.call(name, offset=len("Key=zq7first;"))
    error = str(raised.value.fields())
    assert "(hidden)" in error
    assert "zq7" not in error
    platform.funker.ok("rm", "-y", name)


@on_both_backends
def test_a_failed_deploy_quotes_a_plain_log_without_its_secrets(platform):
    funker = platform.funker
    funker.ok("secret", "create", "db", "--replace", stdin=MARKER.encode())
    source = platform.write("import os\nprint('uses', os.environ['DB'])\n1 / 0", "plain")
    failed = funker("deploy", source, "--env", "FUNKER_LOG=plain", *VARIABLE)
    assert (failed.code, MARKER in failed.stderr) == (1, False)
    assert "uses (hidden)" in failed.stderr
    assert f"uses {MARKER}" in funker.ok("logs", "plain").stdout
    funker.ok("rm", "-y", "plain")


@on_both_backends
def test_the_release_command_of_an_image_with_its_own_entrypoint_is_masked(platform):
    funker = platform.funker
    funker.ok("secret", "create", "db", "--replace", stdin=MARKER.encode())
    source = platform.write("import funker\nfunker.handle(lambda: 1)", "own")
    (source / "Dockerfile").write_text(OWN_ENTRYPOINT)
    release = "echo uses $(cat ${DB_FILE:-/run/secrets/db}); exit 3"
    failed = funker("deploy", source, "--secret", "db", "--release-command", release)
    assert (failed.code, MARKER in failed.stderr) == (1, False)
    assert "uses (hidden)" in failed.stderr
    assert "exited with status 3" in failed.stderr
