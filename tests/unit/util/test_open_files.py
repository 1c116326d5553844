"""The limit on open files."""

from __future__ import annotations

import resource
import subprocess
import sys

import pytest

from funker.util.open_files import MAX_OPEN_FILES

PROGRAM = """
import resource, sys
from funker.util import open_files
resource.setrlimit(resource.RLIMIT_NOFILE, tuple(map(int, sys.argv[1:])))
print(open_files.raise_limit(), *resource.getrlimit(resource.RLIMIT_NOFILE))
"""
HARD = resource.getrlimit(resource.RLIMIT_NOFILE)[1]


@pytest.mark.parametrize(
    ("soft", "hard", "expected"),
    [(64, 512, 512), (512, 512, 512), (64, HARD, min(HARD, MAX_OPEN_FILES)), (HARD, HARD, HARD)],
)
def test_the_soft_limit_is_raised_as_far_as_allowed_and_never_lowered(soft, hard, expected):
    output = subprocess.check_output([sys.executable, "-c", PROGRAM, str(soft), str(hard)])
    assert [*map(int, output.split())] == [expected, expected, hard]
