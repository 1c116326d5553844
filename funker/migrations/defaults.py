"""The defaults that stored functions and versions omit, up to release 0.4.0. Pure.

Stored data now has every value, so that a new default changes only new deploys. The values here
describe that data, and must not follow the defaults of `FunctionSpec`.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from typing import Any

from funker.spec.canary import LABEL as CANARY_LABEL
from funker.spec.labels import PRELOADS_LABEL

_SPEC: Mapping[str, Any] = {
    "port": None,
    "update_order": "start-first",
    "public": False,
    "public_paths": [],
    "allow_ips": [],
    "rate_limit": "",
    "http_host": "",
    "http_redirect": False,
    "http_path": "",
    "keep_prefix": False,
    "sticky": False,
    "login_proxy": "",
    "allow_origins": [],
    "no_wake_paths": [],
    "no_wake_agents": [],
    "timeout": 60.0,
    "max_stream": None,
    "drain_timeout": None,
    "stop_timeout": 10.0,
    "replicas": 1,
    "scale": None,
    "awake_hours": "",
    "watch": 300.0,
    "release_command": "",
    "calls": {},
    "triggers": {},
    "may_call": ["*", "funker.jobs"],
    "worker": False,
    "health_path": "",
    "health_interval": None,
    "isolation": "container",
    "slots": None,
    "max_calls": None,
    "max_memory": None,
    "ulimits": {},
    "writable": [],
    "internet": True,
    "env": {},
    "secrets": [],
    "configs": [],
    "mounts": [],
    "networks": [],
    "constraints": [],
    "limit_cpu": None,
    "reserve_cpu": None,
    "limit_memory": None,
    "reserve_memory": None,
    "generic_resources": {},
    "labels": {},
    "read_only": True,
    "user": "",
    "cap_add": [],
    "limit_pids": 4096,
    "handler": "",
    "max_body": None,
    "image_name": "",
    "platform": "",
}
_POLICIES: Mapping[str, Mapping[str, Any]] = {
    "scale": {"min": 1, "max": 20, "idle": 300.0, "headroom": 1.0, "cpu": ""},
    "calls": {
        "idempotent": False,
        "retries": 0,
        "backoff": 0.2,
        "max_inflight": None,
        "record": None,
        "workflow": False,
        "job_rate": "",
    },
    "triggers": {"schedule": "", "overlap": False, "missed": "one", "subscribe": []},
}
#: A setting that has no value by default has no label.
_LABELS = {
    "funker.watch": "300s",
    "funker.update-order": "start-first",
    "funker.retries": "0",
    "funker.retry-backoff": "0.2s",
    "funker.idempotent": "false",
    "funker.workflow": "false",
    "funker.schedule-overlap": "false",
    "funker.schedule-missed": "one",
    "funker.may-call": "*,funker.jobs",
    "funker.http.public": "false",
    "funker.http.redirect": "false",
    "funker.http.keep-prefix": "false",
    "funker.http.sticky": "false",
}


def complete_spec(spec: Mapping[str, Any]) -> dict[str, Any]:
    """Return a spec's JSON with the values that it omits."""
    completed = {**_SPEC, **spec}
    completed.setdefault("preload", completed["isolation"] == "process")
    for name, defaults in _POLICIES.items():
        if completed[name] is not None:
            completed[name] = {**defaults, **completed[name]}
    return completed | {"labels": complete_canary(completed["labels"])}


def complete_holder(holder: Any) -> Any:
    """Complete the field `spec` of a version, a canary or a local function's file."""
    with contextlib.suppress(KeyError, TypeError):  # edited by hand, so no release can read it
        return {**holder, "spec": complete_spec(holder["spec"])}
    return holder


def complete_canary(labels: Mapping[str, str]) -> dict[str, str]:
    """Return a function's labels. In those of a canary, the spec to promote is completed."""
    with contextlib.suppress(KeyError, ValueError):  # no canary, or edited by hand
        canary = json.loads(labels[CANARY_LABEL])
        if (completed := _with_replay_switch(complete_holder(canary))) != canary:
            return {**labels, CANARY_LABEL: json.dumps(completed, separators=(",", ":"))}
    return dict(labels)


def _with_replay_switch(canary: Any) -> Any:
    """Up to release 0.4.0, a canary's replay check is `warn`, `error` or `off`."""
    if not (isinstance(canary, dict) and isinstance(canary.get("replay_check"), str)):
        return canary
    return canary | {"replay_check": canary["replay_check"] != "off"}


def complete_labels(labels: Mapping[str, str], *, isolation: str) -> dict[str, str]:
    """Return the labels of a function's service with the values that they omit."""
    preloads = {PRELOADS_LABEL: "true"} if isolation == "process" else {}
    return {**_LABELS, "funker.isolation": isolation, **preloads, **labels}
