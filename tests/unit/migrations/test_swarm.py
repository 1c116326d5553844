"""The steps for a swarm, on a fake engine. `test_homes.py` has the cases of volumes."""

import contextlib
import copy
import itertools
import json
from http import HTTPStatus

import pytest

from funker.backends.errors import BackendError
from funker.backends.installation_format import FORMAT, OtherFormat
from funker.backends.labelled_store import CONTENT_LABEL, DIGEST_LABEL, NUMBER_LABEL, VERSION_LABEL
from funker.backends.swarm import function_secrets
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.fleet import SwarmFleet
from funker.backends.swarm.install import saved_settings
from funker.backends.swarm.services import components
from funker.backends.swarm.services.network import STACK_LABEL
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.backends.swarm.services.store import SwarmStore
from funker.migrations import defaults
from funker.migrations.swarm import controller
from funker.migrations.swarm.steps import SwarmMigration
from funker.spec import FunctionSpec, canary
from funker.spec.labels import write_all_policies, write_policies
from funker.spec.rollout import RolloutRecord, canary_id
from tests.unit.backends.swarm.fake_swarm import CREATED, FakeSwarm
from tests.unit.migrations.test_defaults import SPARSE

CANARY = {canary.LABEL: json.dumps({"share": 0.1, "spec": SPARSE, "about": {}, "at": 1.0})}


class OldSwarm(FakeSwarm):
    """Has what earlier releases have stored, and refuses all writes after a number of them."""

    def __init__(self):
        self.writes_left = float("inf")
        super().__init__()
        self.store = SwarmStore(self.engine)
        self.deploy("app")
        self.deploy("app--next", **CANARY)
        self.deploy("shop_cart", **{STACK_LABEL: "shop"})
        for number in (1, 2):
            version = {"format": 1, "number": number, "at": 1.0, "spec": SPARSE}
            content = json.dumps(version).encode()
            self.store.put("config", f"app-version-{number}", content, {VERSION_LABEL: "app"})
        self.store.put("config", "funker-memory-0", b'{"other": 1}', {saved_settings.LABEL: "2"})
        fields = {"kind": "canary", "phase": "watching", "started": 1.0, "deadline": 9.0}
        Swarm(self.engine).save_rollout(
            RolloutRecord(function="app", id=canary_id(CANARY), **fields)
        )
        secret = {"Name": "token", "Labels": {"funker.secret": "true"}}
        self.secrets.append(
            {"ID": "s", "Version": {"Index": 1}, "CreatedAt": CREATED, "Spec": secret}
        )

    def deploy(self, name, **labels):
        spec = FunctionSpec(**SPARSE | {"name": name})
        service = service_spec(spec, SwarmContext(networks={"funker": "n0"}))
        for label in write_all_policies(spec).keys() - write_policies(spec).keys():
            del service["Labels"][label]
        self.add(service | {"Labels": service["Labels"] | labels})

    def handle_request(self, method, path, filters, body):
        if method != "GET":
            self.writes_left -= 1
            if self.writes_left < 0:
                return HTTPStatus.FORBIDDEN
        return super().handle_request(method, path, filters, body)

    def migrate(self):
        return SwarmMigration(self.engine).around(list, lambda: True)

    def specs(self):
        return {
            item["Spec"]["Name"]: item["Spec"] for item in copy.deepcopy(self.services).values()
        }

    def versions(self):
        items = self.store.items("config", VERSION_LABEL)
        return {item.name: (dict(item.labels), json.loads(item.content)) for item in items}

    def result(self):
        secrets = [*function_secrets.managed_secrets(self.engine)]
        return self.specs(), self.versions(), secrets, saved_settings.stored_format(self.engine)


@pytest.fixture
def swarm():
    with contextlib.closing(OldSwarm()) as swarm:
        yield swarm


def test_everything_is_completed_and_no_task_template_changes(swarm):
    before = swarm.specs()
    swarm.migrate()
    specs, versions, secrets, stored = swarm.result()

    assert specs["shop_cart"] == before["shop_cart"]
    for name in ("app", "app--next"):
        assert specs[name]["Labels"]["funker.watch"] == "300s"
        assert specs[name]["TaskTemplate"] == before[name]["TaskTemplate"]
    assert {name: content["spec"] for name, (_, content) in versions.items()} == dict.fromkeys(
        ("app-version-1", "app-version-2"), defaults.complete_spec(SPARSE)
    )
    (record,) = Swarm(swarm.engine).rollouts("app")
    assert record.id == canary_id(specs["app--next"]["Labels"]) != canary_id(CANARY)
    assert record.deadline == 9.0
    assert (secrets, stored) == (["token"], FORMAT)
    assert saved_settings.load(swarm.engine)["other"] == 1
    assert swarm.migrate() == []


class SwarmWithProject(OldSwarm):
    """`pay` runs the first revision of its project's secret, and a version names the second."""

    def __init__(self):
        super().__init__()
        for number in (1, 2):
            name = f"shop_db.{number}"
            labels = {CONTENT_LABEL: "shop_db", NUMBER_LABEL: str(number), DIGEST_LABEL: "d"}
            secret = {"ID": name, "Version": {"Index": number}, "CreatedAt": CREATED}
            self.secrets.append(secret | {"Spec": {"Name": name, "Labels": labels}})
            spec = SPARSE | {"name": "pay", "secrets": [{"source": name, "target": "db"}]}
            content = json.dumps({"format": 1, "number": number, "at": 1.0, "spec": spec}).encode()
            self.store.put("config", f"pay-version-{number}", content, {VERSION_LABEL: "pay"})
        live = FunctionSpec(**SPARSE | {"name": "pay", "secrets": ["source=shop_db.1,target=db"]})
        context = SwarmContext(networks={"funker": "n0"}, secrets={"shop_db.1": "shop_db.1"})
        self.add(service_spec(live, context))


def test_the_live_revision_of_a_project_s_secret_becomes_the_secret_of_all_versions():
    with contextlib.closing(SwarmWithProject()) as swarm:
        before = swarm.specs()["pay"]["TaskTemplate"]
        swarm.migrate()
        specs, versions, secrets, _ = swarm.result()
    assert (specs["pay"]["TaskTemplate"], "shop_db.1" in secrets) == (before, True)
    for number in (1, 2):
        _, version = versions[f"pay-version-{number}"]
        assert version["spec"]["secrets"] == [{"source": "shop_db.1", "target": "db"}]


def test_until_the_new_controller_runs_data_is_only_added(swarm):
    specs, versions, secrets, stored = swarm.result()
    SwarmMigration(swarm.engine).prepare()
    for name, spec in swarm.specs().items():
        assert spec["Labels"].items() >= specs[name]["Labels"].items()
    assert swarm.result()[1:] == (versions, secrets, stored)


def test_a_migration_that_is_killed_after_any_write_ends_the_same_when_it_is_repeated(swarm):
    swarm.migrate()
    for writes in itertools.count():
        with contextlib.closing(OldSwarm()) as killed:
            killed.writes_left = writes
            with contextlib.suppress(BackendError):
                killed.migrate()
            was_killed, killed.writes_left = killed.writes_left < 0, float("inf")
            assert {content["number"] for _, content in killed.versions().values()} == {1, 2}
            killed.migrate()
            assert killed.result() == swarm.result(), writes
        if not was_killed:
            break
    assert writes > 10


def test_a_new_reconciler_refuses_data_that_no_migration_has_prepared(swarm):
    with (
        contextlib.closing(SwarmFleet(swarm.engine)) as fleet,
        pytest.raises(OtherFormat, match="from a release before"),
    ):
        fleet.observe()
    SwarmMigration(swarm.engine).prepare()
    saved_settings.require_prepared(swarm.engine)


def test_an_installation_without_a_number_stays_old_when_settings_are_saved(swarm):
    swarm.store.remove(*swarm.store.items("config", saved_settings.LABEL))
    SwarmMigration(swarm.engine).prepare()
    saved_settings.save(swarm.engine, {"settings": {}})
    assert SwarmMigration(swarm.engine).describe()


def test_an_unused_swarm_needs_no_step():
    with contextlib.closing(FakeSwarm()) as swarm:
        assert SwarmMigration(swarm.engine).around(list, lambda: True) == []
        assert not swarm.configs


def add_component(swarm, name, port=0, *, image="sha256:1", at="node.role==manager", **variables):
    container = {
        "Image": image,
        "Labels": {components.COMPONENT_LABEL: name},
        "Env": [*map("=".join, variables.items())],
        "Mounts": [{"Type": "volume", "Source": f"funker_{name}", "Target": "/data"}],
    }
    spec = {
        "Name": f"funker_{name}",
        "TaskTemplate": {"ContainerSpec": container, "Placement": {"Constraints": [at]}},
        "Mode": {"Replicated": {"Replicas": 2}},
        "EndpointSpec": {"Ports": [{"PublishedPort": port}] if port else []},
    }
    swarm.add(spec)


@pytest.mark.parametrize(
    ("constraint", "placement"),
    [("node.labels.a==b", {"FUNKER_PLACEMENT": "node.labels.a==b"}), ("node.id==abc", {})],
)
def test_the_options_of_a_release_that_saved_none_are_kept(swarm, constraint, placement):
    add_component(swarm, "router", 5571, at=constraint, FUNKER_ROUTERS="2", FUNKER_LOG="json")
    add_component(swarm, "gateway", 80, FUNKER_HTTP_TRACEBACKS="")
    add_component(swarm, "reconciler", FUNKER_REGISTRY=components.BUILTIN_REGISTRY)
    add_component(swarm, "registry")
    add_component(swarm, "jobs", at="node.hostname==a", FUNKER_STORE_FILE="/store")
    controller.store_options(swarm.engine)
    assert saved_settings.options(swarm.engine) == placement | {
        "FUNKER_PUBLISH": "5571",
        "FUNKER_GATEWAYS": "2",
        "FUNKER_LOG": "json",
        "FUNKER_HTTP": "80",
        "FUNKER_WITH_REGISTRY": "1",
        "FUNKER_JOBS_PLACEMENT": "node.hostname==a",
        "FUNKER_JOBS_REPLICAS": "2",
    }


def test_no_options_are_guessed_for_the_stack_of_a_later_release(swarm):
    add_component(swarm, "gateway", 80, FUNKER_TRUSTED_PROXIES="")
    controller.store_options(swarm.engine)
    assert saved_settings.options(swarm.engine) is None


def test_the_registry_of_a_controller_without_that_variable_is_kept(swarm):
    image = "registry.test/team/funker-controller@sha256:" + "a" * 64
    add_component(swarm, "reconciler", image=image)
    SwarmMigration(swarm.engine).prepare()
    settings = saved_settings.options(swarm.engine)
    assert settings["FUNKER_REGISTRY"] == "registry.test/team"
