"""Preflight: checks that a new version can load its handler before it replaces the old version.

A rolling update replaces replicas one by one, and each call uses up a one-shot replica, so a broken
version would soon leave no working replica. A preflight is a separate service with one replica of
the new version. It isn't a function: it doesn't join the router, has no alias and gets no calls.

`run_preflight` always removes its service. If a deploy is killed, the service is removed by the
next change of the function, or else by the reconciler.
"""

from __future__ import annotations

import contextlib
import copy
import secrets
import time
from collections.abc import Iterable

from funker.backends.errors import (
    BackendError,
    DeployFailed,
    Overtaken,
    Removed,
    Unverified,
    UrlCheckFailed,
)
from funker.backends.operations.locks import require_lock
from funker.backends.policy.url_check import UrlCheck
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec, Task
from funker.backends.swarm.pull_watch import PullWatch
from funker.backends.swarm.rollout.replica_readiness import wait_for_preflight
from funker.backends.swarm.services import logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.references import ensure_function_network
from funker.backends.swarm.services.separation import separate
from funker.backends.swarm.services.service_reader import (
    labels_of,
    networks_of,
    unix_time,
    variables_of,
)
from funker.backends.swarm.services.service_spec import NO_HEALTH_CHECK
from funker.backends.swarm.services.tasks import PROGRESS_TIMEOUT_S, TaskWatch
from funker.backends.swarm.temporary_service import PREFLIGHT_LABEL, running
from funker.progress_log import report_progress
from funker.protocol.messages import Pong
from funker.spec.parse.values import MAX_NAME_CHARS

#: Age at which a preflight can no longer belong to a running deploy.
_ABANDONED_AGE_S = 2 * PROGRESS_TIMEOUT_S


def run_preflight(
    engine: Engine,
    desired_spec: ServiceSpec,
    *,
    stable_s: float = 0.0,
    is_of_stack: bool = False,
    url_check: UrlCheck | None = None,
) -> Pong:
    """Start one replica of a service spec, and return its pong once it has loaded the handler.

    The replica must then stay up for `stable_s` seconds, and pass `url_check`. Raises
    `DeployFailed`, `NoNodeFits`, `ImageMissing` or `Unverified`.
    """
    name = str(desired_spec["Name"])
    remove_preflights(engine, name)
    report_progress(f"{name}: starting a preflight replica, which gets no calls")
    if is_of_stack:  # the stack's own networks may not be attachable for a relay
        desired_spec = copy.deepcopy(desired_spec)
        _attach(desired_spec, ensure_function_network(engine, subnet=None))
        separate(engine, desired_spec)
    spec = preflight_spec(desired_spec, secrets.token_hex(2))
    if url_check:
        variables = url_check.preflight_variables.items()
        spec["TaskTemplate"]["ContainerSpec"]["Env"] += [
            f"{key}={value}" for key, value in variables
        ]
    with running(engine, spec) as service:
        watch = TaskWatch(name, service["Spec"]["TaskTemplate"], desired=1)
        pulls = PullWatch(engine, name)

        def fetch() -> list[Task]:
            require_lock(name)
            with contextlib.suppress(Removed):
                tasks = Services(engine).tasks(service)
                pulls.observe(tasks)
                if tasks or not watch.tasks:
                    return tasks
            raise Unverified(name, "another command has removed its preflight")

        try:
            return wait_for_preflight(
                engine, service, watch, fetch, stable_s=stable_s, url_check=url_check
            )
        except Overtaken, Unverified, UrlCheckFailed:
            raise
        except DeployFailed as error:
            error.hint = ""  # the hint refers to the preflight's logs, which are about to go
            with contextlib.suppress(BackendError):  # `funker rm` may have removed it
                error.output_tail = logs.tail(engine, service, logs.ERROR_TAIL_LINES)
            raise


def _attach(spec: ServiceSpec, network: str) -> None:
    if network not in networks_of(spec):
        attached = spec["TaskTemplate"].get("Networks") or []
        spec["TaskTemplate"]["Networks"] = [*attached, {"Target": network}]


def preflight_spec(desired_spec: ServiceSpec, nonce: str) -> ServiceSpec:
    function = str(desired_spec["Name"])
    name = f"{function[: MAX_NAME_CHARS - len('-trial-') - len(nonce)].rstrip('-_')}-trial-{nonce}"
    template = copy.deepcopy(desired_spec["TaskTemplate"])
    container = template["ContainerSpec"]
    variables = {
        **variables_of(desired_spec),
        "FUNKER_FUNCTION": function,  # the handler may read its name
        "FUNKER_ALIASES": name,  # pings use the service's name
        "FUNKER_ROUTER": "direct",
    }
    container["Env"] = [f"{key}={value}" for key, value in sorted(variables.items())]
    # Docker's DNS only resolves healthy containers, and pings must reach the replica before that.
    container["Healthcheck"] = NO_HEALTH_CHECK
    for attachment in template.get("Networks") or []:
        attachment.pop("Aliases", None)
    return {
        "Name": name,
        "Labels": {PREFLIGHT_LABEL: function},
        "TaskTemplate": template,
        "Mode": {"Replicated": {"Replicas": 1}},
        "EndpointSpec": {"Mode": "dnsrr"},
    }


def remove_preflights(engine: Engine, function: str) -> None:
    """Remove the function's preflights, which killed deploys may have left behind."""
    with engine.errors():
        for service in engine.api.services(filters={"label": f"{PREFLIGHT_LABEL}={function}"}):
            Services(engine).remove(service, wait=False)


def remove_abandoned_preflights(engine: Engine, services: Iterable[Service]) -> None:
    """Remove the preflights among them that are too old to belong to a running deploy."""
    for service in services:
        age_s = time.time() - unix_time(service["CreatedAt"])
        if PREFLIGHT_LABEL in labels_of(service) and age_s > _ABANDONED_AGE_S:
            Services(engine).remove(service, wait=False)
