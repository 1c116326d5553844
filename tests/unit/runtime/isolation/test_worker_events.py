"""How a worker's exit is described."""

import signal

import pytest

from funker_runtime.isolation.worker_events import describe_exit


@pytest.mark.parametrize(
    ("status", "description"),
    [
        (3 << 8, "exited with status 3"),
        (signal.SIGSEGV, "was killed by SIGSEGV"),
        (signal.SIGKILL, "was killed by SIGKILL (out of memory?)"),
        (40, "was killed by signal 40"),
    ],
)
def test_every_exit_has_a_description(status, description):
    assert describe_exit(status) == description
