"""Sets up the clone: creates the virtualenv, finds or starts an engine, and runs commands.

Standard library only, because the scripts run before anything is installed.
"""

from __future__ import annotations

import fcntl
import hashlib
import itertools
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import FrameType

from private_engine import engine as private_engine
from private_engine import node_js, ownership, permission, surroundings
from private_engine.commands import run, say, works
from private_engine.debian import PYTHON
from private_engine.errors import LabError
from private_engine.state import Lab

ROOT = Path(__file__).resolve().parent.parent
SCRIPTS = ROOT / "scripts"
#: With the value `lowest`, Funker's dependencies have the lowest versions that it allows.
VERSIONS_VARIABLE = "FUNKER_VENV_VERSIONS"
HAS_LOWEST_VERSIONS = os.environ.get(VERSIONS_VARIABLE) == "lowest"
VENV = ROOT / ("build/venv-lowest" if HAS_LOWEST_VERSIONS else ".venv")
BIN = VENV / "bin"
#: The certificates that the machine trusts, which may include a company's own. uv, Poetry and npm
#: use them only if these variables say so.
CERTIFICATES = Path("/etc/ssl/certs/ca-certificates.crt")
CERTIFICATE_VARIABLES = ("NODE_EXTRA_CA_CERTS", "REQUESTS_CA_BUNDLE", "SSL_CERT_FILE")
#: Holds the fingerprint of the virtualenv's inputs. `prepare` makes a new virtualenv if the
#: fingerprint changes.
STAMP = VENV / "made-from"
#: Names the interpreter for the virtualenv, to test another version of Python.
PYTHON_VARIABLE = "FUNKER_VENV_PYTHON"
#: Installs the packages ten times as fast as pip.
UV = "uv==0.14.1"
#: Seconds for a child to clean up between SIGINT and SIGKILL.
CLEANUP_TIMEOUT_S = 90


def prepare() -> None:
    """Create the virtualenv with the project and its tools, unless it is up to date.

    Raises LabError if the creation fails, and NotPossible if a package is missing and we aren't
    root.
    """
    if sys.version_info < (3, 11):  # noqa: UP036 - this is the machine's Python, and lacks tomllib
        raise LabError(f"python3 is {sys.version.split()[0]}, and the scripts need 3.11 or later")
    VENV.mkdir(parents=True, exist_ok=True)
    lock = os.open(VENV, os.O_RDONLY)  # `venv --clear` removes all files in the directory
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        fingerprint = _fingerprint()
        # After an upgrade of the system's Python, .venv/bin/python can be a dangling link.
        usable = STAMP.exists() and (BIN / "python").exists()
        if usable and STAMP.read_text() == fingerprint:
            return
        STAMP.unlink(missing_ok=True)
        python = find_python()
        if not works(python, "-c", "import ensurepip"):  # Debian has a separate package for it
            permission.install([f"python{PYTHON}-venv"])
        say(f"making the virtualenv {VENV.name} (once)")
        run(python, "-m", "venv", "--clear", str(VENV))
        _install()
        STAMP.write_text(fingerprint)
    finally:
        os.close(lock)


def prepare_tests() -> None:
    """Like `prepare`, and link Node.js into the virtualenv, for tests that set their own PATH."""
    node = node_js.require()
    prepare()
    link = BIN / "node"
    if link.resolve() != node:
        link.unlink(missing_ok=True)
        link.symlink_to(node)


def find_python() -> str:
    """Return the interpreter for the virtualenv. Raises LabError if the machine has none."""
    name = os.environ.get(PYTHON_VARIABLE) or f"python{PYTHON}"
    if python := shutil.which(name):
        return python
    raise LabError(
        f"Funker needs Python {PYTHON}, and {name} isn't on the PATH",
        hint=f"install it, for example with `uv python install {PYTHON}`",
    )


def environment(extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the environment for children, with the virtualenv's programs first on the PATH.

    Drops PYTHONDONTWRITEBYTECODE, or hundreds of processes would compile the same modules.
    """
    kept = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
    if CERTIFICATES.exists():
        kept = dict.fromkeys(CERTIFICATE_VARIABLES, str(CERTIFICATES)) | kept
    variables = {**kept, "VIRTUAL_ENV": str(VENV), **(extra or {})}
    return variables | {"PATH": f"{BIN}{os.pathsep}{variables.get('PATH', os.defpath)}"}


@contextmanager
def compiled() -> Iterator[tuple[str, ...]]:
    """Compile a copy of the clone, as for a released image.

    Yields the beginning of a command that runs there. Raises LabError.
    """
    permission.ensure_commands({"gcc": "gcc", "python3-config": "python3-dev"})
    with tempfile.TemporaryDirectory(prefix="funker-compiled-") as copy:
        # With its history, for the tests with clients of earlier releases.
        run("git", "clone", "--quiet", "--shared", str(ROOT), copy)
        if copy_files(copy) or child("python", str(SCRIPTS / "compile"), copy):
            raise LabError("the router and the gateway can't be compiled, see above")
        yield ("env", "-C", copy, f"PYTHONPATH={copy}:{copy}/runtime/python")


def git(*arguments: str) -> str:
    """Return the output of a git command in the clone. Raises LabError."""
    # Under sudo, `git status` would otherwise leave an index that belongs to root.
    return run("git", "--no-optional-locks", "-C", str(ROOT), *arguments)


def commit() -> str:
    """Return the short hash of the clone's commit, with `+` if there are uncommitted changes."""
    has_changes = bool(git("status", "--porcelain", "--", ":!tests/records"))
    return git("rev-parse", "--short=8", "HEAD").strip() + ("+" if has_changes else "")


def files() -> list[str]:
    """Return the paths of the clone's files that git doesn't ignore."""
    names = git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    return sorted(name for name in names if (ROOT / name).is_file())


def copy_files(target: str) -> int:
    """Copy the files that git knows into a directory, and return an exit code."""
    copying = 'git ls-files -z | xargs -0 cp --parents --target-directory "$0"'
    return child("bash", "-o", "pipefail", "-c", copying, target)


def child(*command: str, env: Mapping[str, str] | None = None) -> int:
    """Run the command in the clone, print its output, and return its exit code.

    If we are interrupted, the command gets SIGINT, and SIGKILL after CLEANUP_TIMEOUT_S seconds.
    """
    process = subprocess.Popen(
        command,
        cwd=ROOT,
        env=environment(env),
        stdin=subprocess.DEVNULL,
        start_new_session=True,
    )
    try:
        return process.wait()
    except BaseException:
        process.send_signal(signal.SIGINT)
        try:
            process.wait(CLEANUP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        raise


def announce(*command: str) -> None:
    """Print a command as the user would type it."""
    print(f"$ {shlex.join(command)}", flush=True)


@contextmanager
def engine() -> Iterator[dict[str, str]]:
    """Yield the environment for an engine with a swarm: a running engine, or the lab's.

    The engine may serve production, so callers only add and remove services of their own. Raises
    NotPossible or NotAllowed if no engine runs and we may not start one.
    """
    if found := found_swarm():
        say(f"using the swarm at {found}")
        yield {"DOCKER_HOST": found}
        return
    with _lab_in_use() as lab:
        yield private_engine.environment(lab)


@contextmanager
def disposable_engine(named: str = "", *, nodes: int = 1) -> Iterator[dict[str, str]]:
    """Yield the environment for an engine on which the caller may start and remove a controller.

    This is the engine at the address `named`, or else the lab's. Raises NotAllowed if Funker is in
    use there, and NotPossible or NotAllowed if we may not start the lab.
    """
    if named:
        ownership.require_disposable(named, is_named=True)
        say(f"using the swarm at {named}")
        yield {"DOCKER_HOST": named}
        return
    with _lab_in_use(nodes) as lab:
        if not lab.temporary:  # a person has started this lab, and may be working in it
            ownership.require_disposable(lab.node(1).host)
        yield private_engine.environment(lab)


@contextmanager
def disposable_engines(
    limit: int, named: str = "", *, nodes: int = 1
) -> Iterator[tuple[dict[str, str], list[str]]]:
    """Like `disposable_engine`, but also yield the addresses of up to `limit` separate swarms.

    Only a lab can provide more than one, or several `nodes` in the first.
    """
    with disposable_engine(named, nodes=nodes) as env, ExitStack() as others:
        addresses = [env["DOCKER_HOST"]]
        if not named:
            lab = Lab.load()
            numbers = range(2, limit + 1)
            addresses += [others.enter_context(_additional_lab(lab, number)) for number in numbers]
        yield env, addresses


def found_swarm() -> str | None:
    """Return the address of the swarm that docker's client finds, unless the lab is preferred.

    Raises LabError if DOCKER_HOST names an engine without a swarm.
    """
    if private_engine.is_up(Lab.load()) and not os.environ.get("DOCKER_HOST"):
        return None
    return surroundings.swarm()


def has_swarm() -> bool:
    """Whether a swarm is running that `engine` would use.

    Raises LabError if DOCKER_HOST names an engine without a swarm.
    """
    if surroundings.swarm():
        return True
    try:
        lab = Lab.load()
        return private_engine.is_up(lab) and os.access(lab.directory, os.W_OK)
    except PermissionError:  # the lab belongs to another user
        return False


def stop_on_signals() -> None:
    """Let SIGTERM and SIGHUP unwind the stack like Ctrl-C, so that all cleanup runs."""

    def stop(received: int, _: FrameType | None) -> None:
        # Ignore further signals, or they would interrupt the cleanup.
        for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
            signal.signal(number, signal.SIG_IGN)
        sys.exit(128 + received)

    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, stop)


@contextmanager
def _lab_in_use(nodes: int = 1) -> Iterator[Lab]:
    """Yield the lab. If a script has started it, the last script that uses it takes it down."""
    lab = Lab.load()
    if not private_engine.is_up(lab):
        permission.require(private_engine=False)
    lab.users.parent.mkdir(parents=True, exist_ok=True)
    with lab.users.open("w") as users:
        fcntl.flock(users, fcntl.LOCK_SH)
        try:
            yield private_engine.up(nodes=nodes, temporary=True)
        finally:
            if Lab.load().temporary and _last_user(users.fileno()):
                private_engine.down()


@contextmanager
def _additional_lab(lab: Lab, number: int) -> Iterator[str]:
    """Start another lab for this process only, and yield the address of its engine."""
    # The directory's name includes our process ID, because other users of `lab` may start labs,
    # too.
    beside = Lab(lab.directory.with_name(f"{lab.directory.name}-{os.getpid()}-{number}"))
    own = {"FUNKER_LAB_DIR": str(beside.directory), "FUNKER_LAB_DEBIAN": lab.release.name}
    command = str(SCRIPTS / "lab")
    env = {**os.environ, **own}
    try:
        run(command, "up", "--private-engine", env=env)
        yield beside.node(1).host
    finally:
        run(command, "down", env=env)


def _last_user(users: int) -> bool:
    try:
        fcntl.flock(users, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


def _fingerprint() -> str:
    """Return a hash of everything that determines the virtualenv's contents.

    The project is installed as a link to the clone, so changes to its code don't count.
    """
    import tomllib  # not at the top: Python 3.10 lacks it, and `prepare` reports the old version

    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    # Leave out the settings of linters and tests, which are in the same file.
    inputs = {name: project.get(name) for name in ("build-system", "project")}
    inputs["python"] = os.environ.get(PYTHON_VARIABLE, PYTHON)
    inputs["hatch"] = project["tool"]["hatch"]
    digest = hashlib.sha256(json.dumps(inputs, sort_keys=True).encode())
    digest.update((ROOT / "constraints.txt").read_bytes())
    return f"{digest.hexdigest()} {ROOT}\n"


def lowest_versions(pyproject: str, constraints: str) -> list[str]:
    """Return pins of Funker's dependencies to their lower bounds, and of the tools as usual."""
    import tomllib

    project = tomllib.loads(pyproject)["project"]
    extras = project["optional-dependencies"]
    tools = {tool.partition(">=")[0] for tool in extras.pop("dev")}
    requirements = itertools.chain(project["dependencies"], *extras.values())
    return [
        *(requirement.partition(",")[0].replace(">=", "==") for requirement in requirements),
        *(pin for pin in constraints.splitlines() if pin.partition("==")[0] in tools),
    ]


def _install() -> None:
    pip = (str(BIN / "python"), "-m", "pip", "install", "--quiet", "--disable-pip-version-check")
    uv = (str(BIN / "uv"), "pip", "install", "--quiet")
    constraints = ROOT / "constraints.txt"
    project = ("-e", f"{ROOT}[dev]")
    run(*pip, UV)
    if HAS_LOWEST_VERSIONS:
        # Overrides, which pip lacks, because some tools ask for later versions than Funker does.
        pins = lowest_versions((ROOT / "pyproject.toml").read_text(), constraints.read_text())
        (VENV / "overrides.txt").write_text("\n".join(pins))
        run(*uv, "--overrides", str(VENV / "overrides.txt"), *project, env=environment())
    else:
        try:
            run(*uv, "-c", str(constraints), *project, env=environment())
        except LabError:  # uv ignores pip's settings, such as a company's index of packages
            run(*pip, "-c", str(constraints), *project)
    # Compile now. With PYTHONDONTWRITEBYTECODE set, each test process would compile the code again.
    run(str(BIN / "python"), "-m", "compileall", "-q", str(ROOT / "funker"), str(ROOT / "runtime"))
