"""Runs Python that a language model wrote, and returns what the model needs to go on."""

import ast
import base64
import contextlib
import errno
import json
import mimetypes
import os
import resource
import select
import signal
import stat
import sys
import time
import traceback
from pathlib import Path

import restrictions

try:
    import matplotlib.pyplot as plt  # imported once, for all calls

    plt.switch_backend("agg")
except ModuleNotFoundError:  # a sandbox without plots needs no packages
    plt = None

MIB = 1 << 20
#: Limits of a run.
SECONDS = float(os.environ.get("SECONDS_OF_A_RUN", "20"))
MEMORY, DISK, OUTPUT, FILES, THREADS = 1024 * MIB, 64 * MIB, 8 * MIB, 2000, 64
#: Limits of the answer: characters of a text, and bytes of all files.
TEXT, ANSWER = 20_000, 4 * MIB
#: What the code may read, besides Python and its own directory.
READABLE = """/usr /lib /lib64 /etc/ld.so.cache /etc/localtime /dev/null /dev/urandom /dev/zero
    /proc/cpuinfo /sys/devices/system/cpu""".split()  # noqa: SIM905
#: What an error number means here.
HINTS = {
    errno.ENETUNREACH: "There is no network. Send data in `files`.",
    errno.EACCES: "Only the working directory and Python's packages are there.",
    errno.EFBIG: f"Files may have {DISK // MIB} MiB together.",
    **dict.fromkeys((errno.EPERM, errno.ENOSYS), "No other process can start, not even pip."),
}

mimetypes.init()


def handle(code: str, files: dict[str, str] | None = None) -> dict:
    """Run Python code in a fresh process without network, and return what it says.

    The answer has the printed output, the value of the last line, new files, and plots of
    matplotlib as pictures. Nothing stays for the next run, and no package can be installed.

    Args:
        code: Python. End with an expression to get its value.
        files: Files to create first, by name. Text, or bytes as a data URL.
    """
    if os.environ.get("FUNKER_INTERNET") != "False" or any(Path().iterdir()):
        raise RuntimeError("the sandbox needs `--isolation process --no-internet`")
    for name, content in (files or {}).items():
        create(name, content)
    before = listed()
    output, childs_output = os.pipe()
    with open(os.memfd_create("report"), "w+") as report:
        if not (child := os.fork()):
            try:
                confine(childs_output, report.fileno())
                json.dump(run(code), report)
                report.flush()
            except BaseException:  # noqa: BLE001 - the model should read why
                traceback.print_exc()
            finally:  # this process must never answer the call
                os._exit(0)
        os.close(childs_output)
        printed, problem = watch(child, output)
        answer = {"output": brief(printed.decode(errors="replace")), **said_in(report)}
    if problem:
        return {**answer, "error": problem}
    new = {name: state[0] for name, state in listed().items() if before.get(name) != state}
    return {**answer, "files": contents(new)} if new else answer


def create(name: str, content: str) -> None:
    path = Path(name)
    if path.is_absolute() or ".." in path.parts:
        raise ValueError(f"{name}: files are named relative to the working directory")
    path.parent.mkdir(parents=True, exist_ok=True)
    kind, is_encoded, data = content.partition(";base64,")
    is_url = is_encoded and kind.startswith("data:")
    path.write_bytes(base64.b64decode(data) if is_url else content.encode())


def confine(output: int, report: int) -> None:
    """Leave this process nothing of the function's."""
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.closerange(3, report)
    os.closerange(report + 1, 1 << 16)
    sys.stdout = sys.stderr = open(1, "w", buffering=1)  # noqa: SIM115
    here = str(Path.cwd())
    os.environ.clear()
    os.environ.update(HOME=here, TMPDIR=here)
    sys.path = [here, *(path for path in sys.path if "python3" in path)]
    restrictions.read_only([*READABLE, *sys.path, f"{sys.base_prefix}/lib"])
    restrictions.one_process()
    limits = {"AS": MEMORY, "FSIZE": DISK, "NOFILE": 64, "CORE": 0}
    for name, limit in limits.items():
        resource.setrlimit(getattr(resource, f"RLIMIT_{name}"), (limit, limit))


def run(code: str) -> dict[str, str]:
    said, names = {}, {"__name__": "__main__"}
    try:
        tree = ast.parse(code, "code.py")
        last = tree.body.pop() if tree.body and isinstance(tree.body[-1], ast.Expr) else None
        exec(compile(tree, "code.py", "exec"), names)
        value = last and eval(compile(ast.Expression(last.value), "code.py", "eval"), names)
        if value is not None:
            said["value"] = brief(repr(value))
        for number in plt.get_fignums() if plt else ():
            plt.figure(number).savefig(f"plot{number}.png", dpi=80)
    except BaseException as error:  # noqa: BLE001 - the code may raise anything
        if not (isinstance(error, SystemExit) and not error.code):
            said["error"] = brief(explained(error, code.split("\n")))
    sys.stdout.flush()
    return said


def explained(error: BaseException, lines: list[str]) -> str:
    places = [
        f"line {number}: {lines[number - 1].strip()}\n"
        for frame, number in traceback.walk_tb(error.__traceback__)
        if frame.f_code.co_filename == "code.py" and number
    ]
    cause = getattr(error, "reason", error)
    hint = HINTS.get(getattr(cause, "errno", None), "")
    if isinstance(error, MemoryError):
        hint = f"A run may use {MEMORY // MIB} MiB of memory."
    return "".join([*places[-5:], *traceback.format_exception_only(error), hint]).strip()


def watch(child: int, output: int) -> tuple[bytes, str]:
    """Return what the child prints until its end, and why it didn't end by itself, if so."""
    printed, problem, began = bytearray(), "", time.monotonic()
    end, looked = os.pidfd_open(child), began
    open_ends = [output, end]
    while open_ends and not problem:
        for ready in select.select(open_ends, [], [], 0.05)[0]:
            if ready == end or not (data := os.read(output, MIB)):
                open_ends.remove(ready)
            else:
                printed += data
        if len(printed) > OUTPUT:
            problem = f"printed more than {OUTPUT // MIB} MiB"
        elif (now := time.monotonic()) > began + SECONDS:
            problem = f"ran longer than {SECONDS:g} s"
        elif now > looked + 0.05 or not open_ends:
            problem, looked = too_much(child), now
    os.kill(child, signal.SIGKILL)
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if problem:
        return printed, f"The code {problem}, and was stopped. Do less in one run."
    how = f"signal {signal.Signals(-status).name}" if status < 0 else f"status {status}"
    return printed, f"The process has ended with the {how}." if status else ""


def too_much(child: int) -> str:
    if Path(f"/proc/{child}/task").stat().st_nlink > THREADS + 2:
        return f"started more than {THREADS} threads"
    sizes = [size for size, _ in (listed() | listed("/dev/shm")).values()]
    if len(sizes) > FILES or sum(sizes) > DISK:
        return f"wrote more than {FILES} files or {DISK // MIB} MiB"
    return ""


def said_in(report) -> dict[str, str]:
    """Return the child's report, which the code may have overwritten."""
    report.seek(0)
    with contextlib.suppress(ValueError, AttributeError):
        said = json.loads(report.read(MIB)).items()
        return {name: str(text) for name, text in said if name in ("value", "error")}
    return {}


def listed(top: str = ".") -> dict[str, tuple[int, int]]:
    """Return the size and time of each file. Links could lead to what the code may not read."""
    found = {}
    for directory, _, names in os.walk(top):
        for path in (Path(directory, name) for name in names):
            with contextlib.suppress(OSError):  # the code has just removed the file
                if stat.S_ISREG((its := path.lstat()).st_mode):
                    found[str(path)] = its.st_size, its.st_mtime_ns
    return found


def contents(sizes: dict[str, int]) -> dict[str, str]:
    """Return files as text or as data URLs. `/mcp` shows a model the pictures among them."""
    found, left = {}, ANSWER
    for name, size in sorted(sizes.items()):
        if name.startswith(".") or "__pycache__" in name:
            continue
        found[name] = f"({size} bytes, which don't fit into the answer)"
        if size <= left and os.access(name, os.R_OK):
            left, data = left - size, Path(name).read_bytes()
            try:
                found[name] = brief(data.decode())
            except UnicodeDecodeError:
                kind = mimetypes.guess_type(name)[0] or "application/octet-stream"
                found[name] = f"data:{kind};base64,{base64.b64encode(data).decode()}"
    return found


def brief(text: str) -> str:
    if len(text) <= TEXT:
        return text
    return f"{text[: TEXT // 2]}\n… {len(text) - TEXT} characters left out …\n{text[-TEXT // 2 :]}"
