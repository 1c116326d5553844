"""Commands, replicas and clients beside a controller of another release or protocol."""

from __future__ import annotations

import contextlib
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from funker import __version__
from funker.backends.release_check import OtherRelease, require_same_release
from funker.backends.swarm.services.components import RELEASE_LABEL
from funker.cli.command_tree import FOR_ANY_RELEASE
from funker.protocol.messages import PROTOCOL
from tests.command_line import Finished
from tests.command_tree import commands
from tests.integration.local.conftest import Machine, TemporaryMachine
from tests.journeys.installed_release import LocalInstallation, run_release, write_handler
from tests.releases import NEWEST, ROOT

ADD = "def handle(x=1, y=2): return x + y"
REFUSAL = f"the controller is from an earlier release, and this command is funker {__version__}"
LEAVES = {
    name for name, command in commands().items() if name and not getattr(command, "commands", None)
}
#: Command lines that change something. The words in capitals are replaced.
REFUSED = [
    "deploy SOURCE",
    "deploy --image other other --key KEY",
    "update add --timeout 5s",
    "dev SOURCE",
    "replay JOB",
    "rm -y add",
    "rollback add",
    "scale add=2",
    "wake add",
    "sleep add",
    "restart add",
    "restart add --key KEY",
    "exec add true",
    "open",
    "invite add",
    "mcp add",
    "map add",
    "jobs run add",
    "jobs cancel -y JOB",
    "jobs retry -y JOB",
    "jobs transfer JOB",
    "jobs rm JOB",
    "jobs rm JOB --router ROUTER",
    "jobs signal -y JOB approval",
    "jobs record -y JOB charge",
    "secret create token SOURCE/handler.py",
    "secret rm -y token",
    "keys create ann --call add",
    "keys rm ci",
    "keys rotate add",
    "volume home data node",
    "volume move -y data node",
]
#: Command lines that only read or call.
ACCEPTED = [
    "call add",
    "call add --router ROUTER",
    "submit add",
    "publish order.placed",
    "build SOURCE",
    "ls",
    "inspect add",
    "logs add",
    "calls add",
    "nodes",
    "versions add",
    "diff add",
    "jobs ls",
    "jobs inspect JOB",
    "jobs result JOB",
    "jobs steps JOB",
    "secret ls",
    "keys ls",
    "keys shared",
    "keys init",
    "volume ls",
]
#: The commands that use no local controller, and those that the tests of upgrades run.
NOT_RUN = {"new", "init", "config", "run", "push", "top", "adopt", "import"}
NOT_RUN |= {"up", "down", "backup", "restore", "rebuild"}


def command_of(line: str) -> str:
    (name,) = (name for name in LEAVES if f"{line} ".startswith(f"{name} "))
    return name


@pytest.fixture(scope="module")
def run_beside_old_controller(tmp_path_factory: pytest.TempPathFactory):
    """Runs a command line of this clone, with a local controller of the previous release."""
    with TemporaryMachine() as machine:
        site = LocalInstallation(NEWEST, machine, tmp_path_factory.mktemp("site"))
        for number in (1, 2):
            site.deploy("add", ADD, "-e", f"NUMBER={number}")
        key = site.directory / "key"
        key.write_text(site.old("keys", "create", "ci", "--call", "funker.*", "--call", "*").stdout)
        job = site.old("submit", "add").stdout.strip()
        site.old("jobs", "result", job)
        values = {
            "SOURCE": site.directory / "add",
            "KEY": key,
            "JOB": job,
            "ROUTER": machine.state.router_endpoint,
        }

        def run(line: str):
            words = re.sub(r"[A-Z]{3,}", lambda word: str(values[word[0]]), line).split()
            env = {"FUNKER_KEY_FILE": str(key)} if "--router" in words else {}
            return machine.funker(*words, env=env, cwd=site.directory, timeout=60)

        yield run


def test_the_tables_have_each_command() -> None:
    refused, accepted = ({*map(command_of, lines)} for lines in (REFUSED, ACCEPTED))
    assert refused | accepted | NOT_RUN == LEAVES
    assert (accepted | NOT_RUN) - {"run"} == FOR_ANY_RELEASE  # on a swarm, `run` deploys


@pytest.mark.parametrize("line", REFUSED)
def test_a_change_needs_a_controller_of_this_release(run_beside_old_controller, line) -> None:
    finished = run_beside_old_controller(line)
    assert REFUSAL in finished.stderr, finished
    assert (finished.code, "`funker up`" in finished.stderr) == (OtherRelease.exit_code, True)


@pytest.mark.parametrize("line", ACCEPTED)
def test_reading_and_calling_work_with_the_previous_release(run_beside_old_controller, line):
    finished = run_beside_old_controller(line)
    assert finished.code == 0, finished


@pytest.mark.parametrize(
    ("release", "remedy"), [("0.4.10", "`funker up`"), ("10.0.0", "install funker-swarm==10.0.0")]
)
def test_the_refusal_says_which_side_to_upgrade(release: str, remedy: str) -> None:
    with pytest.raises(OtherRelease, match=f"the controller is funker {release}") as raised:
        require_same_release(release)
    assert remedy in raised.value.hint


def test_the_stack_file_names_this_release() -> None:
    reconciler = YAML(typ="safe").load(ROOT / "compose.yaml")["services"]["reconciler"]
    assert reconciler["deploy"]["labels"][RELEASE_LABEL] == __version__


@contextlib.contextmanager
def later_protocol(directory: Path) -> Iterator[tuple[Machine, Callable[..., Finished]]]:
    """Yield a machine whose controller is a copy of this clone with the next protocol version."""
    for package in ("funker", "runtime"):
        shutil.copytree(
            ROOT / package, directory / package, ignore=shutil.ignore_patterns("*.so", "*.pyc")
        )
    for file in ROOT.glob("compose*.yaml"):
        shutil.copy(file, directory)
    shutil.copy(ROOT / "pyproject.toml", directory)
    messages = directory / "funker/protocol/messages.py"
    raised = f"\nPROTOCOL = {PROTOCOL + 1}\n"
    messages.write_text(messages.read_text().replace(f"\nPROTOCOL = {PROTOCOL}\n", raised))
    with TemporaryMachine() as machine:
        environ = {**machine.environ, "FUNKER_BACKEND": "local", "FUNKER_HTTP": "off"}
        run_release(directory, environ, "up")
        yield machine, lambda *words: run_release(directory, environ, *words)


def test_the_protocol_version_is_sent_once_it_rises(tmp_path: Path) -> None:
    with later_protocol(tmp_path) as (machine, later):
        later("deploy", write_handler(ADD, tmp_path / "add"))
        assert later("call", "add").json == 3
        refused = machine.funker("call", "add")
        assert f"funker package speaks protocol {PROTOCOL}, and" in refused.stderr, refused
        assert "pip install --upgrade" in refused.stderr
