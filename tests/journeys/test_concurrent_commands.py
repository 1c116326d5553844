"""A deploy that is paused in each phase meets each other command, and then ends in each way.

Version 2 runs, and the paused deploy brings version 3. Each command gets an app of its own.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from funker.protocol.key_permissions import DEPLOY
from tests.backend_cases import local, on_backends, swarm
from tests.journeys.echo_app import EchoApp
from tests.ports import free_port
from tests.waiting import until

TIMEOUT_S = 150
#: By phase: the step of the app that pauses the deploy, and the one that makes it fail.
PHASES = {
    "stopping": ("stop 2", "migrate 3"),
    "release command": ("migrate 3", "migrate 3"),
    "preflight": ("start 3", "start 3"),
    "starting": ("start 3", "start 3"),
}
ENDINGS = ("succeeds", "fails", "is killed")
COMMANDS = {
    "none": None,
    "deploy": lambda app: app.deploy_words(4),
    "scale": lambda app: ("scale", f"{app.name}=1"),
    "unpin": lambda app: ("scale", f"{app.name}=auto"),
    "restart": lambda app: ("restart", app.name),
    "secret": lambda app: ("secret", "create", "--replace", app.name, app.source / "app.py"),
    "rotate": lambda app: ("keys", "rotate", app.name),
    "rollback": lambda app: ("rollback", app.name, "1"),
    "stop": lambda app: ("scale", f"{app.name}=0"),
    "rm": lambda app: ("rm", "-y", app.name),
}
PREEMPTING = ("rollback", "stop", "rm")
_numbers = itertools.count()


class App(EchoApp):
    def __init__(self, platform, phase, command="app", key=()):
        super().__init__(platform, f"{command}{next(_numbers)}", website="pausing")
        self.funker = platform.funker
        self.phase = phase
        #: The options with which the deploys from version 3 on use a key.
        self.key = key
        self.scaling = ("--min", "1")
        self.pause = self.data / f"pause {PHASES[phase][0]}"

    def deploy_words(self, version):
        words = [
            "deploy",
            "--reset",
            *self.arguments,
            "--public",
            "--secret",
            self.name,
            *self.scaling,
        ]
        words += ["-e", f"VERSION={version}", "--stop-timeout", "4m"]
        words += ["-e", f"FUNKER_LOAD_TIMEOUT={TIMEOUT_S}s"]
        if self.phase != "preflight":  # which `stop-first` rules out
            words += ["--update-order", "stop-first"]
            words += ["--release-command", f"python3 app.py migrate {version}"] * (version > 2)
        return [*words, *(self.key if version > 2 else ())]

    @contextlib.contextmanager
    def paused_deploy(self, earlier=(2,)):
        self.platform.backend.set_secret(self.name, b"old")
        try:
            for version in earlier:
                self.funker.ok(*self.deploy_words(version))
            self.pause.touch()
            with self.funker.started(*self.deploy_words(3)) as deploy:
                self.until(lambda: PHASES[self.phase][0] in self.events())
                self.until(lambda: self.operation().phase == self.phase)
                yield deploy
        finally:
            self.pause.unlink(missing_ok=True)
            self.funker("rm", "-y", self.name)
            self.platform.backend.remove_secret(self.name)

    def until(self, condition):
        until(condition, self.name, within=TIMEOUT_S)

    def operation(self):
        return self.platform.backend.operations.unfinished().get(self.name)

    def version(self):
        """Return the version that serves. None if the app is stopped or removed."""
        backend = self.platform.backend
        if not (backend.deployed_spec(self.name) and backend.find(self.name).wanted):
            return None
        response = self.request("GET", "/")
        return int(response.body) if response.status == 200 else response.status


def expected(phase, command, ending):
    """Return the exit codes of the deploy and of the command, and the version that serves then."""
    deploy_code = {"succeeds": int(command in PREEMPTING), "fails": 1, "is killed": -9}[ending]
    if command in ("deploy", *PREEMPTING):
        return deploy_code, 0, {"deploy": 4, "rollback": 1}.get(command)
    if (phase, ending) == ("release command", "is killed") and command not in ("scale", "unpin"):
        return deploy_code, 2 if command in ("secret", "rotate") else 0, None
    is_written = ending == "succeeds" or (phase, ending) == ("starting", "is killed")
    return deploy_code, 0, 3 if is_written else 2


def read_until(process, text):
    lines = []
    while text not in "".join(lines[-1:]):
        lines.append(process.stderr.readline().decode())
        assert lines[-1], "".join(lines)


def check_cell(platform, phase, command, ending, key=()):
    app = App(platform, phase, command, key)
    deploy_code, other_code, version = expected(phase, command, ending)
    is_lost = ending == "is killed" and not key
    if ending == "is killed" and key:  # the controller goes on without its client
        _, other_code, version = expected(phase, command, "succeeds")
    earlier = (1, 2) if command == "rollback" else (2,)
    with app.paused_deploy(earlier) as deploy, contextlib.ExitStack() as stack:
        codes = {deploy: deploy_code}
        if ending == "is killed" and command in PREEMPTING:  # or it would exit by itself first
            with platform.no_writes():
                deploy.send_signal(signal.SIGSTOP)
        if words := COMMANDS[command]:
            other = stack.enter_context(app.funker.started(*words(app)))
            codes[other] = other_code
            read_until(other, f"{'cancelling' if command in PREEMPTING else 'for'} the deploy by ")
        if ending == "is killed":
            deploy.kill()
            deploy.wait()
        elif ending == "fails":
            (app.data / f"fail {PHASES[phase][1]}").touch()
        is_orphaned = phase == "release command" and (is_lost or command in PREEMPTING)
        if is_orphaned and command not in ("none", "stop", "rm"):
            read_until(other, "waiting for the release command")
        app.pause.unlink()
        for process, code in codes.items():
            output = process.communicate(timeout=TIMEOUT_S)[1].decode()
            assert process.returncode == code, f"{app.name}: {output}"
        app.until(lambda: app.operation() is None)
        app.until(lambda: app.version() == version)
        assert not [event for event in app.events() if "overlap" in event], app.events()
        assert app.events().count("migrate 3") <= 1
        if version and command != "scale":
            assert not platform.backend.find(app.name).pinned


@on_backends(
    ["phase", "ending"],
    [on(phase, ending) for on in (local, swarm) for phase in PHASES for ending in ENDINGS],
)
def test_each_command_waits_for_a_deploy_or_cancels_it(platform, phase, ending):
    with ThreadPoolExecutor(5) as threads:
        list(threads.map(lambda command: check_cell(platform, phase, command, ending), COMMANDS))


@pytest.mark.parametrize("phase", PHASES)
@pytest.mark.parametrize("ending", ENDINGS)
def test_each_command_waits_for_a_deploy_with_a_key_or_cancels_it(platform, phase, ending):
    platform.funker.ok("up", "--remote-deploy")
    name = f"ci{next(_numbers)}"
    file = platform.sources / name
    file.write_text(platform.funker.ok("keys", "create", name, "--call", DEPLOY).stdout)
    key = ("--key", file, "--registry", "127.0.0.1:1", "--backend", "local")  # it contacts none
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda each: check_cell(platform, phase, each, ending, key), COMMANDS))


@pytest.mark.smoke
def test_ls_and_inspect_show_a_change_and_no_code_starts_during_its_migration(platform):
    app = App(platform, "release command")
    with app.paused_deploy() as deploy:
        assert f"{app.operation()}" in app.funker.ok("ls", "-o", "wide").stdout
        (details,) = json.loads(app.funker.ok("inspect", app.name).stdout)
        assert details["operation"].items() >= {"kind": "deploy", "phase": app.phase}.items()
        with (
            app.funker.started("wake", app.name) as wake,
            app.funker.started("exec", app.name, "--", "printenv", "VERSION") as command,
        ):
            for process in (wake, command):
                read_until(process, "waiting for the deploy by ")
            app.pause.unlink()
            assert command.communicate(timeout=TIMEOUT_S)[0] == b"3\n"
            assert [process.wait(TIMEOUT_S) for process in (deploy, wake)] == [0, 0]


@on_backends(["command"], [local("none"), local("restart"), swarm("none")])
def test_the_old_version_returns_if_that_of_a_killed_deploy_does_not_start(platform, command):
    app = App(platform, "starting")
    with app.paused_deploy() as deploy, contextlib.ExitStack() as stack:
        if words := COMMANDS[command]:
            read_until(stack.enter_context(app.funker.started(*words(app))), "waiting for")
        deploy.kill()
        (app.data / "fail start 3").touch()
        app.pause.unlink()
        app.until(lambda: app.events().count("start 2") > 1)
        app.until(lambda: app.version() == 2)


@pytest.mark.parametrize(
    ("phase", "message", "version"),
    [
        ("stopping", "the controller starts that again", 2),
        ("release command", "its release command keeps running", None),
        ("preflight", "it keeps its version", 2),
        ("starting", "it returns to its previous state", 2),
    ],
)
def test_an_interrupted_deploy_says_what_it_leaves_behind(platform, phase, message, version):
    app = App(platform, phase)
    with app.paused_deploy() as deploy:
        deploy.terminate()
        if phase in ("stopping", "release command"):
            read_until(deploy, "Press Ctrl-C again")
            deploy.terminate()
        read_until(deploy, message)
        assert deploy.wait(TIMEOUT_S) == 130
        app.pause.unlink()
        app.until(lambda: app.operation() is None and app.version() == version)
        is_reported = f"{app.name} was stopped by a change" in app.funker.ok("ls").stderr
        assert is_reported == (version is None)


@on_backends(["option"], [local("--min"), local("--replicas"), swarm("--replicas")])
def test_a_deploy_of_the_old_version_starts_an_app_whose_migration_was_cut_off(platform, option):
    app = App(platform, "release command")
    app.scaling = (option, "1")
    with app.paused_deploy() as deploy:
        deploy.kill()
        app.pause.unlink()
        app.until(lambda: app.operation() is None)
        assert "updated: 1 replica" in app.funker.ok(*app.deploy_words(2)).stderr
        assert app.version() == 2


def test_a_suspended_deploy_loses_its_record_and_changes_nothing_afterwards(platform):
    app = App(platform, "release command")
    with app.paused_deploy() as deploy:
        with platform.no_writes():
            deploy.send_signal(signal.SIGSTOP)
        try:
            app.pause.unlink()
            app.funker.ok(*app.deploy_words(4), timeout=TIMEOUT_S)
        finally:
            deploy.send_signal(signal.SIGCONT)
        assert (deploy.wait(TIMEOUT_S), app.version()) == (1, 4)


class ProjectApp(App):
    """The app has a project file, with a second function that is deployed after it."""

    def deploy_words(self, version):
        common = {"source": self.name, "command": "python3 app.py", "public": True}
        env = {"DATA": str(self.data), "VERSION": str(version)}
        web = {"port": free_port(), "http_host": self.host, "update_order": "stop-first"}
        web |= {"env": env, "release_command": f"python3 app.py migrate {version}"}
        other = {"source": self.name, "command": f"echo {version}"}
        functions = {self.name: common | web, f"{self.name}-other": other}
        self.file = self.platform.sources / f"{self.name}-{version}.yaml"
        self.file.write_text(json.dumps({"name": self.name, "functions": functions}))
        return ["deploy", "--file", self.file]

    def versions(self):
        return self.version(), int(self.funker.ok("call", f"{self.name}-other").stdout)


@pytest.mark.parametrize("phase", ["release command", "starting"])
@pytest.mark.parametrize(("command", "code", "version"), [("deploy", 0, 4), ("rollback", 1, 2)])
def test_a_project_changes_as_a_whole(platform, phase, command, code, version):
    app = ProjectApp(platform, phase)
    with app.paused_deploy(earlier=(1, 2)) as deploy:
        words = app.deploy_words(4) if command == "deploy" else ("rollback", "--file", app.file)
        with app.funker.started(*words) as other:
            read_until(other, "the deploy by ")
            app.pause.unlink()
            assert other.wait(TIMEOUT_S) == 0, other.stderr.read()
        assert deploy.wait(TIMEOUT_S) == code, deploy.stderr.read()
        app.until(lambda: app.versions() == (version, version))
        assert f"for {app.name}" not in app.funker.ok("ls").stderr
        assert not [event for event in app.events() if "overlap" in event]


class AppWithWorker(App):
    """Its Procfile has a worker, which notices a migration just as the server does."""

    def deploy_words(self, version):
        commands = {"web": "", "worker": "work", "release": f"migrate {version}"}
        lines = [f"{process}: python3 app.py {word}\n" for process, word in commands.items()]
        (self.source / "Procfile").write_text("".join(lines))
        words = super().deploy_words(version)
        for option in {"--command", "--release-command"} & {*words}:
            del words[words.index(option) : words.index(option) + 2]
        return words

    def worker_starts(self):
        return [int(event.split()[1]) for event in self.events() if event.startswith("work ")]


@on_backends(["ending"], [on(ending) for on in (local, swarm) for ending in ENDINGS])
def test_an_app_s_workers_stop_for_its_migration(platform, ending):
    app = AppWithWorker(platform, "release command")
    worker = f"{app.name}-worker"
    with app.paused_deploy() as deploy, contextlib.ExitStack() as stack:
        stack.callback(app.funker, "rm", "-y", worker)
        if ending == "is killed":
            deploy.kill()
            restart = stack.enter_context(app.funker.started("restart", worker))
            read_until(restart, "waiting for the release command")
        elif ending == "fails":
            (app.data / "fail migrate 3").touch()
        app.pause.unlink()
        assert deploy.wait(TIMEOUT_S) == expected(app.phase, "none", ending)[0], (
            deploy.stderr.read()
        )
        app.until(lambda: not platform.backend.operations.unfinished())
        if ending == "is killed":
            assert f"{worker} was stopped by a change" in app.funker.ok("ls").stderr
            assert app.worker_starts() == [2]
            app.funker.ok("scale", f"{app.name}=auto")
        app.until(lambda: app.worker_starts()[1:])
        assert {*app.worker_starts()[1:]} == {3 if ending == "succeeds" else 2}
        assert not [event for event in app.events() if "overlap" in event], app.events()


@pytest.mark.parametrize("has_key", [False, True], ids=["engine", "key"])
@pytest.mark.parametrize("has_name", [False, True], ids=["unnamed", "named"])
@pytest.mark.parametrize("is_left_out", [False, True], ids=["whole", "app alone"])
def test_a_project_s_worker_with_other_code_stops_too_and_starts_again(
    platform, has_key, has_name, is_left_out
):
    app = AppWithWorker(platform, "release command")
    other_source = shutil.copytree(app.source, platform.sources / f"{app.name}-worker")
    file, key = app.data / "funker.yaml", app.data / "key"
    options = ["--file", file, "--registry", "127.0.0.1:1"]  # the local backend contacts none
    if has_key:
        app.funker.ok("up", "--remote-deploy")
        key.write_text(
            app.funker.ok("keys", "create", f"ci{next(_numbers)}", "--call", DEPLOY).stdout
        )
        options += ["--key", key]
    for version in (1, 2):
        worker = {"source": str(other_source), "command": "python3 app.py work", "worker": True}
        web = {"source": str(app.source), "command": "python3 app.py", "port": free_port()}
        web |= {
            "update_order": "stop-first",
            "release_command": f"python3 app.py migrate {version}",
        }
        env = {"DATA": str(app.data), "VERSION": str(version)}
        functions = {other_source.name: worker, app.name: web}
        project = {"name": app.name} if has_name else {}
        file.write_text(json.dumps(project | {"defaults": {"env": env}, "functions": functions}))
        names = [app.name] if is_left_out and version == 2 else []
        deploy = app.funker.ok("deploy", *names, *options, env={"FUNKER_BACKEND": "local"})
    app.until(lambda: app.worker_starts()[1:])
    app.funker.ok("rm", "-y", *functions)
    assert ("starts again with its old code" in deploy.stderr) == is_left_out
    starts = app.worker_starts()
    assert (starts.count(1), starts[-1]) == ((2, 1) if is_left_out else (1, 2))
    assert not [event for event in app.events() if "overlap" in event], app.events()


def test_an_interrupt_reaches_all_threads_of_a_project_s_deploy(platform):
    app = ProjectApp(platform, "starting")
    with app.paused_deploy() as deploy:
        deploy.terminate()
        read_until(deploy, f"{app.name} was interrupted: it returns to its previous state")
        read_until(deploy, f"{app.name}-other was interrupted: it keeps its version")
        assert deploy.wait(TIMEOUT_S) == 130
        app.pause.unlink()
        app.until(lambda: app.versions() == (2, 2))


def test_a_deploy_keeps_the_options_of_the_deploy_that_it_has_waited_for(platform):
    app = App(platform, "release command")
    with (
        app.paused_deploy(),
        app.funker.started("deploy", app.source, "-e", "A=1") as other,
    ):
        read_until(other, "waiting for the deploy by ")
        app.pause.unlink()
        assert other.wait(TIMEOUT_S) == 0, other.stderr.read()
        assert (app.version(), platform.backend.find(app.name).env["A"]) == (3, "1")
