"""Which labels are proposed, and that the reconciler agrees with each promise."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from funker.adoption.advice import advise
from funker.adoption.cautions import find_unsaved_data
from funker.adoption.inventory import Inventory, InventoryItem
from funker.adoption.roles import role_of
from funker.adoption.service import ServiceDescription
from funker.adoption.settings import read_adoptions
from funker.project.stack_files import read_stack_files
from tests.stack_files import database, stack_of, web

ENABLE = {"funker.enable": "true"}
SLEEP = ENABLE | {"funker.scale.min": "0"}
ADOPTED = ("funker.enable=true", "funker.scale.min=0")
USES_DB = {"environment": {"DB_HOST": "db"}}
REDIS = {"image": "redis:7", "volumes": ["queue:/data"]}


@pytest.fixture
def inventory_of(tmp_path):
    def read(services):
        path = tmp_path / "stack.yml"
        path.write_text(stack_of(**services))
        return read_stack_files([str(path)], {}).inventory

    return read


@pytest.fixture
def advice_for(inventory_of):
    return lambda services: checked_advice(inventory_of(services))


def checked_advice(inventory, stack=None):
    """Return the advice by short name, after checking that its labels have the promised effect."""
    advice = advise(inventory, stack=stack)
    added = {service.item.name: service.labels for service in advice.services}
    services = [
        replace(item.description, labels={**item.description.labels, **added.get(item.name, {})})
        for item in inventory.items
    ]
    adoptions = read_adoptions(services, {*inventory.gateway_networks, *advice.proxy_networks})
    for service in advice.services:
        if service.can_sleep:
            assert adoptions[service.item.name].may_sleep
            assert not adoptions[service.item.name].obstacles
        else:
            assert service.obstacles
            assert not service.labels
    return {service.item.name.removeprefix("STACK_"): service for service in advice.services}


def needs(names):
    return {"funker.needs": names}


@pytest.mark.parametrize(
    ("services", "labels"),
    [
        pytest.param({"web": web()}, {"web": SLEEP}, id="alone"),
        pytest.param(
            {"web": web(), "db": database(), "redis": REDIS},
            {"web": SLEEP | needs("db,redis"), "db": ENABLE, "redis": ENABLE},
            id="stores on a private network",
        ),
        pytest.param(
            {"web": web(depends_on=["php"]), "php": {"image": "php"} | USES_DB, "db": database()},
            {"web": SLEEP | needs("php"), "php": ENABLE | needs("db"), "db": ENABLE},
            id="a chain",
        ),
        pytest.param(
            {"web": web(environment={"API": "http://api:80"}), "api": web("api")},
            {"web": SLEEP | needs("api"), "api": SLEEP},
            id="a web service that another calls",
        ),
        pytest.param(
            {"web": web(environment={"DB_HOST": "wiki_db"}), "db": {"image": "own"}},
            {"web": SLEEP | needs("db"), "db": ENABLE},
            id="a full name",
        ),
        pytest.param(
            {"web": web(), "db": database(), "init": {"image": "busybox"}},
            {"web": SLEEP | needs("db"), "db": ENABLE},
            id="a shell is no database client",
        ),
        pytest.param(
            {"web": web(depends_on=["worker"]), "worker": {"image": "app"}},
            {"web": SLEEP},
            id="a worker is no companion",
        ),
        pytest.param(
            {"web": web(), "worker": {"image": "app", "depends_on": ["web"]}},
            {"web": SLEEP},
            id="an order of starting",
        ),
        pytest.param(
            {"web": web(volumes=["files:/files"], deploy={"replicas": 3})},
            {"web": SLEEP},
            id="replicas with a mount",
        ),
        pytest.param(
            {"web": web("web", "funker.enable=true")},
            {"web": {"funker.scale.min": "0"}},
            id="one label is there",
        ),
        pytest.param({"web": web("web", *ADOPTED)}, {"web": {}}, id="adopted"),
        pytest.param(
            {"web": web("web", *ADOPTED, "funker.needs=db"), "db": database(), "redis": REDIS},
            {"web": needs("db,redis"), "db": ENABLE, "redis": ENABLE},
            id="one more need",
        ),
        pytest.param(
            {"web": web("web", "traefik.http.routers.web.middlewares=elsewhere")},
            {"web": SLEEP},
            id="a middleware of another stack",
        ),
        pytest.param(
            {
                "worker": {
                    "deploy": {"labels": ["funker.scale.query=jobs", "funker.scale.target=5"]}
                }
            },
            {"worker": SLEEP},
            id="a worker with a query",
        ),
    ],
)
def test_only_the_missing_labels_are_proposed(advice_for, services, labels):
    advice = advice_for(services)
    assert {
        name: service_advice.labels
        for name, service_advice in advice.items()
        if service_advice.can_sleep
    } == labels


FORWARD_AUTH = "traefik.http.middlewares.login.forwardauth.address=http://it:9091/verify"
USES_IT = {"environment": {"DB_HOST": "it"}}


@pytest.mark.parametrize(
    ("service", "others", "reason"),
    [
        (web("it", image="traefik:v3"), {}, "it is a proxy"),
        (web("it", image="${IMAGE}", command=["--providers.swarm"]), {}, "it is a proxy"),
        ({"image": "caddy", "ports": ["80:80"]}, {}, "it is a proxy"),
        (web("it", image="ghcr.io/goauthentik/server:1"), {}, "about logins"),
        (web("it", image="ghcr.io/goauthentik/proxy:1"), {}, "about logins"),
        (web("it", image="quay.io/oauth2-proxy/oauth2-proxy"), {}, "about logins"),
        (web("it", image="quay.io/keycloak/keycloak"), {}, "about logins"),
        (web("it", FORWARD_AUTH), {}, "forwardauth"),
        (web("it", FORWARD_AUTH.replace("//it", "//tasks.auth_it")), {}, "forwardauth"),
        (web("it", FORWARD_AUTH.replace("//it", "//auth_it.proxy")), {}, "forwardauth"),
        (web("it"), {"b": {"labels": [FORWARD_AUTH]}}, "forwardauth"),
        (web("it"), {"b": web("b", FORWARD_AUTH.replace(":9091", ".example.com"))}, "logins"),
        (web("it", image="louislam/uptime-kuma:1"), {}, "stop its checks and alerts"),
        (web("it", image="prom/alertmanager"), {}, "stop its checks and alerts"),
        (web("it", image="prom/prometheus"), {}, "stop its collection of metrics"),
        (web("it", image="prom/node-exporter"), {}, "stop its collection of metrics"),
        (web("it", image="ghcr.io/home-assistant/home-assistant"), {}, "stop its home automation"),
        (web("it", image="nodered/node-red"), {}, "stop its home automation"),
        ({"image": "eclipse-mosquitto"}, {"web": web(**USES_IT)}, "stop its home automation"),
        ({"image": "app"}, {"edge": {"image": "caddy", "ports": ["80:80"]}}, "behind STACK_edge"),
        ({"deploy": {"labels": ["caddy=it.example.com"]}}, {}, "behind Caddy"),
        ({"image": "redis:7"}, {"web": web()}, "queued jobs"),
        ({"image": "own", "command": "redis-server --dir /data"}, {"web": web()}, "queued jobs"),
        (web("it", ports=["8080:80"]), {}, "published port 80"),
        (web("it", volumes=["/data"]), {}, "anonymous volume"),
        (web("it", deploy={"mode": "global"}), {}, "isn't `replicated`"),
        (web("it", "funker.enable=false"), {}, "funker.enable is false"),
        (web("it", "funker.enable=true", "funker.scale.min=2"), {}, "funker.scale.min is 2"),
        (web("it", "funker.scale.pinned=true"), {}, "funker.scale.pinned"),
        (web("it", "funker.scale.idle=soon"), {}, "label funker.scale.idle"),
        ({"labels": web()["deploy"]["labels"]}, {}, "Move them under `deploy:`"),
        ({"command": "bundle exec sidekiq"}, {}, "funker.scale.query"),
        ({"deploy": {"restart_policy": {"condition": "none"}}}, {}, "once and exit"),
        ({"image": "app"}, {}, "no Traefik router"),
        (database(volumes=[]), {"web": web()}, "delete its data"),
        (database(volumes=["./init:/initdb.d"]), {"web": web()}, "delete its data"),
        (database(), {"web": web(), "worker": USES_IT}, "used by STACK_worker (DB_HOST)"),
        (database(), {"web": web(), "cron": {"image": "app"}}, "a network with STACK_cron"),
        (database(), {"web": web(), "exporter": {"image": "postgres-exporter"}}, "STACK_exporter"),
        (database(), {"web": web(), "backup": {"image": "postgres"}}, "STACK_backup"),
        (database(), {"web": web(ports=["80:80"], **USES_IT)}, "used by STACK_web"),
        (web("it"), {"worker": {"command": "curl http://it/jobs"}}, "STACK_worker (its command)"),
        (web("it", environment={"A": "http://b"}), {"b": web("b", **USES_IT)}, "STACK_b"),
        (
            database("funker.enable=true"),
            {"app": {"deploy": {"labels": ["funker.enable=true", "funker.needs=it"]}}},
            "used by STACK_app (funker.needs)",
        ),
    ],
)
def test_a_service_that_must_stay_awake_gets_the_reason(advice_for, service, others, reason):
    advice = advice_for({"it": service, **others})["it"]
    assert not advice.can_sleep
    assert reason in str(advice.obstacles[0])


@pytest.mark.parametrize(
    ("service", "caution"),
    [
        (database(), ""),
        (database(networks=["default", "proxy"]), "other stacks can reach it on proxy"),
        (REDIS, ""),
        ({"image": "redis", "deploy": {"labels": ["funker.disposable=/data"]}}, ""),
        (web("it", image="lscr.io/linuxserver/bookstack"), "no volume for its uploads"),
        (web("it", image="bookstack", volumes=["./conf:/config:ro"]), "no volume for its uploads"),
        (web("it", image="bookstack", volumes=["files:/config"]), ""),
        (web("it", image="codeberg.org/forgejo/forgejo", volumes=["git:/data"]), "Actions"),
        (web("it", *ADOPTED, image="louislam/uptime-kuma"), "pauses its checks and alerts"),
        (web("it", *ADOPTED, image="authelia/authelia"), "login portal"),
        ({"image": "memcached"}, ""),
        (web("it", image="docker.n8n.io/n8nio/n8n:1"), "pauses its scheduled workflows"),
        (web("it", image="mailhog/mailhog"), "other stacks can reach it on proxy"),
        (web("it", image="traefik/whoami"), ""),
        (web("it", labels=["funker.enable=true"]), "no effect outside `deploy:`"),
    ],
)
def test_a_loss_that_the_reconciler_allows_is_a_caution(advice_for, service, caution):
    advice = advice_for({"web": web(), "it": service})["it"]
    assert advice.can_sleep
    assert [caution in finding.problem for finding in advice.cautions] == [True] * bool(caution)


def test_a_cron_job_that_requests_a_web_service_is_a_caution(advice_for):
    cron = {"image": "alpine", "command": "watch wget https://web.example.com/cron.php"}
    (caution,) = advice_for({"web": web(), "cron": cron})["web"].cautions
    assert caution.problem == "STACK_cron sends it requests, which may keep it awake"


@pytest.mark.parametrize(
    ("labels", "can_sleep"),
    [
        ([], False),
        (ADOPTED, False),
        (["funker.disposable=/up"], False),
        (["funker.disposable=/uploads"], True),
        (["funker.disposable=/"], True),
    ],
)
def test_a_volume_of_the_image_without_a_mount_keeps_it_awake(inventory_of, labels, can_sleep):
    item, db = inventory_of({"web": web("web", *labels, **USES_DB), "db": database()}).items
    inventory = Inventory((replace(item, unmounted_volumes=("/tmp", "/uploads")), db))
    advice = checked_advice(inventory)
    assert advice["web"].can_sleep == advice["db"].can_sleep == can_sleep
    assert can_sleep or "VOLUME at /uploads," in advice["web"].obstacles[0].problem


@pytest.mark.parametrize(
    ("service", "problem"),
    [
        (web(volumes=["/data"]), "anonymous volume at /data"),
        (web(volumes=["/var/cache/app"]), ""),
        (web("web", "funker.disposable=/srv", volumes=["/srv/data"]), ""),
        (database(volumes=[]), "database without a volume"),
        (database("funker.disposable=/tmp", volumes=[]), "database without a volume"),
        (database("funker.disposable=/var/lib/postgresql", volumes=[]), ""),
    ],
)
def test_data_without_a_named_volume_is_found_unless_disposable(inventory_of, service, problem):
    (item,) = inventory_of({"it": service}).items
    findings = find_unsaved_data(item, role_of(item, is_web=False))
    assert [problem in finding.problem for finding in findings] == [True] * bool(problem)


def test_a_guess_does_not_overrule_the_labels_of_the_user(advice_for):
    services = {"web": web("web", *ADOPTED, "funker.needs=db"), "db": database(ADOPTED[0])}
    advice = advice_for(services | {"cron": {"image": "app"}})["db"]
    assert advice.can_sleep
    assert "STACK_cron" in advice.cautions[0].problem


@pytest.mark.parametrize(
    ("constraints", "is_mentioned"),
    [([], True), (["node.role == worker"], True), (["node.labels.data == true"], False)],
)
def test_a_local_volume_needs_a_constraint_on_several_nodes(advice_for, constraints, is_mentioned):
    service = web(volumes=["files:/files"], deploy={"placement": {"constraints": constraints}})
    advice = advice_for({"web": service})["web"]
    assert advice.can_sleep
    assert bool(advice.on_several_nodes) == is_mentioned


def test_a_caller_in_another_stack_counts_but_gets_no_advice(inventory_of):
    caller = ServiceDescription(
        name="shop_api", stack="shop", networks=("proxy",), environment={"WIKI": "http://web"}
    )
    items = (*inventory_of({"web": web()}).items, InventoryItem(description=caller))
    advice = checked_advice(Inventory(items), stack="STACK")
    assert [*advice] == ["web"]
    assert "shop_api (WIKI)" in advice["web"].obstacles[0].problem


@pytest.mark.parametrize(
    ("labels", "joined", "missing"),
    [
        ([], [], ("proxy",)),
        (["traefik.swarm.network=default"], [], ("STACK_default",)),
        ([], ["proxy"], ()),
    ],
)
def test_the_gateway_has_to_join_the_network_of_the_proxy(inventory_of, labels, joined, missing):
    items = inventory_of({"web": web("web", *labels)}).items
    assert advise(Inventory(items, frozenset(joined))).proxy_networks == missing


@pytest.mark.parametrize(
    ("check", "labels", "advice"),
    [
        ({"test": "/check"}, (), "every 30 s. Shorten the check's `interval`"),
        ({"test": "/check", "start_period": "1m"}, (), "every 5 s. Shorten the check's `start_"),
        ({"test": "/check", "interval": "1s"}, (), ""),
        ({"test": "/check"}, ("funker.health-path=/up",), ""),
        ({"test": ["CMD", "curl", "-f", "localhost"]}, (), ""),
        ({"disable": True}, (), ""),
    ],
)
def test_a_health_check_that_delays_each_wake_up_gets_advice(advice_for, check, labels, advice):
    cautions = advice_for({"app": web("app", *labels, healthcheck=check)})["app"].cautions
    assert [advice in str(caution) for caution in cautions] == ([True] if advice else [])


@pytest.mark.parametrize(("file_system", "can_sleep"), [("tmpfs", False), ("ext4", True)])
def test_a_volume_in_memory_does_not_outlast_sleep(tmp_path, file_system, can_sleep):
    volumes = {"files": {"driver_opts": {"type": file_system, "device": "disk"}}}
    path = tmp_path / "stack.yml"
    services = {"web": web(volumes=["files:/files"])}
    path.write_text(json.dumps({"services": services, "volumes": volumes}))
    advice = checked_advice(read_stack_files([str(path)], {}).inventory)["web"]
    assert advice.can_sleep == can_sleep
    assert can_sleep or "at /files is in memory" in advice.obstacles[0].problem


def test_a_stopped_database_is_not_proposed_as_a_companion(advice_for):
    advice = advice_for({"web": web(**USES_DB), "db": database(deploy={"replicas": 0})})
    assert "it is stopped" in [finding.problem for finding in advice["db"].obstacles]
