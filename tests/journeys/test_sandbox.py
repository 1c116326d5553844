"""A language model's code stays in the sandbox, and `--no-internet` blocks network access."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Iterator

import pytest

from tests.backend_cases import local, on_backends, on_both_backends, swarm
from tests.journeys.conftest import Platform
from tests.journeys.sandbox import Sandbox

#: Code that is forbidden or exceeds a limit, and a part of its error.
ATTEMPTS = {
    "open('/etc/shadow')": "Only the working directory",
    "open('/etc/passwd')": "line 1: open('/etc/passwd')\nPermissionError",
    "import os\nos.listdir('..')": "line 2: os.listdir('..')\nPermissionError",
    "import os\nopen(f'/proc/{os.getppid()}/environ')": "PermissionError",
    "import os\nos.environ['FUNKER_TOKEN']": "KeyError",
    "open('/tmp/left', 'w')": "Error",
    "import socket\nsocket.socket(socket.AF_INET)": "There is no network",
    "import socket\nsocket.socket(socket.AF_UNIX)": "There is no network",
    "import socket\nsocket.socket(socket.AF_NETLINK, socket.SOCK_RAW)": "There is no network",
    "import socket\nsocket.socketpair(type=socket.SOCK_DGRAM)": "There is no network",
    "import os\nfor _ in range(8): os.fork()": "No other process can start",
    "import subprocess\nsubprocess.run(['pip', 'install', 'x'])": "No other process can start",
    "import threading as t, time\nt.stack_size(1 << 16)\n"
    "for _ in range(99): t.Thread(target=time.sleep, args=[9]).start()\ntime.sleep(9)": "thread",
    "open('big', 'wb').write(bytes(100 << 20))": "64 MiB",
    "for n in range(999): open(str(n), 'wb').write(bytes(8 << 20))": "wrote more than",
    "while True: pass": "ran longer than 4 s",
    "for _ in range(1024): print('x' * (1 << 20))": "printed more than 8 MiB",
    "bytearray(2 << 30)": "1024 MiB of memory",
    "import ctypes\nctypes.string_at(0)": "SIGSEGV",
    "x = (": "SyntaxError",
    "import no_such_package": "No package can be installed. Available: the standard library",
    "%timeit 1": "there are no magics and no shell",
    "!ls": "there are no magics and no shell",
    "open('sales.csv')": "has no files. Uploads and the files of earlier runs",
    "open('a', 'w'); open('/mnt/data/a')": "relative to the working directory, which has a.",
    "frame.head()": "Variables and imports of earlier runs aren't kept",
    "import os\nos.kill(os.getppid(), 0)": "PermissionError",
    "import fcntl, os\nfcntl.fcntl(os.pipe()[0], fcntl.F_SETOWN, os.getppid())": "PermissionError",
    "import fcntl, socket\nfcntl.ioctl(socket.socketpair()[0], 0x8901, bytes(4))": "not permitted",
    "import os\nopen('/proc/self/environ')": "PermissionError",
    "import os\nfor n in range(9999): os.mkdir(str(n))": "2000 files and directories",
}
#: The attempts that depend on the container's user, /proc, seccomp profile or limits.
SWARM_ATTEMPTS = (
    "open('/etc/passwd')",
    "import os\nopen(f'/proc/{os.getppid()}/environ')",
    "import socket\nsocket.socket(socket.AF_INET)",
    "import os\nfor _ in range(8): os.fork()",
    "bytearray(2 << 30)",
)
#: Code, and a part of each field of its result.
SCRIPTS = {
    "unittest": (
        (
            "import unittest\nclass T(unittest.TestCase):\n"
            "  def test_it(self): self.assertEqual(1, 2)\nunittest.main()"
        ),
        {"output": "FAILED (failures=1)", "error": "SystemExit"},
    ),
    "doctest": (
        "def f():\n  '>>> f()\\n1'\nimport doctest\ndoctest.testmod()",
        {"value": "failed=1, attempted=1"},
    ),
    "pickle": (
        "import pickle\nclass A: pass\npickle.loads(pickle.dumps(A()))",
        {"value": "__main__.A"},
    ),
    "inspect": ("import inspect\nclass A: x = 1\ninspect.getsource(A)", {"value": "x = 1"}),
    "argparse": ("import argparse\nargparse.ArgumentParser().parse_args()", {"value": "()"}),
    "exit": ("import sys\nopen('a', 'w').write('b')\nsys.exit()", {"files": "{'a': 'b'}"}),
    "file left open": ("f = open('a', 'w')\nf.write('b')", {"files": "{'a': 'b'}"}),
    "own memory map": ("open('/proc/self/maps').read()", {"value": "[stack]"}),
    "display": ("display([1], 2)", {"output": "[1]\n2\n"}),
    "fence": ("```python\nx = 1\nx / 0\n```\n", {"error": "line 3: x / 0"}),
    "magics": (
        "%matplotlib inline\nif True:\n  !pip install a\n'''\n%matplotlib'''",
        {"output": "Line 3 was skipped. No package", "value": "%matplotlib"},
    ),
    "await": (
        "import asyncio\nt = asyncio.create_task(asyncio.sleep(0, 6))\n7 * await t",
        {"value": "42"},
    ),
    "media types": ("import mimetypes\nmimetypes.init()", {}),
    "name that isn't UTF-8": ("open(b'\\xff', 'w').write('b')", {"files": "udcff"}),
    "lone surrogate": ("raise ValueError('\\ud800')", {"error": "ud800"}),
    "unreadable file": (
        "import os\nopen('a', 'w').write('b')\nos.chmod('a', 0)",
        {"files": "{'a': 'b'}"},
    ),
    "modes and times": (
        (
            "import os, shutil\nopen('a', 'w').close()\n"
            "os.chmod('a', 0o750); os.utime('a', (1, 2))\n"
            "info = os.stat(shutil.copy2('a', 'b'))\noct(info.st_mode), info.st_mtime"
        ),
        {"value": "('0o100750', 2.0)"},
    ),
}
OFFLINE = {
    "handler.py": """
import glob, os, socket
import funker

def refusal(work):
    try:
        return repr(work())
    except (OSError, funker.FunkerError) as error:
        return str(error)

def handle(keys):
    files = [path for pattern in keys for path in glob.glob(pattern)]
    return {
        "socket": refusal(socket.socket),
        "call": refusal(lambda: funker.call("other")),
        "keys": sorted({refusal(lambda: open(path))[:28] for path in files}),
        "token": os.environ.get("FUNKER_TOKEN"),
    }
""",
    "handler.mjs": """
import net from "node:net"
export const handle = () => new Promise((tell) => {
  net.connect(1, "127.0.0.1").on("error", (error) => tell([error.code, process.env.FUNKER_TOKEN]))
})
""",
}


@pytest.fixture(scope="module")
def sandbox(platform: Platform) -> Iterator[Sandbox]:
    with Sandbox(platform, "sandbox", "--public", "-e", "SECONDS_OF_A_RUN=4") as deployed:
        yield deployed


@pytest.fixture(scope="module")
def run(sandbox: Sandbox) -> Callable[..., dict]:
    return lambda code, **files: sandbox.run(code, files=files)


@on_both_backends
@pytest.mark.smoke
def test_code_reads_input_files_and_returns_output_a_value_and_files(run):
    code = (
        "import asyncio, os\nprint(open('given').read())\n"
        "asyncio.run(asyncio.sleep(0)); os.symlink('/etc/passwd', 'link')\n"
        "open('made.txt', 'w').write('b')\n6 * 7"
    )
    result = run(code, given="a")
    assert (result["output"], result.get("value"), result.get("error")) == ("a\n", "42", None)
    assert result["files"] == {"made.txt": "b"}
    assert run("import os; os.listdir()")["value"] == "[]"


@pytest.mark.parametrize(("code", "expected"), SCRIPTS.values(), ids=SCRIPTS)
def test_code_behaves_as_in_a_script(run, code, expected):
    result = run(code)
    for field, part in expected.items():
        assert part in str(result.get(field)), result
    assert ("error" in result) == ("error" in expected), result


def test_a_file_of_the_call_may_have_the_name_of_a_module_of_the_sandbox(run):
    files = {"limits.py": "x = 1", "handler.py": "x = 2"}
    result = run("import limits, handler\nlimits.x + handler.x", **files)
    assert result == {"output": "", "value": "3"}


def test_a_long_text_file_is_returned_complete(sandbox):
    code = "open('rows.csv', 'w').write('é,1\\n' * 30_000)"
    assert sandbox.run(code)["files"] == {"rows.csv": "é,1\n" * 30_000}
    text, file = sandbox.call_tool(code)["content"]
    assert len(text["text"]) < 200
    assert base64.b64decode(file["resource"]["blob"]).decode() == "é,1\n" * 30_000
    zeros = sandbox.run("open('zeros', 'wb').write(bytes(4 << 20))")["files"]["zeros"]
    assert base64.b64decode(zeros.partition(",")[2]) == bytes(4 << 20)


@pytest.mark.parametrize("files", [{"a": "b"}, [{"name": "a", "content": "b"}]])
def test_a_tool_call_has_its_files_in_either_form(sandbox, files):
    result = sandbox.call_tool("open('a').read()", files=files)
    assert (result["isError"], result["structuredContent"]["value"]) == (False, "'b'")


def test_strict_providers_accept_the_schema(sandbox):
    assert "as an MCP tool" not in sandbox.deploy_output
    (tool,) = sandbox.mcp_request("tools/list")["tools"]
    assert tool["inputSchema"]["properties"]["files"]["items"]["required"] == ["name", "content"]


@pytest.mark.parametrize("code", ["print(1); 1 / 0", "print(1)\nwhile True: pass"])
def test_an_exception_or_a_timeout_is_a_tool_error_with_the_output(sandbox, code):
    result = sandbox.call_tool(code)
    assert (result["isError"], result["structuredContent"]["output"]) == (True, "1\n")


def test_the_body_of_a_request_may_be_the_code(platform: Platform, run):
    _, text = platform.request("/function/sandbox", "print(1)", "text/plain")
    assert json.loads(text) == {"output": "1\n"}


@pytest.mark.parametrize(
    ("arguments", "named"),
    [
        ({}, "`code`"),
        ({"code": "1", "sesion": "new"}, "`sesion`"),
        ({"code": "1", "session": [1]}, "session must be text"),
        ({"code": "1", "files": {"a": 1}}, "`files`"),
        ({"code": "1", "files": [{"name": "a"}]}, "`files`"),
    ],
)
def test_a_wrong_argument_is_the_callers_error(platform: Platform, run, arguments, named):
    status, text = platform.request("/function/sandbox", json.dumps(arguments), "application/json")
    assert (status, named in text) == (400, True)
    failed = platform.funker("call", "sandbox", "-d", json.dumps(arguments))
    assert (failed.code, named in failed.stdout + failed.stderr) == (1, True)


def test_sessions_need_a_directory(platform: Platform, run):
    result = platform.funker.ok("call", "sandbox", "code=pass", "session=new").json
    assert "deployed without SESSION_DIRECTORY" in result["error"]


@on_backends(
    ["code"],
    [*map(local, ATTEMPTS), *map(swarm, SWARM_ATTEMPTS)],
    ids=lambda value: value.splitlines()[-1][:40],
)
def test_forbidden_or_excessive_code_ends_with_a_clear_error(run, code):
    assert ATTEMPTS[code] in run(code)["error"]
    assert run("print(1)") == {"output": "1\n"}


@on_backends(["isolation"], [local("process"), local("container"), swarm("container")])
def test_a_function_without_internet_has_no_socket_token_or_key(platform: Platform, isolation):
    for file, code in OFFLINE.items():
        source = platform.sources / f"{isolation}-{file.partition('.')[2]}"
        source.mkdir()
        (source / file).write_text(code)
        platform.funker.ok("deploy", source, "--no-internet", "--isolation", isolation)
    keys = ["/run/secrets/*key*"]
    if platform.backend.name == "local":
        keys = [str(platform.state.function_key(f"{isolation}-py"))]
    assert platform.funker.ok("call", f"{isolation}-py", f"keys={json.dumps(keys)}").json == {
        "socket": "[Errno 101] Network is unreachable",
        "call": "a function with `--no-internet` can't call other",
        "keys": ["[Errno 13] Permission denied"],
        "token": None,
    }
    assert platform.funker.ok("call", f"{isolation}-mjs").json == ["ENETUNREACH", None]
    refused = platform.funker("deploy", source, "--no-internet", "--isolation", "none")
    assert "need their sockets" in refused.stderr
