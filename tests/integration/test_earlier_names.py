"""Copies of the first release's compose.yaml can still start their processes."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.warm_python import Popen


@pytest.mark.parametrize(
    ("module", "first_line"),
    [
        ("funker.controller.router", "funker-router: serving"),
        ("funker.controller.reconciler", "funker-reconciler: started"),
    ],
)
def test_a_process_of_the_control_plane_starts_by_its_module_name_of_the_first_release(
    module: str, first_line: str, tmp_path: Path
) -> None:
    process = Popen(
        [sys.executable, "-m", module],
        env={
            **os.environ,
            "FUNKER_BACKEND": "local",
            "FUNKER_STATE_DIR": str(tmp_path),
            "FUNKER_INSECURE": "1",
            "FUNKER_LISTEN": f"ipc://{tmp_path}/router",
            "FUNKER_CONTROL": f"ipc://{tmp_path}/control",
        },
        stderr=subprocess.PIPE,
        text=True,
    )
    with process:
        assert process.stderr is not None
        assert first_line in process.stderr.readline()
        process.terminate()
