"""Each limit in the sandbox's guide is exact: code may reach the limit, and may not exceed it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.journeys.conftest import Platform
from tests.journeys.sandbox import Sandbox, send

GUIDE = Path(__file__).resolve().parents[2] / "examples/sandbox/README.md"
MIB = 1 << 20
#: The limits in the guide's tables, in their base units, by the beginning of the row's text.
LIMITS = {
    name: int(number.replace(",", "")) * (MIB if unit else 1)
    for name, number, unit in re.findall(
        r"^\| ([^|,:]+)[^|]* \| ([\d,]+)( MiB)?\b", GUIDE.read_text("utf-8"), re.MULTILINE
    )
}
#: Long enough for several of the supervisor's checks.
HOLD = "\nimport time; time.sleep(1)"
#: By name: a row of the guide, code that uses the amount `n`, and a part of the error.
USES = {
    "files": ("entries", "for i in range(n): open(str(i), 'w').close()", "quota"),
    "directories": ("entries", "for i in range(n): os.mkdir(str(i))", "quota"),
    "links": ("entries", "for i in range(n): os.symlink('a', str(i))", "quota"),
    "pipes": ("entries", "for i in range(n): os.mkfifo(str(i))", "quota"),
    "one file": ("size of all files", "with open('a', 'wb') as f: f.write(bytes(n))", "64 MiB"),
    "two files": (
        "size of all files",
        "open('a', 'wb').write(b'a'); open('b', 'wb').truncate(n - 1)",
        "quota",
    ),
    "a file without a name": (
        "size of all files",
        (
            "import tempfile\nopen('a', 'wb').write(b'a')\n"
            f"f = tempfile.TemporaryFile(); f.truncate(n - 1){HOLD}"
        ),
        "quota",
    ),
    "path": (
        "length of a path",
        "os.makedirs('a/' * 400 + 'b' * (n - 800))",
        "A path may have",
    ),
    "output": ("printed output", "print('x' * (n - 1))", "printed more than"),
    "threads": (
        "threads",
        (
            "import threading\nfor _ in range(n):\n"
            f"  threading.Thread(target=threading.Event().wait).start(){HOLD}"
        ),
        "threads",
    ),
    "open files": ("open files", "fds = [os.open('.', os.O_RDONLY) for _ in range(n)]", "be open"),
}
#: Ways to change the file at `path`.
CHANGES = (
    "os.chmod(path, 0o777)",
    "os.chmod(os.open(path, os.O_PATH), 0o777)",
    "os.chmod('kept', 0o777, dir_fd=os.open(os.path.dirname(path), os.O_PATH))",
    "os.symlink(path, 'link'); os.chmod('link', 0o777)",
    "os.chmod(os.path.relpath(path), 0o777)",
    "os.chmod(os.path.dirname(path), 0o777)",
    "import posix; posix.chmod(path, 0o777)",
    "import posix; posix.chmod('kept', 0o777, dir_fd=os.open(os.path.dirname(path), os.O_PATH))",
    "os.chown(path, os.getuid(), os.getgid())",
    "os.lchown(path, os.getuid(), os.getgid())",
    "os.utime(path, (1, 1))",
    "import posix; posix.utime(path)",
    "os.setxattr(path, 'user.note', b'a')",
    "os.truncate(path, 0)",
    "os.link(path, 'link')",
    "os.rename(path, 'mine')",
    "os.remove(path)",
    "open(path, 'a')",
    "open(path + '2', 'w')",
    "os.mkdir(path + '2')",
    "open(path)",
    "os.listdir(os.path.dirname(path))",
)


@pytest.fixture(scope="module")
def sandbox(platform: Platform) -> Iterator[Sandbox]:
    with Sandbox(platform, "limited", with_sessions=True) as deployed:
        yield deployed


@pytest.mark.parametrize(("row", "code", "error"), USES.values(), ids=USES)
def test_code_may_reach_a_limit_and_not_exceed_it(sandbox, row, code, error):
    limit = LIMITS[row]
    assert sandbox.run(f"import os\nn = {limit}\n{code}").get("error") is None
    assert error in sandbox.run(f"import os\nn = {limit + 1}\n{code}")["error"]


def test_the_code_can_use_the_full_memory_limit(sandbox):
    assert "error" not in sandbox.run(f"len(bytes({LIMITS['memory'] - 4 * MIB}))")
    assert "MemoryError" in sandbox.run(f"len(bytes({LIMITS['memory'] + 4 * MIB}))")["error"]


def test_code_is_stopped_at_the_default_time_limit(sandbox):
    seconds = LIMITS["run time"]
    code = f"import time\ntime.sleep({seconds - 2}); print('alive'); time.sleep(4)"
    result = sandbox.run(code)
    assert (result["output"], f"longer than {seconds} s" in result["error"]) == ("alive\n", True)


def test_files_in_a_directory_without_read_permission_count(sandbox):
    code = (
        "import os\nos.mkdir('a', 0o300)\n"
        f"for i in range({LIMITS['entries']}): open(f'a/{{i}}', 'w').close()"
    )
    assert "was stopped" in sandbox.run(code)["error"]


def test_disk_space_cant_be_reserved_beyond_the_size_of_a_file(sandbox):
    code = (
        "import ctypes, os\nfd = os.open('a', os.O_CREAT | os.O_RDWR)\nsize = ctypes.c_long\n"
        "ctypes.CDLL(None).fallocate(fd, 1, size(0), size(1 << 20))\nos.fstat(fd).st_blocks"
    )
    assert sandbox.run(code)["value"] == "0"


def test_long_output_and_values_are_truncated_in_the_middle(sandbox):
    limit = LIMITS["each text in a result"]
    assert sandbox.run(f"print('x' * {limit - 1})")["output"] == "x" * (limit - 1) + "\n"
    result = sandbox.run(f"print('x' * {limit})\n'x' * {limit - 1}")
    assert "… 1 characters left out …" in result["output"]
    assert "… 1 characters left out …" in result["value"]


def test_a_result_includes_files_up_to_its_size_limit(sandbox):
    limit = LIMITS["files in a result"]
    code = f"open('a', 'wb').write(b'\\xff' * {limit}); open('b', 'w').write('b')"
    files = sandbox.run(code)["files"]
    assert files["a"].startswith("data:")
    assert files["b"] == "(1 bytes, which don't fit into the answer)"


def test_a_result_lists_files_up_to_its_limit(sandbox):
    limit = LIMITS["files listed in a result"]
    code = f"for i in range({limit + 2}): open(str(i), 'w').close()"
    result = sandbox.run(code, session="new")
    assert result["session_files"][limit:] == [*result["downloads"]][limit:] == ["… and 2 more"]


def test_uploads_may_fill_a_session_and_not_exceed_it(sandbox):
    _, url = sandbox.new_session()
    size = LIMITS["one upload"]
    assert send("PUT", f"{url}a", bytes(size + 1)).status == 413
    for number in range(LIMITS["size of all files"] // size):
        assert send("PUT", f"{url}{number}", bytes(size)).status == 201
    assert send("PUT", f"{url}a", b"a").status == 413
    assert send("PUT", f"{url}0", b"replaced").status == 201
    assert send("PUT", f"{url}a", b"a").status == 201


def test_the_directories_of_an_upload_count(sandbox):
    code = f"import os\nfor i in range({LIMITS['entries'] - 2}): os.mkdir(str(i))"
    url = sandbox.run(code, session="new")["upload_url"]
    assert send("PUT", f"{url}a/b/c", b"c").status == 413
    assert send("PUT", f"{url}a/b", b"b").status == 201


@pytest.mark.parametrize("change", CHANGES)
def test_code_cant_touch_a_file_outside_its_directory(sandbox, change):
    """The file is in another session, so the function's user owns it, and may write to it."""
    handle, url = sandbox.new_session()
    send("PUT", f"{url}kept", b"kept")
    start = f"import os\npath = {str(sandbox.directory_of(handle) / 'files/kept')!r}\n"
    inspect = f"{start}[os.stat(p).st_ctime_ns for p in (path, os.path.dirname(path))]"
    before = sandbox.run(inspect)["value"]
    assert re.search(r"Errno (13|18|95)\]", sandbox.run(start + change)["error"])
    assert sandbox.run(inspect)["value"] == before
    assert send("GET", f"{url}kept").body == b"kept"
