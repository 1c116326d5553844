"""Inspects the containers of adopted services for data, in the background.

Only a container's own engine can look into it. So the reconciler asks its engine directly, and runs
a job on any other node. Each node has a queue and a thread, so that a slow one delays no other.

Invariant: each request gets a result within `TIMEOUT_S`, and that result has an error unless all of
its containers were checked.
"""

from __future__ import annotations

import contextlib
import json
import logging
import threading
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from funker.backends.errors import BackendError
from funker.backends.models import Inspection, InspectionRequest
from funker.backends.swarm.adopted import container_check
from funker.backends.swarm.adopted.container_check import MAX_PATHS, Check, Findings
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Node
from funker.backends.swarm.images import node_jobs
from funker.backends.swarm.images.error_log import ErrorLog
from funker.backends.swarm.services import components
from funker.backends.swarm.services.placement import hostname, node_state
from funker.backends.swarm.services.service_reader import container_of
from funker.protocol.errors import FunkerError

log = logging.getLogger(__name__)

#: The time limit of a request, including its wait for the other requests on the same nodes.
TIMEOUT_S = 600.0
#: The containers per job. A job's results arrive together, so a larger one has older results.
MAX_BATCH_SIZE = 10
#: The time that a job gets to start, in addition to the time for its containers.
JOB_START_TIMEOUT_S = 30.0
#: Distinguishes the inspector's jobs from the reconciler's other jobs.
JOB_KIND = "inspection"
_NO_OUTPUT = (
    "it didn't start, or didn't finish in time. If that node lacks the controller's image, run "
    "`funker up --with-registry`"
)


@dataclass(slots=True)
class _Item:
    """One container of a request."""

    node_id: str
    check: Check
    findings: Findings | None = None


@dataclass(slots=True)
class _Request:
    request: InspectionRequest
    items: list[_Item]
    deadline: float


class Inspector:
    """Thread-safe. No method waits for the engine."""

    def __init__(self, engine: Engine, *, timeout_s: float = TIMEOUT_S) -> None:
        """Also removes the jobs of an earlier inspector, so only the reconciler may create one."""
        self._engine = engine
        self._timeout_s = timeout_s
        self._lock = threading.Lock()
        #: The latest request of each service, oldest first.
        self._requests: dict[str, _Request] = {}
        #: The IDs of the nodes that have a thread.
        self._busy_nodes: set[str] = set()
        self._cleanup = threading.Thread(target=self._remove_leftovers, daemon=True)
        self._cleanup.start()

    def request(self, name: str, request: InspectionRequest) -> None:
        """Start to inspect a service's containers. Replaces an earlier request for the service."""
        items = [
            _Item(
                container.node_id,
                Check(container.id, container.ready_at, request.disposable_paths),
            )
            for container in request.containers
        ]
        with self._lock:
            self._requests.pop(name, None)
            self._requests[name] = _Request(request, items, time.monotonic() + self._timeout_s)
            for node_id in {item.node_id for item in items} - self._busy_nodes:
                threading.Thread(
                    target=self._serve_node, args=[node_id], name="funker-inspector", daemon=True
                ).start()
                self._busy_nodes.add(node_id)

    def result(self, name: str) -> Inspection | None:
        """Return the result of the service's latest request. None if it is pending, or has none."""
        with self._lock:
            if (latest := self._requests.get(name)) is None:
                return None
            if time.monotonic() >= latest.deadline:
                timeout = Findings(error=f"the inspection took more than {self._timeout_s:g} s")
                for item in latest.items:
                    item.findings = item.findings or timeout
            findings = [item.findings for item in latest.items if item.findings is not None]
        if len(findings) < len(latest.items):
            return None
        return Inspection(
            request=latest.request,
            volumes=_first_paths(found.volumes for found in findings),
            files=_first_paths(found.files for found in findings),
            memory_store=max((found.memory_store for found in findings), default=""),
            error=next((found.error for found in findings if found.error), ""),
        )

    def forget(self, name: str) -> None:
        """Discard the service's request and its result."""
        with self._lock:
            self._requests.pop(name, None)

    def close(self) -> None:
        """Discard all requests. Each thread ends after its current job or container."""
        with self._lock:
            self._requests.clear()

    def _remove_leftovers(self) -> None:
        with ErrorLog(self._engine).attempt("remove the jobs of earlier inspections"):
            node_jobs.remove(self._engine, kind=JOB_KIND)

    def _serve_node(self, node_id: str) -> None:
        self._cleanup.join()  # it would remove a new job, too
        while batch := self._next_batch(node_id):
            try:
                with self._engine.errors():
                    self._check(node_id, batch)
            except FunkerError as error:
                self._fail(batch, error.message)
            except Exception as error:  # a bug must not leave the node without a thread
                log.exception("can't inspect containers")
                self._fail(batch, repr(error))

    def _next_batch(self, node_id: str) -> list[_Item]:
        """Return the node's oldest pending items. If there are none, its thread must end."""
        with self._lock:
            pending = [
                item
                for request in self._requests.values()
                for item in request.items
                if item.node_id == node_id and item.findings is None
            ]
            if not pending:
                self._busy_nodes.remove(node_id)
            return pending[:MAX_BATCH_SIZE]

    def _check(self, node_id: str, batch: Sequence[_Item]) -> None:
        """Check at least the first item of the batch."""
        if node_id == self._engine.api.info()["Swarm"]["NodeID"]:
            # One at a time, so that requests that are withdrawn meanwhile cost nothing.
            self._record(batch[0], container_check.run(self._engine.api, batch[0].check))
            return
        node: Node = self._engine.api.inspect_node(node_id)
        lines = self._run_job(node, [item.check for item in batch])
        findings = read_findings(lines)
        for index, item in enumerate(batch):
            if index in findings:
                self._record(item, findings[index])
        if len(findings) < len(batch):
            has_message = bool(lines) and not read_findings(lines[-1:])
            reason = lines[-1] if has_message else _NO_OUTPUT
            raise BackendError(f"the inspection job has failed on {hostname(node)}: {reason}")

    def _run_job(self, node: Node, checks: Sequence[Check]) -> list[str]:
        if (state := node_state(node)) != "ready":
            raise BackendError(f"the node {hostname(node)} accepts no inspection job ({state})")
        reconciler = components.services_by_component(self._engine).get("reconciler")
        if reconciler is None:
            raise BackendError("the inspection job needs the reconciler's service, which is gone")
        return node_jobs.run_for_lines(
            self._engine,
            reconciler,
            node,
            [container_check.__name__, *map(json.dumps, checks)],
            container_of(reconciler)["Mounts"],  # the engine's socket
            kind=JOB_KIND,
            timeout_s=JOB_START_TIMEOUT_S + len(checks) * container_check.TIMEOUT_S,
        )

    def _record(self, item: _Item, findings: Findings) -> None:
        """Store an item's findings, unless it has some: a result never changes."""
        with self._lock:
            item.findings = item.findings or findings

    def _fail(self, batch: Sequence[_Item], error: str) -> None:
        for item in batch:
            self._record(item, Findings(error=error))


def read_findings(lines: Iterable[str]) -> dict[int, Findings]:
    """Return the findings in a job's output, by the position of their check. Skips other lines."""
    findings = {}
    for line in lines:
        with contextlib.suppress(ValueError, TypeError, KeyError):
            fields = json.loads(line)
            findings[fields["index"]] = Findings(*(fields[name] for name in Findings._fields))
    return findings


def _first_paths(lists: Iterable[Sequence[str]]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(path for paths in lists for path in paths))[:MAX_PATHS]
