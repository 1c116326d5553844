"""The requests that `funker.fleet` accepts or refuses."""

from __future__ import annotations

import asyncio
import functools
import json
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any, NoReturn

import pytest

from funker.backends.errors import (
    AddressTaken,
    BackendError,
    NoController,
    NoPolicy,
    Overtaken,
)
from funker.backends.models import DeployedFunction, Deployment, LogLine, PreparedImage
from funker.backends.operations.locks import require_lock
from funker.images.registry import PushError
from funker.project import last_applied, origins
from funker.project.set_by import SetBy
from funker.protocol.errors import FunctionNotFound, FunkerError
from funker.protocol.messages import Call
from funker.reconciler.api import deploy_requests, fleet_function, function_requests
from funker.reconciler.api.context import FleetContext
from funker.reconciler.api.fleet_function import FleetFunction
from funker.spec import FunctionSpec, SpecError
from funker.spec.access import Access
from funker.spec.canary import LABEL
from funker.spec.environments import PROJECT_LABEL, EnvironmentLabel
from funker.spec.labels import UNPUSHED_LABEL
from funker.spec.versions import DeployInfo, Version
from tests.deployed import deployed
from tests.unit.cli.fake_backend import memory_operations
from tests.waiting import WAIT_TIMEOUT_S

DIGEST = f"sha256:{'ab' * 32}"


class FakeBackend:
    """A backend that records all requests."""

    name = "swarm"
    registry = ""
    requires_push = False
    has_containers = True

    def __init__(self) -> None:
        self.existing = {"add": deployed(name="add", wanted=1, running=1)}
        self.scaled: list[tuple[str, int]] = []
        self.deployed_specs: list[FunctionSpec] = []
        #: The functions that an operator has deployed.
        self.specs: dict[str, FunctionSpec] = {}
        self.lines: list[LogLine] = []
        self.deploy_error: Exception | None = None
        self.about = DeployInfo()
        self.base: str | None = None
        #: Whether the registry refuses images.
        self.refuses_pushes = False
        #: A deploy sets `trying`, then waits for `may_write` before writing the function.
        self.deploy_started, self.may_write = threading.Event(), threading.Event()
        self.may_write.set()
        self.operations = memory_operations()

    def require_ready(self) -> None:
        """Do nothing: the backend is always ready."""

    def with_writable_volumes(self, spec, **_):
        return spec

    def image_volumes(self, _image):
        return []

    def prepare_existing(
        self, _reference: str, name: str, *, base: str | None, registry: str | None, **_: object
    ) -> PreparedImage:
        if self.refuses_pushes and registry:
            raise PushError(f"can't push to {registry}: denied")
        self.base = base
        return PreparedImage(image=f"{registry}@{DIGEST}" if registry else DIGEST, image_name=name)

    def deployed(self) -> dict[str, FunctionSpec]:
        return self.specs

    def access(self, name: str) -> Access:
        return Access.of(self.specs[name])

    def deployed_spec(self, name: str) -> FunctionSpec | None:
        return self.specs.get(name)

    def stored_contents(self, _kind: str) -> list[object]:
        return []

    def store_content(self, *_: object, **__: object) -> NoReturn:
        raise AssertionError("deployers have no contents")

    def keys(self) -> list[object]:
        return []

    def pending_deploys(self) -> dict[str, str]:
        return {}

    def preview(self, spec):
        return self.specs.get(spec.name), spec

    def dashboard_host(self):
        return ""

    def versions(self, _name: str) -> list[Version]:
        return []

    def controller(self) -> NoReturn:
        raise NoController("nobody is asked who serves")

    def has_job_store(self) -> bool:
        return False

    def deploy(self, spec: FunctionSpec, *, about: DeployInfo, **_: object) -> Deployment:
        self.about = about
        if self.deploy_error is not None:
            raise self.deploy_error
        self.deploy_started.set()
        assert self.may_write.wait(WAIT_TIMEOUT_S)
        require_lock(spec.name)
        self.deployed_specs.append(spec)
        return Deployment(
            name=spec.name, outcome="created", image="", replicas=1, network="", restarted=True
        )

    def functions(self) -> list[DeployedFunction]:
        return list(self.existing.values())

    def gateways(self) -> list[str]:
        return []

    def gateway(self) -> str:
        return ""

    def https(self) -> int:
        return 0

    def adopted(self) -> list[DeployedFunction]:
        return []

    def find(self, name: str) -> DeployedFunction:
        if name not in self.existing:
            raise FunctionNotFound(f'no function "{name}"', function=name)
        return self.existing[name]

    def inspect(self, name: str) -> dict[str, object]:
        return {"name": self.find(name).name}

    def remove(self, name: str, *, wait: bool) -> None:
        assert not wait
        del self.existing[self.find(name).name]

    def scale(self, name: str, replicas: int, *, wait: bool) -> None:
        assert not wait
        self.scaled.append((name, replicas))

    def secrets(self, *, deployer_owned: bool = False) -> list[str]:
        return ["theirs"] if deployer_owned else ["operators", "theirs"]

    def logs(self, _name: str, **_: object) -> list[LogLine]:
        return self.lines


class FleetHarness:
    """`funker.fleet` with a fake backend. `send` makes a request."""

    def __init__(self, **options) -> None:
        self.backend = FakeBackend()
        self.service = FleetFunction(
            FleetContext(self.backend, **{"remote_deploy": True, **options})
        )

    def send(self, do: str, function: str = fleet_function.FLEET, **fields):
        body = json.dumps({"do": do, **fields}).encode()
        call = Call(id="1d" * 16, function=function, body=body, caller="ci")
        return asyncio.run(self.service(call))  # type: ignore[arg-type]

    def deploy(self, **config):
        return self.send("deploy", config={"name": "sub", "image": "sub:1", **config})

    def wait_for_deploy(self) -> None:
        if begun := self.service.context.deploys.latest.get("sub"):
            assert not wait([begun.replicas], timeout=WAIT_TIMEOUT_S).not_done


def labels_of(spec):
    """Return the labels except those that record the deploy's settings."""
    recording = (last_applied.LABEL, origins.LABEL)
    return {name: text for name, text in spec.labels.items() if name not in recording}


@pytest.fixture
def fleet() -> FleetHarness:
    return FleetHarness()


@pytest.mark.parametrize(
    ("do", "fields", "message_start"),
    [
        ("inspect", {}, "name: missing"),
        ("inspect", {"name": 3}, "name: "),
        ("ls", {"all": True}, "all: no such setting"),
        ("scale", {"name": "add", "replicas": -1}, "replicas: "),
        ("logs", {"name": "add", "tail": 1001}, "tail: "),
        ("logs", {"name": "add", "since": "yesterday"}, "since: "),
        ("secret_set", {"name": "../key", "value": ""}, "name: "),
        ("secret_set", {"name": "key", "value": "?"}, "value: "),
        ("secret_set", {"name": "key", "value": "schlüssel"}, "value: "),
        ("explode", {}, "do: "),
    ],
)
def test_a_wrong_field_is_named(
    fleet: FleetHarness, do: str, fields: dict[str, Any], message_start: str
) -> None:
    with pytest.raises(SpecError) as refused:
        fleet.send(do, **fields)
    assert refused.value.message.startswith(message_start)


def test_a_refused_secret_s_value_is_not_in_the_error(fleet: FleetHarness) -> None:
    with pytest.raises(FunkerError) as refused:
        fleet.send("secret_set", value="aHVzaA==")
    assert "aHVzaA" not in refused.value.message


@pytest.mark.parametrize(
    ("config", "field"),
    [
        ({"mounts": ["type=bind,source=/,target=/host"]}, "mounts"),
        ({"networks": ["host"]}, "networks"),
        ({"port": 80, "user": "root"}, "user"),
        ({"configs": ["settings"]}, "configs"),
        ({"registry": "elsewhere"}, "registry"),
        ({"secrets": ["funker-router-key"]}, "secrets"),
        ({"secrets": ["operators"]}, "secrets"),
        ({"secrets": ["shop_token.1"]}, "secrets"),
        ({"calls": {"record": True}}, "calls.record"),
        ({"calls": {"record": False}}, "calls.record"),
        ({"labels": {"traefik.enable": "true"}}, "labels"),
        ({"name": "funker.fleet"}, "name"),
        ({"name": ""}, "name"),
        ({"image": None, "source": "/etc"}, "source"),
    ],
)
def test_a_deployer_gets_only_a_deployers_settings(
    fleet: FleetHarness, config: dict[str, Any], field: str
) -> None:
    with pytest.raises(SpecError) as refused:
        fleet.deploy(**config)
    assert refused.value.message.startswith(f"{field}: ")
    assert fleet.backend.deployed_specs == []


def test_a_port_gives_root_no_capabilities_that_an_operator_hasn_t(fleet: FleetHarness) -> None:
    fleet.backend.specs["sub"] = FunctionSpec(name="sub", image=DIGEST, user="root")
    fleet.deploy(port=80)
    fleet.wait_for_deploy()
    (spec,) = fleet.backend.deployed_specs
    assert (spec.port, spec.user, spec.cap_add) == (80, "root", ())


def test_a_deploy_with_a_key_keeps_the_operator_s_settings(fleet: FleetHarness) -> None:
    """A deployer may repeat a setting, like a project's file."""
    mounts, labels = ["type=volume,source=data,target=/data"], {"team": "billing"}
    running = FunctionSpec(
        name="sub",
        image=DIGEST,
        mounts=mounts,
        labels={**labels, "com.openfaas.old": "1"},
        may_call=("price",),
        user="1000",
        secrets=["db-password", "theirs"],
        env={"A": "b"},
        timeout=5,
        calls={"record": True, "retries": 2},
    )
    fleet.backend.specs["sub"] = running
    for options in ({}, {"mounts": mounts, "labels": labels, "secrets": ["db-password"]}):
        fleet.deploy(**options)
        fleet.wait_for_deploy()
    for spec in fleet.backend.deployed_specs:
        assert (spec.mounts, spec.may_call, spec.user) == (running.mounts, ("price",), "1000")
        assert labels_of(spec) == labels
        assert [secret.source for secret in spec.secrets] == ["db-password"]
        assert (spec.env, spec.timeout) == ({}, 60)
        assert (spec.calls.record, spec.calls.retries) == (True, 0)
    with pytest.raises(SpecError, match="mounts"):
        fleet.deploy(mounts=["type=volume,source=other,target=/data"])


def test_a_deployer_can_t_take_the_address_of_another_function(fleet: FleetHarness) -> None:
    host = "shop.example.com"
    fleet.backend.specs["sub"] = FunctionSpec(name="sub", image=DIGEST, http_host=host)
    fleet.deploy()
    fleet.wait_for_deploy()
    labels = {"funker.http.host": host}
    fleet.backend.existing["shop"] = deployed(name="shop", wanted=1, running=1, labels=labels)
    with pytest.raises(AddressTaken, match="it belongs to shop"):
        fleet.deploy()


def test_a_deploy_with_a_key_keeps_the_operator_s_last_applied_options(fleet: FleetHarness) -> None:
    """Otherwise the operator's deploy would silently remove the settings."""
    options = {"user": "1000", "timeout": "5s"}
    set_by = dict.fromkeys(options, SetBy.OPTION)
    fleet.backend.specs["sub"] = FunctionSpec(
        name="sub", image=DIGEST, **options, labels=last_applied.label(options, set_by)
    )
    fleet.deploy()
    fleet.wait_for_deploy()
    (spec,) = fleet.backend.deployed_specs
    assert last_applied.read(spec).items() >= {"user": "1000"}.items()
    assert ("timeout" in last_applied.read(spec), last_applied.options(spec.labels)) == (
        False,
        {"user": SetBy.OPTION},
    )


def test_a_function_stays_in_its_environment_after_any_deploy(fleet: FleetHarness) -> None:
    own = EnvironmentLabel("shop", "staging", "-staging", ("sub",)).label()
    fleet.deploy(labels=own)
    fleet.wait_for_deploy()
    fleet.backend.specs["sub"] = FunctionSpec(
        name="sub", image=DIGEST, labels=own | {PROJECT_LABEL: "shop/staging"}
    )
    fleet.deploy()
    fleet.wait_for_deploy()
    assert [labels_of(spec) for spec in fleet.backend.deployed_specs] == [
        own,
        own | {PROJECT_LABEL: "shop/staging"},
    ]


def test_a_deploy_with_a_key_stores_the_commit_and_its_subject(fleet):
    subject = "Add the shop"
    config = {"name": "sub", "image": f"reg/sub@{DIGEST}"}
    done = fleet.send("deploy", config=config, commit="abc", subject=subject, wait=True)
    assert done["outcome"] == "created"
    assert (fleet.backend.about.commit, fleet.backend.about.subject) == ("abc", subject)


def test_a_caller_who_may_only_deploy_gets_the_result(fleet: FleetHarness) -> None:
    send = functools.partial(fleet.send, function=fleet_function.DEPLOY)
    config = {"name": "sub", "image": f"reg/sub@{DIGEST}"}
    done = send("deploy", config=config, wait=True, by="root", message="v2")
    assert (done["name"], done["outcome"], done["replicas"]) == ("sub", "created", 1)
    assert (fleet.backend.about.by, fleet.backend.about.message) == ("ci", "v2")
    assert fleet.backend.deployed_specs[0].image_name == config["image"]
    for do in ("ls", "rm", "secret_set"):
        with pytest.raises(SpecError, match=r"isn't one of deploy, begin, apply, progress$"):
            send(do)
    fleet.backend.deploy_error = BackendError("no such module")
    with pytest.raises(BackendError, match="no such module"):
        send("deploy", config=config, wait=True)


def test_a_deploy_continues_after_its_reply(fleet: FleetHarness) -> None:
    labels = {"com.openfaas.scale.min": "1"}
    begun = fleet.deploy(secrets=["theirs"], labels=labels, env={"A": "b"})
    assert begun == {"name": "sub", "created": True}
    fleet.wait_for_deploy()
    (spec,) = fleet.backend.deployed_specs
    assert (spec.name, spec.image, labels_of(spec), spec.env) == ("sub", DIGEST, labels, {"A": "b"})
    assert fleet.service.context.deploys.latest == {}


@pytest.mark.parametrize(
    ("refuses_pushes", "image"), [(False, f"reg:5000@{DIGEST}"), (True, DIGEST)]
)
def test_images_go_to_the_registry_if_there_is_one(refuses_pushes: bool, image: str) -> None:
    fleet = FleetHarness(base="python:3.13-slim")
    fleet.backend.registry, fleet.backend.refuses_pushes = "reg:5000", refuses_pushes
    fleet.deploy()
    fleet.wait_for_deploy()
    (spec,) = fleet.backend.deployed_specs
    assert (spec.image, spec.image_name) == (image, "sub:1")
    assert fleet.backend.base == "python:3.13-slim"
    assert (UNPUSHED_LABEL in spec.labels) == refuses_pushes


def test_a_failed_push_fails_the_deploy_if_the_controller_requires_a_push() -> None:
    fleet = FleetHarness()
    fleet.backend.registry = "reg:5000"
    fleet.backend.refuses_pushes = fleet.backend.requires_push = True
    with pytest.raises(FunkerError, match="can't push to reg:5000"):
        fleet.deploy()
    assert fleet.backend.deployed_specs == []


def test_a_function_is_listed_while_its_image_is_built(
    fleet: FleetHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(deploy_requests, "IMAGE_WAIT_S", 0.01)
    pulled = threading.Event()
    monkeypatch.setattr(fleet.backend, "require_ready", lambda: pulled.wait(WAIT_TIMEOUT_S))
    fleet.deploy(env={"A": "b"})
    (_, listed) = fleet.send("ls")
    assert (listed["name"], listed["image"], listed["env"]) == ("sub", "sub:1", {"A": "b"})
    assert (listed["replicas"], listed["running"]) == (1, 0)
    assert "in progress" in fleet.send("inspect", name="sub")["problem"]
    assert fleet.send("rm", name="sub") == {}
    with pytest.raises(FunctionNotFound):
        fleet.send("inspect", name="sub")
    fleet.deploy(env={"A": "c"})
    pulled.set()
    fleet.wait_for_deploy()
    assert [spec.env for spec in fleet.backend.deployed_specs] == [{"A": "c"}]


def test_a_function_removed_during_its_deploy_stays_removed(fleet: FleetHarness) -> None:
    """A deploy may try a version, or pull an image, for minutes before it writes."""
    fleet.backend.may_write.clear()
    fleet.deploy(env={"A": "b"})
    begun = fleet.service.context.deploys.latest["sub"]
    assert fleet.backend.deploy_started.wait(WAIT_TIMEOUT_S)
    fleet.send("rm", name="sub")
    fleet.backend.may_write.set()
    assert isinstance(begun.replicas.exception(WAIT_TIMEOUT_S), Overtaken)
    assert fleet.backend.deployed_specs == []
    fleet.deploy(env={"A": "c"})
    fleet.wait_for_deploy()
    assert [spec.env for spec in fleet.backend.deployed_specs] == [{"A": "c"}]


def test_removing_a_function_removes_its_canary(fleet: FleetHarness) -> None:
    existing, canary = fleet.backend.existing, deployed(name="add--next", wanted=1, running=1)
    existing["add--next"] = canary
    fleet.send("rm", name="add")
    assert [*existing] == ["add--next"], "it is a function of its own"
    existing["add"] = deployed(name="add", wanted=1, running=1)
    existing["add--next"] = deployed(canary, labels={LABEL: "{}"})
    fleet.send("rm", name="add")
    assert not existing


def test_a_caller_waiting_for_a_deploy_learns_that_another_replaced_it(
    fleet: FleetHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(deploy_requests, "IMAGE_WAIT_S", 0.01)
    pulled, deploy_started = threading.Event(), threading.Event()

    def ready() -> None:
        deploy_started.set()
        pulled.wait(WAIT_TIMEOUT_S)

    monkeypatch.setattr(fleet.backend, "require_ready", ready)
    with ThreadPoolExecutor(1) as pool:
        config = {"name": "sub", "image": "sub:1"}
        first = pool.submit(fleet.send, "deploy", config=config, wait=True)
        assert deploy_started.wait(WAIT_TIMEOUT_S)
        fleet.deploy(env={"A": "b"})
        pulled.set()
        with pytest.raises(Overtaken, match="redeployed"):
            first.result(WAIT_TIMEOUT_S)


def test_a_failed_deploy_is_reported(fleet: FleetHarness) -> None:
    fleet.backend.deploy_error = BackendError("no such module")
    fleet.deploy()
    fleet.wait_for_deploy()
    with pytest.raises(FunctionNotFound) as refused:
        fleet.send("inspect", name="sub")
    assert refused.value.hint == "Its last deploy has failed: no such module"
    fleet.backend.existing["sub"] = deployed(name="sub", wanted=1, running=0)
    assert "no such module" in fleet.send("ls")[1]["problem"]


def test_a_fixed_replica_count_can_be_changed_only_with_remote_deploys_enabled() -> None:
    fleet = FleetHarness()
    assert fleet.send("scale", name="add", replicas=5) == {"replicas": 5}
    assert fleet.backend.scaled == [("add", 5)]
    with pytest.raises(NoPolicy):
        FleetHarness(remote_deploy=False).send("scale", name="add", replicas=5)


def test_a_logs_reply_has_the_newest_lines_that_fit(
    fleet: FleetHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(function_requests, "MAX_LOG_CHARS", 2)
    fleet.backend.lines = [
        LogLine(text=text, stream="stdout", replica=replica, time=f"2026-01-31T12:00:0{at}.5Z")
        for at, (text, replica) in enumerate([("a", "1"), ("b", "1"), ("c", "2"), ("d", "1")])
    ]
    log = fleet.send("logs", name="add")
    assert [line["text"] for line in log["lines"]] == ["c", "d"]
    assert log["until"] == "2026-01-31T12:00:03.500001Z"
    assert [line["text"] for line in fleet.send("logs", name="add", instance="2")["lines"]] == ["c"]
    assert fleet.send("logs", name="add", tail=0)["lines"] == []
    fleet.backend.lines.append(LogLine(text="a node is away", stream="stderr"))
    assert fleet.send("logs", name="add")["until"] == log["until"]


def test_a_deployer_can_t_take_the_controller_s_names(fleet: FleetHarness) -> None:
    with pytest.raises(SpecError, match="funker is reserved"):
        fleet.deploy(name="funker")
    with pytest.raises(SpecError, match="funker-store is reserved"):
        fleet.send("secret_set", name="funker-store", value="eA==")
