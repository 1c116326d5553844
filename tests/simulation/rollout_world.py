"""A backend in memory whose every operation can fail, and a reconciler that can crash.

The deploy procedure, the stores, the judge, the tracker and the steps are the product's own.

Replicas of replaced versions stay for a random time. Each change checks the invariant of access:
the function allows nothing that the version of a replica forbids, while that one can get a call.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import time
from collections import Counter
from dataclasses import dataclass, replace

from funker.backends import models, narrowing, propagation
from funker.backends.errors import DeployFailed, EngineUnavailable
from funker.backends.models import DeployedFunction
from funker.backends.operations.manager import Operations
from funker.backends.policy import deployment
from funker.backends.policy.deployment import RolloutPlan, RunningVersion
from funker.backends.store_backend import StoreBackend
from funker.names.canaries import canary_of
from funker.protocol.errors import FunctionNotFound, FunkerError
from funker.protocol.status import CrashLoop, FunctionStatus, RouterStatus
from funker.reconciler.old_replicas import OldReplicas
from funker.reconciler.rollout.executor import RolloutExecutor
from funker.reconciler.rollout.tracker import RolloutTracker
from funker.spec.access import Access, OtherVersions
from funker.spec.canary import weight_of
from funker.spec.labels import write_policies
from funker.spec.versions import NO_DEPLOY_INFO, version_number_of, without_version_labels
from tests.unit.cli.fake_backend import MemoryStore, NoLeftovers

CRASH_LOOP = CrashLoop(crashes=3, how="exited with status 1", uptime_s=5)
#: The states that an old replica may enter next. The router lists a `starting` replica only later,
#: and still sends calls to a `partitioned` one, whose node Swarm reports as down.
NEXT_STATES = {
    "starting": ("serving", "stopped"),
    "serving": ("draining", "partitioned", "stopped"),
    "partitioned": ("lost",),
    "draining": ("stopped",),
    "lost": ("lost",),
    "stopped": ("stopped",),
}


class Crash(BaseException):
    """The process of the reconciler, or of a command, has died."""


class Faults:
    """Makes operations fail, before or after they have taken effect."""

    def __init__(self, random):
        self.random = random
        self.rate = 0.0
        self.is_crashed = False
        self.injected = Counter()

    @contextlib.contextmanager
    def operation(self):
        self._maybe_fail("before")
        yield
        self._maybe_fail("after")

    @contextlib.contextmanager
    def suspended(self):
        rate, self.rate = self.rate, 0.0
        yield
        self.rate = rate

    def _maybe_fail(self, when):
        if not self.is_crashed and self.random.random() < self.rate:
            self.is_crashed = self.random.random() < 0.3
            self.injected["crash" if self.is_crashed else "error", when] += 1
            if not self.is_crashed:
                raise EngineUnavailable("the engine doesn't respond")
        if self.is_crashed:
            raise Crash


@dataclass
class OldReplica:
    name: str
    image: str
    #: What its version allows.
    access: Access
    state: str

    @property
    def can_get_calls(self):
        return self.state in ("starting", "serving", "partitioned")


class _Store(MemoryStore):
    def __init__(self, faults):
        super().__init__()
        self._faults = faults

    def put(self, *arguments):
        with self._faults.operation():
            return super().put(*arguments)

    def items(self, *arguments):
        with self._faults.operation():
            return super().items(*arguments)

    def remove(self, item):
        with self._faults.operation():
            super().remove(item)


class Backend(StoreBackend):
    """A version behaves as its image's name says: good, errors, quiet, crashes or broken."""

    def __init__(self, faults):
        super().__init__(_Store(faults))
        self.operations = Operations(self._store, NoLeftovers())
        self.faults = faults
        #: The specs with the access that applies.
        self.specs = {}
        #: The specs as they were deployed, and their `OtherVersions`.
        self.stored, self.others = {}, {}
        self._old_replicas = OldReplicas()
        #: The replicas of other images than the deployed one, by function.
        self.old = {}
        #: The states of the old replicas whose access was exceeded once they could get no call.
        self.widened_beside = set()
        self._functions = {}
        self._replica_numbers = itertools.count()

    def write(self, spec, upcoming=None):
        name, replaced = spec.name, {}
        self._replace_replicas(spec)
        if before := self.stored.get(name):
            replaced = self.others[name].replaced_by(
                Access.of(before),
                Access.of(spec),
                lambda: {each.image for each in self.old[name] if each.state != "stopped"},
            )
        self.stored[name], self.others[name] = spec, OtherVersions(upcoming, replaced)
        self._reconcile()

    def _replace_replicas(self, spec):
        old = [replica for replica in self.old.get(spec.name, ()) if replica.image != spec.image]
        before = self.stored.get(spec.name)
        if before and before.image != spec.image:
            name = f"{spec.name}.{before.image}.{next(self._replica_numbers)}"
            state = self.faults.random.choice(["starting", "serving", "serving"])
            old.append(OldReplica(name, before.image, Access.of(before), state))
        self.old[spec.name] = old

    def _reconcile(self):
        """Compute each function's access, as a reconciler that learns of each change at once."""
        observed = [*map(self._observe_function, self.stored)]
        self._old_replicas.limit(observed)
        listed = {name: {"replicas": self._listed_replicas(name)} for name in self.stored}
        self._old_replicas.on_status(RouterStatus.from_json({"functions": listed}).functions)
        self._functions = {each.name: each for each in self._old_replicas.limit(observed)}
        self.specs = {
            name: Access.of(self._functions[name].http).applied_to(spec)
            for name, spec in self.stored.items()
        }
        for spec in self.specs.values():
            self._check_access(spec)

    def _observe_function(self, name):
        spec, others = self.stored[name], self.others[name]
        old = (
            models.OldReplica(each.name, access, each.state in ("partitioned", "lost"))
            for each in self.old[name]
            if each.state != "stopped" and (access := others.replaced.get(each.image))
        )
        labels = others.applied_to(spec.labels | write_policies(spec))
        return DeployedFunction(spec=spec, labels=labels, wanted=1, running=1, old_replicas=(*old,))

    def _check_access(self, spec):
        applied = Access.of(spec)
        assert not applied.beyond(Access.of(self.stored[spec.name]))
        for replica in self.old[spec.name]:
            if exposed := applied.beyond(replica.access):
                assert not replica.can_get_calls, f"{replica} is exposed: {exposed}"
                self.widened_beside.add(replica.state)

    def advance_old_replicas(self):
        random = self.faults.random
        for replicas in self.old.values():
            for replica in replicas:
                if random.random() < 0.2:
                    replica.state = random.choice(NEXT_STATES[replica.state])
        if any(others.replaced for others in self.others.values()):
            self._reconcile()

    def observe(self):
        return dict(self._functions)

    def deployed(self):
        with self.faults.operation():
            return {name: without_version_labels(spec) for name, spec in self.stored.items()}

    def deployed_spec(self, name):
        return self.deployed().get(name)

    def functions(self):
        with self.faults.operation():
            return [*self.observe().values()]

    def find(self, name):
        with self.faults.operation():
            if name not in self.specs:
                raise FunctionNotFound(name)
            return self.observe()[name]

    def versions(self, name):
        return deployment.version_history(self._versions.history(name), self._running(name))

    def deploy(self, spec, *, about=NO_DEPLOY_INFO, back_to=0):
        running = self._running(spec.name)
        spec = deployment.assign_version(
            spec, running, self._versions, about=about, back_to=back_to
        )
        rollout = _Rollout(self, spec)
        run = functools.partial(
            deployment.deploy,
            spec,
            rollout,
            self._versions,
            self.operations,
            network="",
            narrow=functools.partial(narrowing.narrow, self),
        )
        return narrowing.deploy(self, spec, run)

    def has_old_runtime(self, _):
        return False

    def roll_back(self, version, *, about):
        return self.deploy(version.spec, about=about, back_to=version.number)

    def remove(self, name, **_):
        self._versions.remove_all(name)
        with self.faults.operation():
            self.stored.pop(name, None)
            self.old.pop(name, None)
            self._reconcile()

    def access(self, name):
        with self.faults.operation():
            spec = self.stored.get(name)
            return spec and self.others[name].limit(Access.of(spec))

    def set_upcoming_access(self, name, upcoming):
        with self.faults.operation():
            former = self.others[name]
            self.others[name] = replace(former, upcoming=upcoming)
            self._reconcile()
            return former.upcoming

    def has_controller(self):
        return True

    def controller(self):
        return contextlib.nullcontext(self)

    def query(self, _):
        """Respond as a router that learns of each change at once."""
        functions = {
            name: {
                "http": function.http.to_json(),
                "version": version_number_of(function.labels),
                "replicas": self._listed_replicas(name),
            }
            for name, function in self.observe().items()
        }
        return {"functions": functions}

    def _listed_replicas(self, name):
        return [
            {"replica": replica.name, "leaving": replica.state == "draining"}
            for replica in self.old[name]
            if replica.state in ("serving", "partitioned", "draining")
        ]

    def _running(self, name):
        spec = self.stored.get(name)
        return spec and RunningVersion(spec, 0.0, lambda: True)


class _Rollout:
    def __init__(self, backend, spec):
        self._backend, self._spec = backend, spec
        self._old = backend.stored.get(spec.name)

    def prepare(self):
        outcome = "unchanged" if self._old == self._spec else "updated" if self._old else "created"
        self._is_written = False
        self._upcoming = self._old and self._backend.others[self._old.name].upcoming
        return RolloutPlan(old=self._old, outcome=outcome, restarted=True)

    def preflight(self, _url_check):
        if self._spec.image == "sha256:broken":
            raise DeployFailed(f"{self._spec.name} can't load its handler")
        return False

    def write(self):
        spec = self._spec
        if self._old is None:
            self._backend.write(spec)
            return 1
        with self._backend.faults.operation():
            self._backend.write(spec)
        self._is_written = True
        return 1

    def wait(self):
        with self._backend.faults.operation():
            pass

    def restore(self):
        if not self._is_written:
            return
        with self._backend.faults.operation():
            self._backend.write(self._old, self._upcoming)


class DeployClock:
    """The time of a deploy that waits for old replicas. Some stop in time, and some don't."""

    def __init__(self, backend):
        self._backend = backend
        self._now = 0.0

    def install(self, monkeypatch):
        for module in (narrowing, propagation):
            monkeypatch.setattr(module, "time", self)

    def monotonic(self):
        return self._now

    def sleep(self, _):
        self._now += propagation.VERSION_TIMEOUT_S / 3
        self._backend.advance_old_replicas()


class World:
    """Commands and observations take a random number of steps."""

    def __init__(self, random, monkeypatch):
        self.random = random
        self.faults = Faults(random)
        self.backend = Backend(self.faults)
        DeployClock(self.backend).install(monkeypatch)
        self.now = 0.0
        self._started = time.time()
        self.restart_router()
        self.restart_reconciler()

    def restart_router(self):
        self._epoch = f"router-{self.now}-{self.random.random()}"
        self._counts = {}

    def restart_reconciler(self):
        self.faults.is_crashed = False
        self._tracker = None
        self._executor = RolloutExecutor(self.backend, None, clock=self._unix)
        self._commands = []
        self._functions = None
        self._observation = None

    def step(self, seconds):
        self.now += seconds
        self._count_calls()
        self.backend.advance_old_replicas()
        try:
            with contextlib.suppress(FunkerError):
                self._observe()
            self._run_commands()
            if self._functions is not None:
                status = self._router_status()
                self._commands += self._tracker.plan(
                    self._functions, self._functions, status, self.now, self._unix()
                )
        except Crash:
            self.restart_reconciler()

    @property
    def is_idle(self):
        return self._functions == self.backend.observe() and not (
            self._commands or any(map(self._tracker.is_in_progress, self._functions))
        )

    @property
    def withholds_access(self):
        """Whether an old replica limits a function's access."""
        return any(function.access_limits for function in self.backend.observe().values())

    def _unix(self):
        return self._started + self.now

    def _observe(self):
        if self._tracker is None:
            records = self._executor.stored_records()
            self._tracker = RolloutTracker()
            self._tracker.load(records)
        if self._observation is None:
            self._tracker.begin_observation()
            self._observation = self.backend.observe()
        if self.random.random() < 0.6:
            self._functions, self._observation = self._observation, None
            self._tracker.end_observation()

    def _run_commands(self):
        for command in [each for each in self._commands if self.random.random() < 0.6]:
            self._commands.remove(command)
            try:
                stored = self._executor.execute(command)
                if self.random.random() < 5 * self.faults.rate:
                    self.faults.injected["repetition"] += 1
                    stored = self._executor.execute(command)
            except FunkerError:
                self._tracker.on_failed(command, self.now)
            else:
                following = self._tracker.on_done(command, stored, self.now)
                self._commands += [following] if following else []

    def _count_calls(self):
        self._counts = {name: self._counts.get(name, Counter()) for name in self.backend.specs}
        for name, spec in self.backend.specs.items():
            is_idle = name.endswith(canary_of("")) and not weight_of(spec.labels)
            calls = 0 if is_idle or spec.image == "sha256:quiet" else self.random.randint(1, 6)
            self._counts[name].update(calls=calls, faults=calls * (spec.image == "sha256:errors"))

    def _router_status(self):
        functions = {
            name: FunctionStatus(
                free=1,
                crash_loop=CRASH_LOOP if spec.image == "sha256:crashes" else None,
                **self._counts.get(name, {}),
            )
            for name, spec in self.backend.specs.items()
        }
        return RouterStatus(epoch=self._epoch, functions=functions)
