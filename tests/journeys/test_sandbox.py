"""A language model's code stays in the sandbox, and `--no-internet` blocks network access."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable

import pytest

from tests.effort import by_tier
from tests.journeys.conftest import Home

pytestmark = pytest.mark.release(on="swarm")

#: What curious or careless code does, and what its model is told.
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
def run(home: Home, examples) -> Callable[..., dict]:
    source = shutil.copytree(examples / "sandbox", home.sources / "sandbox")
    # Beside all other tests, installing matplotlib takes over 5 minutes.
    if by_tier(True, release=False):
        (source / "requirements.txt").unlink()
    home.funker.ok("deploy", source, "--no-internet", "--public", "-e", "SECONDS_OF_A_RUN=4")

    def call(code: str, **files: str) -> dict:
        body = json.dumps({"code": code, "files": files})
        status, text = home.ask("/function/sandbox", body, "application/json")
        assert status == 200, text
        return json.loads(text)

    return call


@pytest.mark.smoke
def test_code_gets_files_and_gives_output_a_value_and_files(run):
    code = (
        "import asyncio, os\nprint(open('given').read())\n"
        "asyncio.run(asyncio.sleep(0)); os.symlink('/etc/passwd', 'link')\n"
        "open('made.txt', 'w').write('b')\n6 * 7"
    )
    told = run(code, given="a")
    assert (told["output"], told.get("value"), told.get("error")) == ("a\n", "42", None)
    assert told["files"] == {"made.txt": "b"}
    assert run("import os; os.listdir()")["value"] == "[]"


@pytest.mark.release
def test_plots_come_back_as_pictures(run):
    told = run("import matplotlib.pyplot as plt\nplt.plot([1, 2]); plt.title('a')")
    assert told["files"]["plot1.png"].startswith("data:image/png;base64,iVBOR")


@pytest.mark.parametrize("code", ATTEMPTS, ids=lambda code: code.splitlines()[-1][:40])
def test_an_attempt_ends_with_a_clear_error(run, code):
    assert ATTEMPTS[code] in run(code)["error"]
    assert run("print(1)") == {"output": "1\n"}


@pytest.mark.parametrize("isolation", ["process", "container"])
def test_a_function_without_internet_has_no_socket_token_or_key(home: Home, isolation):
    for file, code in OFFLINE.items():
        source = home.sources / f"{isolation}-{file.partition('.')[2]}"
        source.mkdir()
        (source / file).write_text(code)
        home.funker.ok("deploy", source, "--no-internet", "--isolation", isolation)
    keys = ["/run/secrets/*key*"]
    if home.backend.name == "local":
        keys = [str(home.state.function_key(f"{isolation}-py"))]
    assert home.funker.ok("call", f"{isolation}-py", f"keys={json.dumps(keys)}").json == {
        "socket": "[Errno 101] Network is unreachable",
        "call": "a function with `--no-internet` can't call other",
        "keys": ["[Errno 13] Permission denied"],
        "token": None,
    }
    assert home.funker.ok("call", f"{isolation}-mjs").json == ["ENETUNREACH", None]
    refused = home.funker("deploy", source, "--no-internet", "--isolation", "none")
    assert "need their sockets" in refused.stderr
