"""The gateway's responses match its description in `/openapi.json`."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from funker.deploy.keys import create_key
from tests.integration.local.conftest import Machine
from tests.ports import free_port


def test_fuzzed_requests_get_only_documented_responses_and_no_server_error(
    machine: Machine,
) -> None:
    port = free_port()
    # Without `remote_deploy`, or the requests would deploy and scale functions again and again.
    machine.backend.up({"FUNKER_HTTP": str(port)})
    # The function accepts every request.
    code = "def handle(request): return request.path"
    machine.deploy(code, isolation="process", preload=True, slots=4, scale={"min": 1, "max": 2})
    token = create_key(machine.backend, "tester", call=["*", "funker.fleet"], serve=[]).token
    # A response that follows a log never ends.
    (machine.sources / "schemathesis.toml").write_text('[parameters]\n"query.follow" = "false"\n')
    done = subprocess.run(
        [
            Path(sys.executable).with_name("schemathesis"),
            "run",
            f"http://127.0.0.1:{port}/openapi.json",
            f"--header=Authorization: Bearer {token}",
            # A function accepts all methods. A valid request may name a missing function.
            "--exclude-checks=unsupported_method,positive_data_acceptance",
            "--phases=examples,coverage,fuzzing",
            "--max-examples=10",
            "--seed=1",
            "--continue-on-failure",
            "--no-color",
        ],
        cwd=machine.sources,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
