"""Derives from tasks which replicas are alive, why others aren't, and when a version is up. Pure.

A slot holds a sequence of replicas, each of which is a task. When a task exits, the swarm starts
another in its slot, unless the restart policy forbids it. The slot is then dead: the swarm counts
it as filled and never refills it.
"""

from __future__ import annotations

import collections
import hashlib
import json
import math
import re
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from funker.backends.errors import LOGIN_HINT, DeployFailed, ImageMissing, NoNodeFits
from funker.backends.models import OldReplica
from funker.backends.swarm.engine.objects import ServiceSpec, Task, TaskTemplate
from funker.backends.swarm.services.placement import REGISTRY_HINT
from funker.backends.swarm.services.service_reader import desired_replicas, unix_time
from funker.backends.swarm.services.service_spec import normalized_spec, specs_equal
from funker.spec.access import Access

#: Interval for polling tasks, for which the swarm emits no events.
POLL_INTERVAL_S = 0.2
#: Progress deadline of a rollout: the time for the next replica to come up, including an image
#: pull.
PROGRESS_TIMEOUT_S = 300.0
#: How long a task may be unschedulable before the rollout fails. Nodes may come back meanwhile.
_SCHEDULING_TIMEOUT_S = 3.0
#: The swarm tries this often on one node, and then moves on to the next.
_PULL_ATTEMPTS = 5
#: How long image pulls may fail before the image counts as missing, unless the swarm is still
#: trying other nodes.
_PULL_FAILURE_TIMEOUT_S = 10.0
#: A task that ran for longer than this had loaded its handler, unless FUNKER_LOAD_TIMEOUT allows
#: more.
_MAX_LOAD_TIME_S = 150.0
#: The swarm replaces a failed task within this time. A longer gap means that the function was
#: scaled in between.
_MAX_RESTART_GAP_S = 3.0
#: Number of failed tasks at which a new version has failed, provided that no replica has been up.
_MAX_FAILED_TASKS = 3
#: A restarted engine rejects tasks with this error for a moment. The function isn't at fault.
_ENGINE_STARTING_ERROR = "swarm is not active"
#: Matches the errors of a task whose node has no image. Up to Docker 29.5, it is always the first.
#: Later engines report why the pull has failed, in the words of their image store.
_NO_IMAGE_ERROR = re.compile(
    r"No such image|pull access denied|no basic auth credentials|no matching manifest"
    # containerd's store
    r"|failed to resolve reference|error from registry|failed to copy:|httpReadSeeker|short read"
    r"|failed to (extract layer|unpack image)|failed commit on ref|no longer supported"
    # the classic store
    r"|https?://\S+/v2/|(manifest for|repository) \S+ not found|manifest unknown|unknown blob"
    r"|^(unauthorized|denied|toomanyrequests|unexpected EOF|read tcp)|unexpected HTTP status"
    r"|error parsing HTTP|error pulling image|failed to register layer|verification failed for"
    r"|unsupported (media type|manifest)"
)
_PULL_HINT = f"Check that the registry has the image, and nodes reach and trust it. {LOGIN_HINT}"
#: Terminal task states. As a desired state, each means that the task is being shut down.
TERMINAL_STATES = ("complete", "shutdown", "failed", "rejected", "remove", "orphaned")
#: States of tasks whose container is running or has exited successfully.
_UP_STATES = ("running", "complete")
#: States of tasks that have failed.
_FAILED_STATES = ("failed", "rejected")
#: States of tasks that have ended without being stopped. An update counts them as failures.
EXITED_STATES = (*_FAILED_STATES, "complete")
#: States of tasks that are running or may yet run.
ACTIVE_STATES = (
    "new",
    "pending",
    "assigned",
    "accepted",
    "preparing",
    "ready",
    "starting",
    "running",
)


def is_wanted(task: Task) -> bool:
    """Whether the swarm intends to start or keep the task, whatever its current state."""
    return task.get("DesiredState") not in TERMINAL_STATES


def is_running(task: Task) -> bool:
    """Whether the task runs, and the swarm intends to keep it."""
    return is_wanted(task) and state_of(task) == "running"


def serving_node(tasks: Sequence[Task], nodes: Container[str]) -> str:
    """Return the node on which a service runs, else is starting, else ran last. Empty if none."""
    # A task on a lost node stays in the state `running`, but is no longer wanted.
    wanted = [task for task in tasks if is_wanted(task)]
    placed = [task for task in tasks if task.get("NodeID", "") in nodes]
    if not (wanted and placed):
        return ""
    assigned = [task for task in wanted if task in placed]
    if running := [task for task in assigned if state_of(task) == "running"]:
        return str(running[0]["NodeID"])
    newest = max(assigned or placed, key=lambda task: int(task["Version"]["Index"]))
    return str(newest["NodeID"])


def serving_nodes(tasks: Sequence[Task], nodes: Container[str]) -> list[str]:
    """Return `serving_node`, if any, followed by the other nodes on which the service runs."""
    running = [task.get("NodeID", "") for task in tasks if is_running(task)]
    return [node for node in dict.fromkeys([serving_node(tasks, nodes), *running]) if node in nodes]


def dead_slots(spec: ServiceSpec, tasks: Sequence[Task]) -> int:
    """Return the number of desired replicas that aren't running and won't be started."""
    return max(0, (desired_replicas(spec) or 0) - len(live_slots(tasks)))


def surplus_replicas(spec: ServiceSpec, tasks: Sequence[Task]) -> int:
    """Return the number of running replicas beyond the desired count.

    A surplus replica is in a surplus slot or shares its slot: if a replica exits while an update
    starts another in its slot, the swarm also restarts the old one and keeps both. A replica that
    is still loading isn't surplus, because the other replica in its slot is serving.
    """
    desired = desired_replicas(spec)
    if desired is None:
        return 0
    up = [task for task in tasks if is_running(task)]
    return max(0, len(live_slots(tasks)) - desired) + len(up) - len(live_slots(up))


def live_slots(tasks: Sequence[Task]) -> set[str]:
    """Return the slots with a task that is running or that the swarm will start."""
    return {_slot(task) for task in tasks if is_wanted(task)}


def mark_orphaned(tasks: Sequence[Task], down_nodes: Container[str]) -> list[Task]:
    """Mark unfinished tasks on `down_nodes` as orphaned, which the swarm only does a day later."""
    return [
        {**task, "Status": {**task["Status"], "State": "orphaned"}}
        if task.get("NodeID") in down_nodes and state_of(task) not in TERMINAL_STATES
        else task
        for task in tasks
    ]


def stopping_tasks(tasks: Sequence[Task]) -> list[Task]:
    return [task for task in tasks if not is_wanted(task) and state_of(task) not in TERMINAL_STATES]


def missing_replicas_reason(spec: ServiceSpec, tasks: Sequence[Task]) -> str:
    """Return the swarm's reason for missing replicas, or an empty string if they are starting."""
    newest: dict[str, Task] = {}
    for task in sorted(tasks, key=lambda task: str(task["CreatedAt"])):
        newest[_slot(task)] = task
    for task in newest.values():
        if state_of(task) == "pending" and error_of(task):
            return error_of(task)
    error_suffix = _error_suffix(tasks)
    if dead := dead_slots(spec, tasks):
        verb = "replica has" if dead == 1 else "replicas have"
        return f"{dead} {verb} ended, and the restart policy starts none{error_suffix}"
    return crash_loop_reason(tasks)


def crash_loop_reason(tasks: Sequence[Task]) -> str:
    """Return the swarm's reason for a crash loop, or an empty string if there is none."""
    slots = collections.defaultdict(list)
    for task in sorted(tasks, key=lambda task: str(task["CreatedAt"]), reverse=True):
        slots[_slot(task)].append(task)
    error_suffix = _error_suffix(
        [task for slot in slots.values() for task in _consecutive_failures(slot)]
    )
    return f"replicas end{error_suffix}" if error_suffix else ""


def version_fields(template: TaskTemplate) -> dict[str, Any]:
    """Return the fields of a task template that identify a version.

    Networks are omitted because tasks and services describe them differently. Placement is omitted
    because changing it restarts no task whose node still satisfies it.
    """
    return {key: value for key, value in template.items() if key not in ("Networks", "Placement")}


def revision_of(template: TaskTemplate) -> str:
    """Return a hash that is the same for a service's template and for the tasks made from it."""
    text = json.dumps(normalized_spec(version_fields(template)), sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def live_tasks(tasks: Sequence[Task]) -> list[Task]:
    """Return the tasks that are running or may yet start, including those on lost nodes."""
    return [task for task in tasks if state_of(task) in (*ACTIVE_STATES, "orphaned")]


def old_replicas(
    name: str, tasks: Sequence[Task], replaced: Mapping[str, Access]
) -> tuple[OldReplica, ...]:
    """Return the replicas of a function that belong to `OtherVersions.replaced`."""
    return tuple(
        OldReplica(f"{name}.{_slot(task)}.{task['ID']}", access, state_of(task) == "orphaned")
        for task in live_tasks(tasks)
        if (access := replaced.get(revision_of(task["Spec"]))) is not None
    )


def state_of(task: Task) -> str:
    return str((task.get("Status") or {}).get("State") or "")


def error_of(task: Task) -> str:
    return str((task.get("Status") or {}).get("Err") or "")


def addresses_of(task: Task, networks: Container[str]) -> list[str]:
    """Return the task's IP addresses on the networks with these names."""
    return [
        str(address).partition("/")[0]
        for attachment in task.get("NetworksAttachments") or []
        if attachment["Network"]["Spec"]["Name"] in networks
        for address in attachment.get("Addresses") or []
    ]


def is_port_in_use(task: Task) -> bool:
    """Whether the task's error is the engine's or the swarm's for a port that is in use."""
    return any(fragment in error_of(task) for fragment in ("already in use", "already allocated"))


def has_started(task: Task) -> bool:
    return bool((task["Status"].get("ContainerStatus") or {}).get("ContainerID"))


def has_no_image(task: Task) -> bool:
    """Whether the node has rejected the task because it lacks the image and can't pull it."""
    return state_of(task) == "rejected" and _NO_IMAGE_ERROR.search(error_of(task)) is not None


def _consecutive_failures(slot: Sequence[Task]) -> list[Task]:
    """Return a slot's current run of consecutive failed tasks, newest first.

    A single failed task doesn't count unless it was rejected, because its node may have gone down.
    """
    if any(state_of(task) == "running" for task in slot):
        return []
    failures: list[Task] = []
    next_created_at = -math.inf
    for task in slot:
        if _ENGINE_STARTING_ERROR in error_of(task):
            break
        created_at = unix_time(str(task["CreatedAt"]))
        if state_of(task) in TERMINAL_STATES:
            ended_at = unix_time(str(task["Status"]["Timestamp"]))
            was_up = (
                state_of(task) not in _FAILED_STATES or ended_at - created_at > _MAX_LOAD_TIME_S
            )
            if was_up or next_created_at - ended_at > _MAX_RESTART_GAP_S:
                break
            failures.append(task)
        next_created_at = created_at
    return (
        failures
        if len(failures) > 1 or any(state_of(task) == "rejected" for task in failures)
        else []
    )


def _error_suffix(tasks: Sequence[Task]) -> str:
    """Return ": " and the most frequent error of the failed tasks, or an empty string."""
    errors = collections.Counter(
        error_of(task) for task in tasks if state_of(task) in _FAILED_STATES and error_of(task)
    )
    return f": {errors.most_common(1)[0][0]}" if errors else ""


def _slot(task: Task) -> str:
    return str(task.get("Slot") or task.get("NodeID") or "")


@dataclass(slots=True)
class TaskWatch:
    """Tracks the tasks of one version until its replicas are up or have failed.

    A one-shot replica can serve a call and exit between two polls. So a slot counts as up once any
    of its tasks was seen running or complete. The slots needn't be up at the same time.
    """

    name: str
    template: TaskTemplate
    desired: int
    #: The time of the first poll, or when the latest slot came up.
    last_progress_at: float = 0.0
    #: The slots that have been up.
    up_slots: set[int | str] = field(default_factory=set)
    #: The IDs of all tasks of this version.
    tasks: set[str] = field(default_factory=set)
    #: The error of each failed task, by task ID.
    failures: dict[str, str] = field(default_factory=dict)
    #: Whether a replica has exited successfully, as one-shot replicas do after a call.
    has_served: bool = False
    #: IDs of tasks that had finished before the first poll, from an earlier deploy of this version.
    _history: set[str] | None = None
    _unschedulable_since: float | None = None
    _pull_failing_since: float | None = None
    #: The last error from a node that couldn't pull the image.
    _pull_error: str = ""
    #: The node of each task that couldn't pull it, by task ID.
    _rejections: dict[str, str] = field(default_factory=dict)

    def observe(self, tasks: Sequence[Task], now: float) -> bool:
        """Record a poll of the tasks, and return whether all slots have been up.

        Raises `BackendError` if the remaining slots can no longer be expected to come up.
        """
        new = [
            task
            for task in tasks
            if specs_equal(version_fields(task["Spec"]), version_fields(self.template))
            and task["Spec"].get("ForceUpdate", 0) >= self.template.get("ForceUpdate", 0)
        ]
        self.tasks |= {task["ID"] for task in new}
        if self._history is None:
            self._history = {task["ID"] for task in new if state_of(task) not in ACTIVE_STATES}
            self.last_progress_at = now
        new = [task for task in new if task["ID"] not in self._history]
        previously_up = len(self.up_slots)
        for task in new:
            self.has_served |= state_of(task) == "complete"
            if state_of(task) in _UP_STATES:
                self.up_slots.add(task.get("Slot") or task.get("NodeID", ""))
            elif state_of(task) in _FAILED_STATES and not has_no_image(task):
                self.failures[task["ID"]] = error_of(task)
        if self._pull_error and not self.desired and not self.up_slots:
            # The autoscaler scales a failing function to zero before the pull timeout expires.
            raise self._no_image_error()
        if len(self.up_slots) >= self.desired:
            return True
        if len(self.up_slots) > previously_up:  # each batch of replicas gets the full timeout
            self.last_progress_at = now
        self._raise_if_failed(new, now, has_stopping_tasks=bool(stopping_tasks(tasks)))
        return False

    def is_moving(self, tasks: Sequence[Task]) -> bool:
        """Whether all replicas are starting again although none has exited, as after a drain."""
        states = {state_of(task) for task in tasks if task["ID"] in self.tasks and is_wanted(task)}
        is_starting = "running" not in states and not states.isdisjoint(ACTIVE_STATES)
        return is_starting and not (self.failures or self.has_served)

    def start_over(self, tasks: Sequence[Task], now: float) -> None:
        """Require each slot to come up again. Tasks that the swarm has given up no longer count."""
        given_up = {task["ID"] for task in tasks if not is_wanted(task)}
        self._history = given_up.union(self._history or ())
        self.up_slots.clear()
        self.last_progress_at = now

    def summary(self, tasks: Sequence[Task], total: int | None = None) -> str:
        """`total` is the service's number of replicas, if the watch only waits for some of them."""
        total = self.desired if total is None else total
        new = [
            task
            for task in tasks
            if task["ID"] in self.tasks and state_of(task) not in TERMINAL_STATES
        ]
        pending_states = sorted(
            {state_of(task) for task in new if state_of(task) not in _UP_STATES}
        )
        suffix = f" ({', '.join(pending_states)})" if pending_states else ""
        return f"{self.name}: {min(len(self.up_slots), total)} of {total} replicas up{suffix}"

    def _raise_if_no_image(self, new: Sequence[Task], now: float) -> None:
        if not (rejected := [task for task in new if has_no_image(task)]):
            return
        if self._pull_failing_since is None:
            self._pull_failing_since = now
        self._pull_error = error_of(rejected[0])
        self._rejections |= {task["ID"]: task.get("NodeID", "") for task in rejected}
        # The swarm returns to a node that keeps failing only if it has no better one.
        attempts = max(collections.Counter(self._rejections.values()).values())
        may_find_node = attempts <= _PULL_ATTEMPTS + self.desired and any(
            state_of(task) in ACTIVE_STATES and state_of(task) != "running" for task in new
        )
        is_overdue = now - self._pull_failing_since >= _PULL_FAILURE_TIMEOUT_S
        if not self._is_from_registry() or (is_overdue and not may_find_node):
            raise self._no_image_error()

    def _is_from_registry(self) -> bool:
        return "@" in self.template["ContainerSpec"]["Image"]

    def _no_image_error(self) -> ImageMissing:
        hint = _PULL_HINT if self._is_from_registry() else REGISTRY_HINT
        return ImageMissing(f"a node has no image for {self.name}: {self._pull_error}", hint=hint)

    def _raise_if_failed(
        self, new: Sequence[Task], now: float, *, has_stopping_tasks: bool
    ) -> None:
        """Raise if the rollout has failed. Stopping replicas will free resources for new ones."""
        self._raise_if_no_image(new, now)
        stuck = [task for task in new if state_of(task) == "pending" and error_of(task)]
        if stuck and not has_stopping_tasks:
            if self._unschedulable_since is None:
                self._unschedulable_since = now
            if now - self._unschedulable_since >= _SCHEDULING_TIMEOUT_S:
                raise _no_node_error(self.name, error_of(stuck[0]))
        else:
            self._unschedulable_since = None
        if len(self.failures) >= _MAX_FAILED_TASKS and not self.up_slots:
            last_error = next(reversed(self.failures.values()))
            raise DeployFailed(
                f"the replicas of {self.name} exit at startup: {last_error}",
                hint=f"See `funker logs {self.name}`.",
            )
        if now - self.last_progress_at > PROGRESS_TIMEOUT_S:
            last_error = next(reversed(self.failures.values()), "")
            raise DeployFailed(
                f"only {len(self.up_slots)} of {self.desired} "
                f"replicas of {self.name} came up, and none "
                f"in {PROGRESS_TIMEOUT_S:g}s{': ' + last_error if last_error else ''}",
                hint=f"See `docker service ps --no-trunc {self.name}`.",
            )


def _no_node_error(name: str, problem: str) -> NoNodeFits:
    hint = "See `docker node ls`; a node may be down, drained or of another platform."
    if "insufficient resources" in problem:
        hint = (
            "Reserve less (`--reserve-memory`, `--reserve-cpu`, `--generic-resource`), or add "
            "nodes."
        )
    elif "port already in use" in problem:
        hint = "Another container has the port: choose one that is free."
    elif "constraints" in problem:
        hint = "See the function's `--constraint` and `docker node inspect NODE`."
    return NoNodeFits(f"the swarm finds no node for {name}: {problem}", hint=hint)
