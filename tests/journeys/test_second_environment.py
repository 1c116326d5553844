"""The local controller runs from one virtual environment, and the command from another."""

import subprocess
import sys
import sysconfig
from pathlib import Path

from funker.spec import signature

HANDLER = """
import funker

@funker.typed
def handle(id: int) -> list[str]: ...
"""


def test_a_deploy_runs_the_function_s_python_with_the_controller_s_runtime(
    local_platform, tmp_path
):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path], check=True)
    packages = Path(sysconfig.get_path("purelib", vars={"base": tmp_path}))
    packages.rmdir()
    packages.symlink_to(sysconfig.get_path("purelib"))
    source = local_platform.write(HANDLER, "names")
    options = "--isolation=none", "--release-command=python3 -c 'import funker'"
    subprocess.run(
        [tmp_path / "bin/python", "-P", "-m", "funker.cli.main", "deploy", source, *options],
        env=local_platform.environ,
        check=True,
    )
    (function,) = local_platform.backend.functions()
    assert signature.read(function.labels).result_schema["items"] == {"type": "string"}
