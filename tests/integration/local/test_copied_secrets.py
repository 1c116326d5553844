"""Secret files in a source, with real commands on the local backend."""

import contextlib
import os
import pty
import subprocess

import pytest

from tests.command_line import FUNKER
from tests.ports import free_port

REFUSAL = "files that may hold secrets would be copied into the function: tls.key"
LISTING = "import os\ndef handle(): return os.listdir()\n"
PROJECT = """
name: site
secrets:
  pay-token: {environment: PAY_TOKEN}
functions:
  site: {source: ., secrets: [pay-token]}
"""


def output_on_a_terminal(words, *, env, cwd):
    terminal, device = pty.openpty()
    env = {**env, "TERM": "xterm", "NO_COLOR": "", "COLUMNS": "40"}
    streams = {"stdin": device, "stdout": device, "stderr": device}
    with subprocess.Popen([FUNKER, *words], env=env, cwd=cwd, **streams) as process:
        os.close(device)
        shown = b""
        with contextlib.suppress(OSError):  # the end of a terminal's output is an error
            while chunk := os.read(terminal, 4096):
                shown += chunk
    os.close(terminal)
    assert process.returncode == 0, shown
    return " ".join(shown.decode().split())


def test_a_project_deploy_leaves_out_its_dotenv_and_refuses_other_secrets(shared_machine):
    source = shared_machine.write(LISTING, "site", _env="PAY_TOKEN=made-up\n", funker_yaml=PROJECT)
    (source / "tls.key").write_text("00ff")
    refused = shared_machine.funker("deploy", cwd=source)
    assert (refused.code, REFUSAL in refused.stderr) == (2, True)

    (source / ".dockerignore").write_text("!tls.key\n")
    (source / "packages.txt").write_text("curl\n")
    # The spinner would shorten a progress message to one line, and then erase it.
    shown = output_on_a_terminal(["deploy"], env=shared_machine.environ, cwd=source)
    assert "the local backend doesn't install curl; install them yourself" in shown
    assert {".env", "tls.key"} & {*shared_machine.call("site")} == {"tls.key"}
    (source / ".dockerignore").unlink()

    (source / ".gitignore").write_text("*.key\n")
    assert "tls.key" not in shared_machine.funker.ok("deploy", cwd=source).stderr
    assert "tls.key" not in shared_machine.call("site")


@pytest.mark.parametrize(
    ("code", "options"),
    [
        ("open('rates.csv')\ndef handle(): ...", []),
        ("def handle(): open('rates.csv')", []),
        ("def handle(): ...", ["--build-command", "cat rates.csv"]),
        ("", ["--port", "PORT", "--command", "cat rates.csv"]),
    ],
    ids=["start", "call", "build", "web app"],
)
def test_an_error_says_that_a_missing_file_was_left_out(shared_machine, code, options):
    source = shared_machine.write(code, "rates", rates_csv="1", _gitignore="*.csv")
    options = [str(free_port()) if word == "PORT" else word for word in options]
    done = shared_machine.funker("deploy", ".", *options, cwd=source)
    if done.code == 0:
        done = shared_machine.funker("call", "rates", cwd=source)
    assert "rates.csv was left out, because git ignores it" in done.stderr


def test_run_leaves_out_the_same_files(command):
    source = command.write("import os\ndef handle(): os.stat('.env')")
    (source / ".env").write_text("A=b\n")
    assert ".env was left out" in command.run("run", source, "--call", "{}").stderr
    (source / ".dockerignore").write_text("!.env\n")
    assert command.run("run", source, "--call", "{}").code == 0


def test_dev_refuses_a_secret_that_appears_and_goes_on_without_it(command):
    source = command.write(LISTING)
    process = command.start("dev", source)
    (source / "tls.key").write_text("00ff")
    command.wait_for_stderr(REFUSAL)
    (source / "tls.key").unlink()
    command.write(f"{LISTING}# edited\n")
    command.wait_for_stderr("is up again")
    process.terminate()
    command.wait_for_exit(process)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_dockerfiles_own_ignore_file_applies(command, encoding):
    source = command.write(LISTING)
    (source / "Dockerfile").write_text("FROM\tfunker-python\r\nCOPY . .\r\n", encoding)
    (source / "Dockerfile.dockerignore").write_text(".env\n")
    (source / ".env").write_text("A=b\n")
    done = command.run("run", source, "--call", "{}")
    assert "handler.py" in done.json
    assert ".env" not in done.stdout + done.stderr


def test_a_snapshot_is_checked_for_files_that_its_dockerfile_would_not_copy(command):
    source = command.write("FROM a\nCOPY public .\n", file="Dockerfile")
    (source / "tls.key").write_text("00ff")
    refused = command.run("run", source, "--command", "ls", "--call", "{}")
    assert (refused.code, REFUSAL in refused.stderr) == (2, True)


def test_exclude_is_refused_except_for_a_command_in_development(command):
    source = command.write("FROM funker-python\nCOPY \\\n --exclude=a . .\n", file="Dockerfile")
    refused = command.run("run", source, "--call", "{}")
    assert refused.code == 2
    assert "Dockerfile:2: this instruction needs a Docker engine" in refused.stderr
    assert command.run("run", source, "--command", "true", "--call", "{}").code == 0
    refused = command.run("build", source, "--command", "true", "--backend", "local")
    assert refused.code == 2
    assert "Dockerfile:2: the local backend can't apply `--exclude`" in refused.stderr


def test_a_command_runs_without_the_build_settings_and_their_secret(command):
    source = command.write("FROM node:22\nRUN false\n", file="web.Dockerfile")
    (source / "token").write_text("s3cr3t")
    options = ["--dockerfile", source / "web.Dockerfile", "--target", "web", "--command", "ls"]
    options += ["--build-secret", f"id=a,src={source}/token", "--build-secret", "id=b,env=UNSET"]
    ran = command.run("run", source, *options, "--call", "{}")
    assert (ran.code, ran.stdout.split()) == (0, ["web.Dockerfile"]), ran
    assert "so this is ignored: --dockerfile, --target, --build-secret" in ran.stderr
