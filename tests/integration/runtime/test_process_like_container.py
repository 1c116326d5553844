"""Without `preload`, a handler gives the same results with `process` as with `container`."""

from __future__ import annotations

import sys

import pytest

import funker
from funker_runtime.sandbox import private_tmp

#: By name, a handler's code and the result of each of its calls.
HANDLERS = {
    "global state": ("calls = []\ndef handle():\n calls.append(1)\n return len(calls)", 1),
    "an open file": (
        "file = open('handler.py')\ndef handle(): return file.read(4)",
        "file",
    ),
    "a connection": (
        (
            "import socket\na, b = socket.socketpair()\n"
            "def handle():\n a.send(b'xy')\n return b.recv(1).decode()"
        ),
        "x",
    ),
    "shared memory": (
        "import mmap\nmemory = mmap.mmap(-1, 1)\ndef handle():\n memory[0] += 1\n return memory[0]",
        1,
    ),
    "a thread": (
        (
            "import queue, threading\nitems = queue.Queue(1)\n"
            "threading.Thread(target=lambda: [*map(items.put, range(9))], daemon=True).start()\n"
            "def handle(): return [items.get(timeout=9) for _ in range(4)]"
        ),
        [0, 1, 2, 3],
    ),
    "a relative path": ("import os\ndef handle(): return os.path.exists('reporting.py')", True),
    "a temporary file from the import": (
        (
            "import tempfile\nfile = tempfile.NamedTemporaryFile()\n"
            "def handle(): return open(file.name).read()"
        ),
        "",
    ),
    "an event loop": (
        "import asyncio\nasync def handle(): return await asyncio.to_thread(abs, -1)",
        1,
    ),
    "a process pool": (
        (
            "from multiprocessing import get_context\n"
            "def handle():\n with get_context('fork').Pool(1) as pool: return pool.map(abs, [-1])"
        ),
        [1],
    ),
}


@pytest.fixture(params=["container", "process"])
def start(request, start_replica):
    def start(code, **variables):
        return start_replica(code, FUNKER_ISOLATION=request.param, FUNKER_PRELOAD="", **variables)

    return start


@pytest.fixture
def start_process(start_replica):
    return lambda code, **options: start_replica(
        code, FUNKER_ISOLATION="process", FUNKER_PRELOAD="", **options
    )


@pytest.mark.parametrize("name", HANDLERS)
def test_each_call_gets_what_the_import_has_made_anew(start, name):
    code, expected = HANDLERS[name]
    function = start(code)
    assert [function() for _ in range(3)] == [expected] * 3


def test_a_generator_from_the_import_does_not_repeat_its_numbers(start):
    function = start("import random\nrng = random.Random()\ndef handle(): return rng.random()")
    assert len({function() for _ in range(3)}) == 3


def test_a_function_s_module_hides_a_standard_one(start):
    function = start("def handle(): return __name__", file="uuid.py", FUNKER_HANDLER="uuid:handle")
    assert function() == "uuid"


def test_the_module_is_imported_before_the_call_arrives(start_process, reports):
    function = start_process("from reporting import report\nreport('imported')\ndef handle(): pass")
    assert reports.wait() == "imported"
    function()
    assert reports.wait() == "imported"


def test_each_call_has_an_empty_tmp(start_process):
    if not private_tmp.is_possible():
        pytest.skip("this machine allows no mount namespaces")
    function = start_process(
        """
        import os

        def handle():
            found = os.path.lexists("/tmp/scratch")
            os.makedirs("/tmp/scratch/locked", mode=0)
            return found, os.access("handler.py", os.W_OK)
        """
    )
    assert [function() for _ in range(3)] == [(False, False)] * 3


@pytest.mark.parametrize(
    ("second_import", "message"), [("1 / 0", "division by zero"), ("time.sleep(99)", "longer than")]
)
def test_a_later_import_that_fails_or_hangs_ends_the_replica(
    start_process, tmp_path, second_import, message
):
    (marker := tmp_path / "marker").mkdir()
    code = f"""
        import os, time
        if os.listdir({str(marker)!r}): {second_import}
        def handle(): open({str(marker / "x")!r}, "w").close()
    """
    function = start_process(code, FUNKER_WRITABLE=str(marker), FUNKER_LOAD_TIMEOUT="3s")
    function()
    assert function.next_exit().status == 1
    with pytest.raises(funker.InitFailed, match=message):
        function()


@pytest.mark.parametrize(
    ("code", "options", "message"),
    [
        ("def handle(): pass", {"FUNKER_SLOTS": "2"}, "one slot, unless FUNKER_PRELOAD"),
        (
            "import funker\nfunker.handle(abs)",
            {"command": [sys.executable, "handler.py"]},
            "--preload",
        ),
    ],
)
def test_what_would_share_state_between_calls_is_refused(start_process, code, options, message):
    with pytest.raises(funker.InitFailed, match=message):
        start_process(code, **options)()
