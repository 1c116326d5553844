"""Runs a workflow as a job: its handler in an interpreter process, and its steps in a real store.

The harness is the handler's whole environment. It decides when steps end, signals arrive, time
passes and calls crash. Messages are lines of JSON, and those of the interpreter name their `call`:

    to the interpreter    {start: call, job, arguments, timeout_s, handoff_s}     {stop: call}
                          {id, value | error}, which is the reply to the message with that `id`
    from the interpreter  {id, request}         a request to the job service
                          {id, effect, facts}   a step's function runs, until it gets the reply
                          {observed, outcome}   the handler has seen an outcome, or made a decision
                          {end: {result | pause | error}}

A crash discards all later messages of the call, so it has an exact position among them.
"""

from __future__ import annotations

import json
import os
import queue
import random
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from funker.jobs.api.jobs_function import REQUESTS
from funker.jobs.queue import retries, step_rows, steps
from funker.jobs.queue.store import FINAL, Job, NewJob, State, Store
from funker.protocol.errors import FunkerError
from funker.protocol.messages import JSON, PAUSE, Error, Result
from funker.protocol.retry_policy import REPLICA_LOST_MAX_ATTEMPTS
from tests.simulation.workflows.model import Facts, Node, instances

HOUR_S = 3600
#: The timeout of a call. No call gets near it.
CALL_TIMEOUT_S = HOUR_S
#: A job that takes this long hangs. Most take a tenth of a second.
HANG_LIMIT_S = 120
#: After this long without a message, one of the running steps ends.
QUIET_S = 0.002
#: Only waits that are certain to get their signal last longer than this.
MAX_TIMER_S = 24 * HOUR_S

Message = dict[str, Any]


class Interpreter:
    """A long-lived interpreter process."""

    def __init__(self, command: Sequence[str | Path], log: Path) -> None:
        self.log = log
        with log.open("w") as stderr:
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=stderr,
                text=True,
                env=os.environ | {"FUNKER_TIMEOUT": str(CALL_TIMEOUT_S)},
            )
        self._lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        for line in self._process.stdout:
            self._lines.put(line)
        self._lines.put("")

    def send(self, **message) -> None:
        print(json.dumps(message), file=self._process.stdin, flush=True)

    def receive(self, timeout_s: float) -> Message | None:
        try:
            line = self._lines.get(timeout=timeout_s)
        except queue.Empty:
            return None
        assert line, f"the interpreter has exited: {self.log.read_text()}"
        return json.loads(line)

    def close(self) -> None:
        with self._process:
            self._process.kill()
            self._reader.join()


class Execution:
    """One job without interruptions: timers are due at once, and signals have arrived before."""

    hour_s = 0
    timeout_s: float = CALL_TIMEOUT_S

    def __init__(self, interpreter: Interpreter, store: Store, workflow: Node, seed: int) -> None:
        self.workflow = workflow
        self.nodes = dict(instances(workflow))
        #: The runs of steps, with their facts. Omits idempotent ones that a crash has interrupted.
        self.effects: list[tuple[str, Facts]] = []
        #: The outcomes that no later call may contradict, and the contradictions.
        self.decisions: Facts = {}
        self.revisions: list[str] = []
        #: How the calls have ended: `result`, `pause`, `error` or `crash`.
        self.ends: Counter[str] = Counter()
        self.trace: list[str] = []
        self._interpreter = interpreter
        self._store = store
        self._rng = random.Random(seed)
        self._skipped_s = 0.0
        self._suspended_calls: set[str] = set()
        self._unsent_signals = [
            name
            for name, node in self.nodes.items()
            if node["kind"] == "timer" or node.get("signal") in ("in time", "maybe")
        ]
        #: What the current call has observed, and its running steps with their replies.
        self._observed: Facts = {}
        self._running: dict[str, Message] = {}
        (id,) = store.add([NewJob("workflow")], self._now)
        self.job: Job = store.get(id)

    @property
    def _now(self) -> float:
        return time.time() + self._skipped_s

    def run(self) -> None:
        """Run the job until it has ended."""
        deadline = time.monotonic() + HANG_LIMIT_S
        while self.job.state not in FINAL:
            self._before_call()
            (self.job,) = self._store.begin([self.job.id], self._now, {})
            outcome = self._call(deadline)
            transition = steps.after_call(self._store, self.job, outcome, self._now)
            self._store.end(self.job, transition, self._now)
            self.job = self._store.get(self.job.id)

    def _call(self, deadline: float) -> Result | Error:
        call = retries.call_id(self.job)
        self._observed = {}
        handoff_s = self._handoff_s()
        self.trace.append(f"attempt {self.job.attempt}, with a handoff after {handoff_s} s")
        self._interpreter.send(
            start=call,
            job=self.job.id,
            arguments={"workflow": self.workflow, "hour_s": self.hour_s},
            timeout_s=self.timeout_s,
            handoff_s=handoff_s,
        )
        while True:
            assert time.monotonic() < deadline, "\n".join(["the job hangs", *self.trace[-200:]])
            message = self._interpreter.receive(QUIET_S if self._running else 1)
            if message is None:
                self._end_step()
            elif message["call"] != call:
                self._on_stale_message(message)
            elif self._crashes():
                self._on_stale_message(message)
                return self._crash(call)
            elif "end" in message:
                return self._on_end(call, message["end"])
            elif "observed" in message:
                self._on_observed(message["observed"], message["outcome"])
            elif "effect" in message:
                self._on_effect(message)
            else:
                reply = self._apply(message["request"])
                if self._loses_reply():
                    self.trace.append("  the request is repeated through the router")
                    self._after_request()
                    reply = self._apply(message["request"])
                if self._crashes():  # the request has been committed, but its reply is lost
                    self._on_stale_message(message)
                    return self._crash(call)
                self._interpreter.send(id=message["id"], **reply)
                self._after_request()

    def _apply(self, request: Message) -> Message:
        fields = {name: value for name, value in request.items() if name != "do"}
        summary = {name: value for name, value in request.items() if name in ("seen", "name")}
        begun = [(step["name"], step["begun_after"]) for step in request.get("begin", ())]
        self.trace.append(f"  {request['do']} {summary} {begun or ''}")
        try:
            value = REQUESTS[request["do"]](**fields).apply(self._store, self.job, self._now)
        except FunkerError as error:
            return {"error": error.message}
        if request["do"] == "journal":  # it has the order of all outcomes that the handler has seen
            self._commit(self._observed)
        return {"value": value}

    def _on_observed(self, name: str, outcome) -> None:
        self.trace.append(f"  observed {name}: {outcome}")
        self._observed[name] = outcome
        if (earlier := self.decisions.get(name, outcome)) != outcome:
            self.revisions.append(f"{name}: first {earlier!r}, then {outcome!r}")

    def _commit(self, facts: Facts) -> None:
        """Make decisions final. Until then, a crash may erase them, as they have had no effect."""
        self.decisions = facts | self.decisions

    def _on_effect(self, message: Message) -> None:
        name = message["effect"]
        node = self.nodes[name]
        self.trace.append(f"  effect {name}")
        self.effects.append((name, message["facts"]))
        self._commit(message["facts"])
        if node["kind"] == "timer" or node.get("hangs"):
            return
        reply = {"value": node.get("count", f"result of {name}")}
        if self.run_counts()[name] <= node.get("failures", 0):
            reply = {"error": "the step has failed"}
        self._running[name] = {"id": message["id"], **reply}
        if self._rng.random() < 0.4:
            self._end_step()

    def run_counts(self) -> Counter[str]:
        return Counter(name for name, _ in self.effects)

    def _end_step(self) -> None:
        if self._running:
            self._interpreter.send(**self._running.pop(self._rng.choice([*self._running])))

    def _on_stale_message(self, message: Message) -> None:
        if "effect" in message and message["call"] in self._suspended_calls:
            self._on_effect(message)  # the process is still there, so the effect is real
        elif "id" in message:
            self._interpreter.send(id=message["id"], error="the call has ended")

    def _on_end(self, call: str, end: Message) -> Result | Error:
        ((kind, body),) = end.items()
        self.trace.append(f"  {kind} {body!r}")
        self.ends[kind] += 1
        self._commit(self._observed)
        while self._running:
            self._end_step()
        if kind == "error":
            return Error(code="function_error", message=body)
        if kind == "pause":
            self._suspended_calls.add(call)
        content_type = PAUSE if kind == "pause" else JSON
        return Result(id=call, content_type=content_type, body=body.encode())

    def _crash(self, call: str) -> Error:
        self.trace.append("  crash")
        self.ends["crash"] += 1
        self._interpreter.send(stop=call)
        while self._running:
            self._end_step()
        return Error(code="replica_lost", message="crashed")

    def _signal(self, name: str) -> None:
        self.trace.append(f"  signal {name}")
        self._unsent_signals.remove(name)
        answer = REQUESTS["answer"](id=self.job.id, name=name, value=f"signal {name}")
        answer.apply(self._store, self.job, self._now)

    # The interruptions

    def _before_call(self) -> None:
        for name in [*self._unsent_signals]:
            if self.nodes[name]["kind"] == "wait":
                self._signal(name)

    def _after_request(self) -> None:
        pass

    def _handoff_s(self) -> float:
        return self.timeout_s / 2

    def _loses_reply(self) -> bool:
        return False

    def _crashes(self) -> bool:
        return False


class InterruptedExecution(Execution):
    """One job that is suspended, crashes and repeats requests at random points."""

    hour_s = HOUR_S

    def _before_call(self) -> None:
        """Let time pass and signals arrive until the job is due, and sometimes for longer."""
        while (delay_s := self._store.get(self.job.id).due_at - self._now) > 0:
            if delay_s < MAX_TIMER_S and self._rng.random() < 0.6:
                self._skipped_s += delay_s
            elif not self._send_signal():
                assert delay_s < MAX_TIMER_S, "\n".join(["the job never resumes", *self.trace])
        while self._rng.random() < 0.5:
            self._random_event()

    def _after_request(self) -> None:
        if self._rng.random() < 0.15:
            self._random_event()

    def _random_event(self) -> None:
        if self._rng.random() < 0.5:
            self._skipped_s += self._rng.uniform(0, 6 * HOUR_S)
        else:
            self._send_signal()

    def _send_signal(self) -> bool:
        """Send one of the signals, if there is one. That of a timer comes only after it has won."""
        run_counts = self.run_counts()

        def may_arrive(name: str) -> bool:
            node = self.nodes[name]
            if node["kind"] == "wait":
                return True
            fallback = name.replace(node["name"], node["children"][0]["name"])
            row = step_rows.find(self._store, self.job.id, name)
            return fallback in run_counts and row is not None and row.kind == "wait"

        if names := [*filter(may_arrive, self._unsent_signals)]:
            self._signal(self._rng.choice(names))
        return bool(names)

    def _handoff_s(self) -> float:
        return self._rng.choice([0.0, 0.005, 0.02, *[self.timeout_s / 2] * 3])

    def _loses_reply(self) -> bool:
        """Decide whether a ticket's connection fails after the request has been committed."""
        return self._rng.random() < 0.25

    def _crashes(self) -> bool:
        """Decide whether to crash now. Only does so where the job is meant to survive it."""
        if self._rng.random() > 0.05 or self.job.failures + 1 >= REPLICA_LOST_MAX_ATTEMPTS:
            return False
        rows = step_rows.of_job(self._store, self.job.id)
        return bool(rows) and all(
            row.is_idempotent(self.job) for row in rows if row.state == State.RUNNING
        )

    def _crash(self, call: str) -> Error:
        for row in step_rows.of_job(self._store, self.job.id):
            # The runs beyond the recorded failures are those that the crash has interrupted.
            runs = [index for index, (name, _) in enumerate(self.effects) if name == row.name]
            if row.state == State.RUNNING and len(runs) > row.failures:
                del self.effects[runs[-1]]
        return super()._crash(call)
