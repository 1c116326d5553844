"""A build's temporary directory doesn't outlive the process."""

import subprocess
import sys

import pytest

#: The main thread exits while a daemon thread is at the stage that the second argument names.
PROGRAM = """
import sys, threading, time
from pathlib import Path
from funker.images.files.temporary_directory import temporary_directory

parent, stage = Path(sys.argv[1]), sys.argv[2]
reached = threading.Event()

def delay_removal(event, arguments):
    if event == "os.rmdir" and threading.current_thread().daemon:
        reached.set()
        time.sleep(0.3)

def build():
    with temporary_directory("build-", parent=parent) as directory:
        (directory / "Dockerfile").write_text("FROM scratch")
        if stage == "building":
            reached.set()
            time.sleep(60)

sys.addaudithook(delay_removal)
threading.Thread(target=build, daemon=True).start()
assert reached.wait(30)
"""


@pytest.mark.parametrize("stage", ["building", "removing"])
def test_the_directory_is_removed_if_the_process_exits_before_its_thread(tmp_path, stage):
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, tmp_path, stage], capture_output=True, check=False
    )

    assert (done.returncode, done.stderr) == (0, b"")
    assert list(tmp_path.iterdir()) == []
