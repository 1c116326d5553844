"""Developers who keep deploying."""

from __future__ import annotations

import contextlib
import signal
import time

from funker.names.canaries import canary_of
from tests.faults import symptoms
from tests.faults.judge.listings import REPORT_DELAY_S
from tests.faults.kinds import BAD_VERSION
from tests.journeys.day.user import User

QUICK = ("--isolation", "process", "--preload")


class Developer(User):
    """Releases good, slow and failing versions, while customers call the function."""

    interval_s = 40.0

    def set_up(self) -> None:
        self._release = 0
        self.deploy("till", "def handle(): return 0", *QUICK)

    def step(self) -> None:
        self._release += 1
        with self.operation(runs=0) as release:  # loads for 5 s in every third release
            slow = "import time; time.sleep(5)\n" * (self._release % 3 == 0)
            self.deploy("till", f"{slow}def handle(): return {self._release}", *QUICK)
            result = self.call("till")
            assert result == str(self._release), f"{result} is returned after the deploy"
        if self.has_failed(release):
            return
        with self.operation(runs=0):
            source = self.source("till", "raise SystemError('no database')")
            self.run("deploy", source, *QUICK, exit_code=1)
            assert self.call("till") == str(self._release), "a failing release serves"


class Customer(User):
    """Calls the developer's function."""

    interval_s = 1.5

    def step(self) -> None:
        with self.operation(runs=0):
            result = self.call("till")
            assert result.isdecimal(), result


class RollbackUser(User):
    """Releases a version that fails, notices in `funker ls`, and goes back."""

    interval_s = 150.0

    def step(self) -> None:
        with self.operation(runs=0) as release:
            self.deploy("menu", "def handle(): return 'soup'", *QUICK)
            for _ in range(25):
                assert self.call("menu") == "soup"
            self.deploy("menu", "def handle(): raise KeyError('soup')", *QUICK)
        if self.has_failed(release):
            return
        with self.fault(BAD_VERSION, function="menu") as bad_version:
            # The monitor runs `funker ls` at least twice while it has to report the failures.
            while time.time() < bad_version.began + REPORT_DELAY_S + 30:
                with self.operation(runs=0):
                    self.post("/function/menu", {}, statuses=(500,))
                self.pause(1)
                if self.soak.interrupted.is_set():
                    return
        with self.operation(runs=0):
            self.run("rollback", "menu")
            for _ in range(25):
                assert self.call("menu") == "soup"


class CanaryUser(User):
    """Tries new versions on half of the calls first: good ones, and some that fail."""

    interval_s = 90.0
    callers = 2

    def set_up(self) -> None:
        self.deploy("tax", "def handle(): return 'old'", *QUICK)
        self._steps = 0

    def step(self) -> None:
        self._steps += 1
        fails = self._steps % 2 == 0
        code = f"def handle(): return {'1 / 0' if fails else repr(f'v{self._steps}')}"
        source = self.source("tax", code)
        fault = (
            self.fault(BAD_VERSION, function=canary_of("tax"))
            if fails
            else contextlib.nullcontext()
        )
        with fault, self.operation(runs=0) as release:
            with self.soak.deployment.start("deploy", source, *QUICK, "--canary", "50%") as deploy:
                while deploy.poll() is None:
                    with self.operation(runs=0):
                        self.post("/function/tax", {}, statuses=(200, 500) if fails else (200,))
                    self.pause(0.2)
                output = deploy.communicate()[0]
            if deploy.returncode != int(fails):
                symptom = symptoms.of_command(deploy.returncode, output)
                raise symptoms.Failure(symptom, output, release.at)
            result = self.call("tax")
            assert (result == f"v{self._steps}") != fails, result


class PreviewUser(User):
    """Has a preview of each branch, which comes and goes with the branch."""

    interval_s = 25.0

    def set_up(self) -> None:
        self._branches: set[str] = set()
        self._steps = 0
        self._has_failed = False
        source = self.source("site", "import os\ndef handle(): return os.environ['BRANCH']")
        (source / "funker.yaml").write_text(PREVIEWS)

    def step(self) -> None:
        self._steps += 1
        branch = ("red", "green", "blue")[self._steps % 3]
        words = ("--environment", f"preview/{branch}")
        options = {"cwd": self.soak.deployment.sources / "site"}
        with self.operation(runs=0) as change:
            if self._has_failed:  # the failed command may have had its effect
                self._branches = self._listed()
            if branch in self._branches:
                self.run("rm", "-y", *words, **options)
                self._branches.remove(branch)
            else:
                self.run("deploy", *words, **options)
                self._branches.add(branch)
            listed = self._listed()
            assert listed == self._branches, f"previews of {listed}, not of {self._branches}"
            for branch in self._branches:
                assert self.call(f"site-{branch}") == branch
        self._has_failed = self.has_failed(change)

    def _listed(self) -> set[str]:
        names = self.run("ls", "-q").split()
        return {name.removeprefix("site-") for name in names if name.startswith("site-")}


PREVIEWS = """
name: site
functions:
  site: {source: ., isolation: process, env: {BRANCH: "${FUNKER_PREVIEW}"}}
environments: {preview: {inherit: [BRANCH]}}
"""


class InterruptedDeployer(User):
    """Loses the terminal during a deploy, and goes back to the version before."""

    interval_s = 120.0

    def set_up(self) -> None:
        self._steps = 0

    def step(self) -> None:
        self._steps += 1
        old, new = f"old {self._steps}", f"new {self._steps}"
        with self.operation(runs=0):
            self.deploy("train", f"def handle(): return {old!r}", *QUICK)
            source = self.source("train", f"def handle(): return {new!r}")
            # Both deploys have the same options, or the rollback would lead to the first of them.
            words = ("deploy", "--reset", source, *self.soak.deployment.ledger_options, *QUICK)
            with self.soak.deployment.start(*words) as deploy:
                for line in deploy.stdout or ():
                    if "0 of 1" in line:
                        deploy.send_signal(signal.SIGHUP)
            self.pause(8)
            result = self.call("train")
            assert result in (old, new), result
            if result == new:
                self.run(*words)
                self.run("rollback", "train")
                assert self.call("train") == old
