"""Handlers from AWS Lambda write to /tmp and complete as they do there, or the deploy warns."""

import os
import re
import shutil
import subprocess
import sys
import uuid
from pathlib import Path

import pytest

from funker_runtime.sandbox import capabilities
from tests.backend_cases import local, on_backends, swarm
from tests.command_line import FUNKER
from tests.integration.local.conftest import TemporaryMachine

# Each handler returns whether the file existed, or "denied".
PYTHON = """
import os, funker

@funker.from_lambda
def handle(event, context):
    existed = os.path.exists(event["path"])
    try:
        open(event["path"], "w").close()
    except OSError:
        return ["denied"]
    return [existed]
"""
JAVASCRIPT = """
import fs from 'node:fs'

export const handle = {fromLambda: async ({path}) => {
  const existed = fs.existsSync(path)
  try { fs.writeFileSync(path, '') } catch { return ['denied'] }
  return [existed]
}}
"""
SOURCES = {"handler.py": PYTHON, "handler.mjs": JAVASCRIPT}
OWN, SHARED, DENIED = [False, False], [False, True], ["denied", "denied"]
#: Runs a command whose unshare(2) fails, as under Docker's seccomp profile.
WITHOUT_NAMESPACES = """
import ctypes, errno, os, platform, sys
from funker_runtime.sandbox import seccomp as bpf
unshare = {"x86_64": 272, "aarch64": 97}[platform.machine()]
refusal = bpf._when(unshare, [bpf._refuse(errno.EPERM)])
code = [bpf._load(bpf._NUMBER), *refusal, bpf._instruction(bpf._RET, bpf._ALLOW)]
libc = ctypes.CDLL(None)
libc.prctl(bpf._PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
bpf._set_filter(libc, b"".join(code))
os.execv(sys.argv[1], sys.argv[1:])
"""


def write(platform, file, code):
    if file.endswith(".mjs") and not shutil.which("node"):
        pytest.skip("needs Node.js")
    source = platform.sources / f"lambda-{uuid.uuid4().hex[:8]}"
    source.mkdir()
    (source / file).write_text(code)
    return source


def write_twice(platform, name, path):
    return [platform.funker.ok("call", name, f"path={path}").json[0] for _ in range(2)]


def require_namespaces():
    command = ["unshare", "--mount", *(["--map-current-user"] if os.geteuid() else []), "true"]
    if subprocess.run(command, check=False).returncode:
        pytest.skip("needs mount namespaces")


@pytest.fixture
def path():
    path = Path(f"/tmp/{uuid.uuid4()}.pdf")
    yield path
    path.unlink(missing_ok=True)


@pytest.mark.parametrize("file", SOURCES)
@on_backends(
    ("isolation", "expected"),
    [
        local("container", OWN, id="container"),
        local("process", OWN, id="process"),
        local("none", SHARED, id="none"),
        swarm("container", OWN, id="container"),
        swarm("process", OWN, id="process"),
        swarm("process --preload", DENIED, id="preload"),
        swarm("none", SHARED, id="none"),
    ],
)
def test_an_isolated_call_has_its_own_tmp_or_the_deploy_warns(
    platform, isolation, expected, file, path
):
    if platform.backend.name == "local":
        require_namespaces()
    source = write(platform, file, SOURCES[file])
    options = f"--isolation={isolation} --max=1".split()
    done = platform.funker.ok("deploy", *options, source, timeout=300)
    assert ("Write to the directory in TMPDIR" in done.stderr) == (expected == DENIED)
    assert write_twice(platform, source.name, path) == expected
    assert not path.exists()


def funker_without_namespaces(machine, *words):
    command = [sys.executable, "-c", WITHOUT_NAMESPACES, FUNKER, *words]
    done = subprocess.run(command, env=machine.environ, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done


@pytest.fixture(scope="module")
def restricted_machine():
    with TemporaryMachine() as machine:
        funker_without_namespaces(machine, "up", "--backend=local", "--http=off")
        yield machine


@pytest.mark.parametrize("file", SOURCES)
@pytest.mark.parametrize(
    ("isolation", "expected", "warning"),
    [
        ("container", SHARED, "share this machine's /tmp"),
        ("process", DENIED, "can't write to /tmp"),
        ("none", SHARED, "share this machine's /tmp"),
    ],
)
def test_without_namespaces_the_deploy_warns(
    restricted_machine, isolation, expected, warning, file, path
):
    source = write(restricted_machine, file, f"{SOURCES[file]}\n'/tmp'")
    words = ("deploy", f"--isolation={isolation}", source)
    assert warning in funker_without_namespaces(restricted_machine, *words).stderr
    assert write_twice(restricted_machine, source.name, path) == expected


def test_a_call_with_its_own_tmp_is_still_sandboxed(platform):
    require_namespaces()
    ledger = platform.sources / "ledger"
    ledger.mkdir()
    at_import = "os.makedirs('/tmp/work/pages'); open('/tmp/model', 'w').close()"
    source = write(platform, "handler.py", f"{PYTHON}\n{at_import}")
    platform.funker.ok(
        "deploy", "--isolation=process", "--preload", f"--writable={ledger}", "--max=1", source
    )
    expected = {
        "/tmp/work/pages/1": OWN,
        "in-its-directory": OWN,
        "/tmp/model": DENIED,
        platform.root / "planted": DENIED,
        ledger / "entry": SHARED,
    }
    assert {path: write_twice(platform, source.name, path) for path in expected} == expected
    assert (ledger / "entry").exists()


@pytest.mark.parametrize("isolation", ["container", "process"])
def test_a_call_with_its_own_tmp_keeps_its_volumes(platform, isolation, path):
    require_namespaces()
    source = write(platform, "handler.py", PYTHON)
    targets = [f"/{source.name}", f"/tmp/{source.name}"]
    mounts = [f"--mount=source={source.name}-{n},target={at}" for n, at in enumerate(targets)]
    platform.funker.ok("deploy", f"--isolation={isolation}", "--max=1", *mounts, source)
    expected = {path: OWN, **{f"{target}/entry": SHARED for target in targets}}
    assert {path: write_twice(platform, source.name, path) for path in expected} == expected


def test_a_call_loses_the_capability_that_mounted_its_tmp(platform):
    code = "import funker\nhandle = funker.from_lambda(lambda *_: open('/proc/self/status').read())"
    source = write(platform, "handler.py", code)
    platform.funker.ok("deploy", "--isolation=process", "--preload", source)
    permitted = re.search(r"CapPrm:\s*(\w+)", platform.call(source.name))[1]
    assert not int(permitted, 16) & 1 << capabilities.SYS_ADMIN


COMPLETIONS = """
const cases = {
  never: () => setTimeout(() => {}, 10),
  later: (context) => setTimeout(() => context.succeed('later'), 10),
  nan: (context) => context.succeed({a: NaN, b: undefined, c: [undefined]}),
  fatal: (context) => context.succeed(console.fatal('the end')),
  fail: (context) => context.fail(),
  errorLike: (context) => context.fail({name: 'Gone', message: 'no order', stack: 'Gone'}),
}
export const handle = {fromLambda: (event, context) => { cases[event.case](context) }}
"""


@pytest.mark.parametrize("isolation", ["none", "process"])
def test_a_javascript_handler_completes_as_on_lambda(platform, isolation):
    source = write(platform, "handler.mjs", COMPLETIONS)
    platform.funker.ok("deploy", "--public", f"--isolation={isolation}", source)

    def call(case):
        return platform.call(source.name, case=case)

    results = [call(case) for case in ("never", "later", "nan", "fatal")]
    assert results == [None, "later", {"a": None, "c": [None]}, None]
    for case, message in {"fail": "handled", "errorLike": "Gone: no order"}.items():
        assert message in platform.funker("call", source.name, f"case={case}").stderr


def test_a_posted_event_becomes_a_job_whose_result_has_lambdas_numbers(platform):
    code = "import funker, decimal\nhandle = funker.from_lambda("
    code += "lambda event, _: [decimal.Decimal(n) for n in event['Records']], payload='event')"
    source = write(platform, "handler.py", code)
    platform.funker.ok("deploy", "--public", "--isolation=none", source)
    assert platform.request(f"/async-function/{source.name}", '{"Records": ["1.5"]}')[0] == 202
    (job,) = platform.funker.ok("jobs", "ls", "-o", "name").stdout.split()
    assert platform.funker.ok("jobs", "result", job).json == [1.5]
