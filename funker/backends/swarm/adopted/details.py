"""The details of an adopted service, for `funker inspect`. Pure.

Keys for `funker.fleet` can read them, so they leave out the service's variables and its other
labels, which often have passwords.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict

from funker.adoption.labels import own_labels
from funker.adoption.settings import WebSettings
from funker.backends.models import DeployedFunction
from funker.backends.swarm.adopted.reader import SwarmLayout
from funker.backends.swarm.engine.objects import Service, Task
from funker.backends.swarm.services.service_reader import labels_of
from funker.backends.swarm.services.service_status import common_details, service_settings


def adopted_details(
    function: DeployedFunction, service: Service, tasks: Sequence[Task], layout: SwarmLayout
) -> dict[str, object]:
    """Return the fields of a function's details that apply, and `adopted`."""
    assert function.adopted is not None
    adoption = function.adopted.settings
    return {
        **common_details(function, service, tasks, layout.nodes),
        "adopted": {
            **function.adopted.summary(),
            "may_sleep": adoption.may_sleep,
            "route": adoption.web and _route(adoption.web),
            "metric": adoption.metric and asdict(adoption.metric),
            "findings": [
                finding._asdict() for finding in (*adoption.obstacles, *adoption.warnings)
            ],
        },
        "networks": list(layout.network_names(service)),
        "settings": {**service_settings(service), "labels": own_labels(labels_of(service))},
        "warnings": list(function.warnings),
        "advice": [],
    }


def _route(web: WebSettings) -> dict[str, object]:
    return {
        "by": "host" if web.is_routed_by_host else "traefik",
        "port": web.port,
        "networks": list(web.networks),
        "probe_path": web.probe_path,
        "sticky": web.is_sticky,
        "slots": web.slots,
        "timeout": web.timeout_s,
    }
