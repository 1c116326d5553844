"""What Funker may do with an adopted service, given its labels and its neighbours."""

import dataclasses

import pytest

from funker.adoption.service import DataMount, ServiceDescription
from funker.adoption.settings import read_adoptions
from tests.unit.adoption.policy_cases import each_policy

ROUTER = {
    "traefik.http.routers.web.rule": "Host(`shop.example.com`)",
    "traefik.http.services.web.loadbalancer.server.port": "80",
}
ENABLED = {"funker.enable": "true"}
SLEEPS = {**ENABLED, "funker.scale.min": "0"}
QUERY = {"funker.scale.query": "sum(jobs)", "funker.scale.target": "5"}
VOLUME = DataMount("/data", "shop_data")
BIND = DataMount("/files", "/srv", is_bind=True)


def service(name, labels, **fields):
    fields = {"networks": ("proxy",), "aliases": (name,), **fields}
    return ServiceDescription(name=f"shop_{name}", stack="shop", labels=labels, **fields)


def web(labels=None, **fields):
    return service("web", {**ROUTER, **SLEEPS, **(labels or {})}, **fields)


def adoption(first, *others):
    return read_adoptions([first, *others], {"proxy"})[first.name]


def limits(adoption):
    return adoption.scale and (adoption.scale.min, adoption.scale.max)


def obstacles(adoption):
    return " ".join(map(str, adoption.obstacles))


def traefik(*arguments, image="traefik:v3.7"):
    return service("traefik", {}, image=image, arguments=arguments)


@each_policy
def test_a_policy_behind_traefik_has_a_warning_that_names_its_gaps(labels, fails_closed):
    (warning,) = map(str, adoption(web(labels)).warnings)
    gaps = "when Traefik restarts, or when you change the service's routers"
    assert f"{' and '.join(labels)} {gaps}" in warning
    assert ("as long as the controller is down" in warning) != fails_closed


def test_two_labels_let_a_service_behind_traefik_sleep():
    result = adoption(web())
    assert (result.kind, limits(result), result.obstacles) == ("web", (0, 20), ())
    assert (result.web.port, result.web.hosts) == (80, ("shop.example.com",))
    assert result.web.routes
    assert not result.web.is_routed_by_host, "a client's Host header would bypass middlewares"


def test_the_first_label_alone_leaves_the_replica_count():
    result = adoption(service("web", {**ROUTER, **ENABLED}))
    assert result.web is not None
    assert result.scale is None


@pytest.mark.parametrize("value", ["false", "0", "No", ""])
def test_a_service_whose_label_is_false_is_not_adopted(value):
    assert read_adoptions([web({"funker.enable": value})], {"proxy"}) == {}


@pytest.mark.parametrize(
    ("labels", "expected"),
    [({}, (0, 1)), ({"funker.scale.max": "3"}, (0, 3)), ({"funker.scale.min": "2"}, (2, 2))],
)
@pytest.mark.parametrize(
    "mount", [VOLUME, DataMount("/data", "/srv", is_bind=True, is_read_only=True)]
)
def test_a_mount_lowers_the_default_maximum(mount, labels, expected):
    result = adoption(web(labels, mounts=(mount,)))
    assert (limits(result), result.has_data) == (expected, True)


@pytest.mark.parametrize(
    ("description", "reason"),
    [
        (web(published_ports=(80,)), "published port 80"),
        (web(is_replicated=False), "isn't `replicated`"),
        (web(networks=("other",)), "funker up --proxy-network other"),
        (web(networks=("a", "b")), "--proxy-network NETWORK"),
        (web({"traefik.swarm.network": "b"}, networks=("a", "shop_b")), "--proxy-network shop_b"),
        (web({**QUERY, "funker.scale.target": "0"}), "isn't a positive number"),
        (web({**QUERY, "funker.scale.target": "inf"}), "Write it like 0.5"),
        (web(networks=()), "no overlay network"),
        (web(mounts=(DataMount("/data", "data_{{.Task.Slot}}"),)), "a volume each"),
        (web(arguments=("-retry-join=tasks.web",)), "look each other up"),
        (web(environment={"PEERS": "tasks.{{.Service.Name}}:7946"}), "look each other up"),
        (web({"traefik.tcp.routers.ssh.rule": "HostSNI(`*`)"}), "TCP"),
        (web({"funker.enable": "ture"}), "neither true nor false. Write true or false"),
        (web({"funker.scale.idle": "soon"}), "label funker.scale.idle"),
        (web({"funker.scale.min": "3", "funker.scale.max": "2"}), "is above"),
        (web({"funker.port": "http"}), "label funker.port"),
        (web({"funker.health-path": "/a b\r\n"}), "label funker.health-path"),
        (web({"funker.max-inflight": "many"}), "label funker.max-inflight"),
        (web({"funker.slots": "0"}), "label funker.slots"),
        (web({"funker.scale.query": "up"}), "only one of"),
        (web({**QUERY, "funker.scale.target": "nan"}), "isn't a positive number"),
        (web({**QUERY, "funker.scale.query": "x" * 4097}), "Use a recording rule"),
        (service("web", SLEEPS), "no Traefik router"),
        (service("web", {**ROUTER, "funker.enabled": "true"}), "Write it as funker.enable"),
        (service("web", {**ROUTER, "Funker.Enable": "true"}), "Write it as funker.enable"),
        (service("web", {**SLEEPS, "funker.http.host": "a.example.com"}), "port is unknown"),
        (service("web", ROUTER, container_labels=SLEEPS), "under `deploy:`"),
    ],
)
def test_the_count_is_left_alone_if_the_load_is_unknown_or_a_label_is_invalid(description, reason):
    result = adoption(description)
    assert result.scale is None
    assert reason in obstacles(result)


def test_a_cluster_scales_above_the_minimum_that_its_labels_state():
    cluster = web({"funker.scale.min": "3"}, arguments=("-retry-join=tasks.web",))
    assert limits(adoption(cluster)) == (3, 20)


@pytest.mark.parametrize(
    ("services", "reason"),
    [
        ([web(mounts=(DataMount("/data", "v{{.Task.ID}}"),))], "each task has a new volume"),
        ([web({"funker.disposable": "/"}, mounts=(VOLUME,), node_count=2)], "another node"),
        ([web(mounts=(BIND,), node_count=2)], "another node, where /srv is empty"),
        ([web(mounts=(VOLUME._replace(is_read_only=True),), node_count=2)], "another node"),
        (
            [
                web({"traefik.http.middlewares.secure.headers.framedeny": "true"}),
                traefik(
                    "--providers.swarm", "--entryPoints.web.http.middlewares=a@file,secure@swarm"
                ),
            ],
            "an entry point of Traefik uses its middleware secure",
        ),
        (
            [
                web({"traefik.http.middlewares.secure.headers.framedeny": "true"}),
                service("other", {"traefik.http.middlewares.all.chain.middlewares": "secure"}),
                traefik("--providers.swarm", "--entrypoints.web.http.middlewares[0]=all@swarm"),
            ],
            "an entry point of Traefik uses its middleware secure",
        ),
        ([web({"traefik.swarm.lbswarm": "true"}, has_virtual_ip=False)], "needs a virtual IP"),
        ([web(QUERY, networks=("other",))], "none of its networks"),
        ([web(), service("cron", {"funker.needs": "db web"})], "lacks funker.enable"),
        ([web(), service("cron", {}, arguments=("http://web/",))], "funker.needs=web"),
        (
            [
                web(),
                dataclasses.replace(service("cron", {}, arguments=("shop_web:80",)), stack="blog"),
            ],
            "funker.needs=shop_web",
        ),
        ([web(mounts=(VOLUME,), node_count=2)], "could wake on another node"),
        ([web(QUERY, published_ports=(80,))], "published port"),
        ([web({"funker.needs": "web"})], "needs itself"),
        ([web(), service("cron", {}, environment={"URL": "http://web/"})], "connects to it"),
        ([web(), service("cron", {"funker.needs": "web"})], "lacks funker.enable"),
    ],
)
def test_a_replica_stays_if_sleep_could_lose_data_or_callers(services, reason):
    result = adoption(*services)
    assert result.scale.min == 1
    assert reason in obstacles(result)


@pytest.mark.parametrize(
    "description",
    [
        web({"funker.shared-volumes": "true"}, mounts=(VOLUME,), node_count=2),
        web(mounts=(VOLUME._replace(is_shared=True),), node_count=2),
        web(mounts=(BIND._replace(is_read_only=True),), node_count=2),
        web({"funker.shared-volumes": "true"}, mounts=(BIND,), node_count=2),
        web(mounts=(BIND,)),
        web(mounts=(VOLUME,), image="postgres:17"),
        web(mounts=(DataMount("/s", "/var/run/docker.sock", is_bind=True),), node_count=2),
    ],
)
def test_mounts_that_are_the_same_on_all_nodes_allow_sleep(description):
    result = adoption(description)
    assert (result.may_sleep, result.warnings) == (True, ())


@pytest.mark.parametrize(
    ("proxies", "is_copied"),
    [
        ([traefik("--providers.swarm")], True),
        (
            [
                dataclasses.replace(
                    traefik("--providers.swarm.exposedByDefault=false"), networks=("other",)
                )
            ],
            True,
        ),
        ([traefik("--providers.swarm.exposedByDefault=false")], False),
        ([traefik("--providers.swarm.constraints=Label(`zone`,`public`)")], False),
        ([traefik("--providers.swarm.constraints=Label(`zone`,`internal`)")], True),
    ],
)
def test_no_routes_are_copied_that_traefik_ignores(proxies, is_copied):
    result = adoption(web({"zone": "internal"}), *proxies)
    assert (result.web is not None, result.may_sleep) == (is_copied, is_copied)


@pytest.mark.parametrize(("image", "may_sleep"), [("traefik:v2.11", False), ("traefik:3", True)])
def test_an_option_that_the_running_traefik_lacks_is_not_copied(image, may_sleep):
    description = web({"traefik.http.routers.web.observability.metrics": "false"})
    assert adoption(description, traefik(image=image)).may_sleep == may_sleep


def test_neither_of_two_services_with_one_host_name_gets_it():
    labels = {**SLEEPS, "funker.http.host": "Shop.example.com", "funker.port": "80"}
    first = service("web", labels)
    second = service("admin", labels)
    assert adoption(first).web.hosts == ("shop.example.com",)
    assert adoption(first, second).web is adoption(second, first).web is None
    assert adoption(first, dataclasses.replace(second, networks=("other",))).web is not None


@pytest.mark.parametrize(
    ("labels", "replicas", "expected"),
    [
        ({}, 1, (0, 1)),
        ({"funker.scale.min": "1"}, 1, (1, 1)),
        ({}, 2, (0, 2)),
        ({"funker.scale.min": "1"}, 2, (1, 2)),
        ({"funker.scale.min": "2"}, 2, (2, 2)),
        ({"funker.scale.max": "3"}, 2, (0, 3)),
        ({}, 0, None),
        ({"funker.scale.min": "0"}, 0, (0, 1)),
    ],
)
def test_a_companion_needs_only_the_first_label(labels, replicas, expected):
    db = service("db", {**ENABLED, **labels}, replicas=replicas)
    app = web({"funker.needs": "db"}, environment={"DB_HOST": "db"})
    assert limits(adoption(db, app)) == expected
    assert adoption(app, db).companions == ("shop_db",)


def test_services_that_need_each_other_stay_awake_and_wait_for_nothing():
    app = web({"funker.needs": "db"})
    db = service("db", {**ENABLED, "funker.needs": "web"})
    for result in (adoption(app, db), adoption(db, app)):
        assert (result.may_sleep, result.companions) == (False, ())


def test_a_worker_needs_no_route():
    result = adoption(service("worker", {**SLEEPS, **QUERY}, networks=()))
    assert (result.kind, result.may_sleep, result.metric.target) == ("worker", True, 5)


def test_a_query_scales_a_service_that_the_gateway_cannot_reach():
    result = adoption(web({**QUERY, "funker.scale.min": "2"}, networks=("other",)))
    assert (limits(result), result.web, result.obstacles) == ((2, 20), None, ())


@pytest.mark.parametrize(
    ("label", "warning"),
    [
        ("funker.retries", "doesn't apply to an adopted service"),
        ("funker.http.public", "doesn't apply to an adopted service"),
        ("funker.need", "Write it as funker.needs"),
        ("funker.needs", "there is no service x"),
    ],
)
def test_a_label_without_effect_gets_a_warning(label, warning):
    (finding,) = adoption(web({label: "x"})).warnings
    assert warning in str(finding)


@pytest.mark.parametrize(("has_virtual_ip", "is_advised"), [(True, True), (False, False)])
def test_lbswarm_is_advised_only_with_a_virtual_ip(has_virtual_ip, is_advised):
    labels = {
        "traefik.http.routers.web.rule": "Host(`shop.example.com`)",
        "traefik.http.services.web.loadbalancer.server.url": "http://funker_gateway:8082",
        "funker.port": "80",
    }
    result = adoption(service("web", labels | SLEEPS, has_virtual_ip=has_virtual_ip))
    assert (result.may_sleep, "lbswarm" in obstacles(result)) == (False, is_advised)


def test_a_copy_may_not_tie_with_an_adopted_service_that_the_gateway_cannot_reach():
    def prioritized(name, priority, network):
        labels = {
            f"traefik.http.routers.{name}.rule": "Host(`shop.example.com`)",
            f"traefik.http.routers.{name}.priority": priority,
            f"traefik.http.services.{name}.loadbalancer.server.port": "80",
        }
        return service(name, labels | SLEEPS, networks=(network,))

    site = prioritized("site", "1", "proxy")
    assert adoption(site, prioritized("admin", "2", "proxy")).web.original.rivals == ["shop_admin"]
    assert "could then take requests" in obstacles(
        adoption(site, prioritized("admin", "2", "other"))
    )


def test_what_only_prevents_sleep_is_no_obstacle_for_a_service_with_a_minimum():
    result = adoption(
        web({"funker.scale.min": "1", "funker.scale.max": "20"}, mounts=(BIND,), node_count=2)
    )
    assert (limits(result), result.obstacles) == ((1, 20), ())


def test_a_pinned_service_does_not_sleep():
    result = adoption(web({"funker.scale.pinned": "yes"}))
    assert (result.is_pinned, result.may_sleep) == (True, False)


@pytest.mark.parametrize(
    ("description", "expected"),
    [
        (
            service(
                "worker",
                {**ENABLED, "funker.scale.query": "x" * 4096, "funker.scale.target": "0.5"},
            ),
            (1, 20),
        ),
        (service("web", {**ROUTER, **ENABLED, "funker.scale.max": "1"}), (1, 1)),
        (web(replicas=2), (0, 20)),
        (web(replicas=3, mounts=(VOLUME,)), (0, 3)),
        (web(environment={"PUBLIC_URL": "http://web/"}), (0, 20)),
    ],
)
def test_the_limits_that_the_labels_leave_out_have_defaults(description, expected):
    assert limits(adoption(description)) == expected


def test_the_labels_of_funker_override_those_of_traefik():
    balancer = "traefik.http.services.web.loadbalancer"
    traefik_labels = {f"{balancer}.healthcheck.path": "/up", f"{balancer}.sticky.cookie": "true"}
    inherited = adoption(web(traefik_labels | {"Traefik.Enable": "true", "zone": "a"})).web
    assert (inherited.probe_path, inherited.is_sticky) == ("/up", True)
    assert inherited.selectors == {"Traefik.Enable": "true", "zone": "a"}

    labels = {"health-path": "/ready", "http.sticky": "on", "slots": "4", "max-inflight": "9"}
    labels |= {"timeout": "1m", "port": "81", "http.host": "a.example.com"}
    own = adoption(web({f"funker.{name}": value for name, value in labels.items()})).web
    assert (own.probe_path, own.is_sticky, own.slots, own.calls.max_inflight) == (
        "/ready",
        True,
        4,
        9,
    )
    assert (own.timeout_s, own.port, own.is_routed_by_host) == (60, 81, True)
    plain = adoption(web()).web
    assert (plain.probe_path, plain.is_sticky, plain.slots, plain.timeout_s) == (
        "",
        False,
        None,
        None,
    )


def test_requests_go_through_the_network_that_traefik_uses():
    description = web({"traefik.swarm.network": "proxy"}, networks=("other", "proxy", "third"))
    (result,) = read_adoptions([description], {"other", "proxy"}).values()
    assert result.web.networks == ("proxy", "other")


@pytest.mark.parametrize(
    "labels", [{"funker.enabled": "False"}, {"funker.enabled": "true", "funker.enable": "false"}]
)
def test_a_misspelled_label_is_not_reported_if_the_service_is_not_to_be_adopted(labels):
    assert read_adoptions([service("web", labels)], {"proxy"}) == {}


def test_only_adopted_services_are_companions():
    assert adoption(web({"funker.needs": "db"}), service("db", {})).companions == ()


def test_a_caller_may_need_a_service_through_others():
    app = web({"funker.needs": "api,cache"}, environment={"DB_HOST": "db"})
    api, cache = service("api", {**ENABLED, "funker.needs": "db"}), service("cache", ENABLED)
    assert adoption(service("db", ENABLED), app, api, cache).may_sleep
