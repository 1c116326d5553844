"""Processes with many connections raise the limit of 1024 open files that Docker 29 gives them."""

from __future__ import annotations

import resource
import subprocess
import sys

import pytest

from funker.util.open_files import MAX_OPEN_FILES
from tests.waiting import until

HARD = resource.getrlimit(resource.RLIMIT_NOFILE)[1]


@pytest.mark.skipif(HARD <= 1024, reason="the hard limit on open files is too low")
@pytest.mark.parametrize("module", ["funker_runtime", "funker.router"])
def test_a_process_raises_its_limit_on_open_files(module, tmp_path):
    (tmp_path / "handler.py").write_text("def handle(): pass")
    variables = {
        "FUNKER_FUNCTION": "chat",
        "FUNKER_ROUTER": "direct",
        "FUNKER_INSECURE": "1",
        "FUNKER_LISTEN": f"ipc://@{tmp_path}/listen",
        "FUNKER_CONTROL": f"ipc://@{tmp_path}/control",
    }
    command = ["/bin/sh", "-c", 'ulimit -Sn 1024; echo; exec "$0" -m "$1"', sys.executable, module]
    with subprocess.Popen(command, cwd=tmp_path, env=variables, stdout=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            raised = (min(HARD, MAX_OPEN_FILES), HARD)
            until(lambda: resource.prlimit(process.pid, resource.RLIMIT_NOFILE) == raised)
        finally:
            process.kill()
