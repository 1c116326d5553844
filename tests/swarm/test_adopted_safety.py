"""Sleep never costs a login or data: two nodes, behind a Traefik that has routes in files, too.

As in `test_adopted`, the tests share the swarm and its controller, and most run concurrently.
"""

from __future__ import annotations

import contextlib
import io
import json
import os
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from http.client import HTTPConnection

import pytest
from playwright.sync_api import expect

from funker.gateway.http.connection import WRITE_TIMEOUT_S
from funker.protocol.key_permissions import TRAEFIK as TRAEFIK_PERMISSION
from tests.conda_forge import conda_program
from tests.image_names import local_image
from tests.swarm.adopted_stacks import (
    IDLE_S,
    LOGIN,
    PROXY_NETWORK,
    SLEEPS,
    TRAEFIK,
    USERS,
    Swarm,
    app,
    assert_stays_true,
    concurrent,
    host_of,
    on_node,
    provider_options,
    published,
    request,
    route,
    start_scenarios,
    traefik,
    unique,
)
from tests.waiting import until

#: Shorter than Traefik's defaults of 15 s and 5 s, so that a short restart removes a service.
POLLING = ["--providers.swarm.refreshseconds=2", "--providers.http.pollinterval=2s"]
#: Seconds in which Traefik notices that a service has no tasks, and reloads.
NOTICED_S = 6
#: Seconds in which a service would have gone to sleep, if nothing kept it awake.
AWAKE_S = 15
#: The ports of the entry points with a login from a file, and with one from a service's labels.
FILE_LOGIN_PORT, LABEL_LOGIN_PORT = 84, 85
MAX_CONCURRENT_TESTS = 5
MONITOR = {"user-agent": "Uptime-Kuma/1.23.16"}
ADMIN = "/admin"


@pytest.fixture(scope="module")
def swarm(cluster, tmp_path_factory):
    """The swarm with the controller and Traefik on its first node, set up without a token."""
    environ = {**os.environ, **cluster.env, "FUNKER_PLACEMENT": "node.hostname==node1"}
    with contextlib.closing(Swarm(environ)) as swarm:
        swarm.program = conda_program("traefik", TRAEFIK, tmp_path_factory.mktemp("bin"))
        swarm.files = tmp_path_factory.mktemp("routes")
        write_routes(swarm, "shared", middlewares={"login": {"basicAuth": {"users": [USERS]}}})
        swarm.prepare(PROXY_NETWORK, "apps", "blind", "forgetful", "picky")
        proxy = traefik_with_files(
            swarm,
            80,
            "--providers.swarm.constraints=Label(`edge`,`main`)",
            f"--entrypoints.staff.address=:{FILE_LOGIN_PORT}",
            "--entrypoints.staff.http.middlewares=login@file",
            f"--entrypoints.team.address=:{LABEL_LOGIN_PORT}",
            "--entrypoints.team.http.middlewares=team@swarm",
            "--entrypoints.web.asdefault=true",
        )
        proxy["ports"] += [*published(84, FILE_LOGIN_PORT), *published(85, LABEL_LOGIN_PORT)]
        proxy["networks"].append("apps")
        swarm.deploy("edge", {"traefik": proxy})
        until(lambda: swarm.containers("edge_traefik"), "Traefik, whose files `up` reads")
        swarm.funker.ok(
            *("up", "--registry", cluster.registry, "--traefik", "edge_traefik", "--yes"),
            *("--proxy-network", "blind", "--proxy-network", "forgetful"),
            *("--proxy-network", "picky"),
        )
        swarm.traefik_token = swarm.create_key("traefik", TRAEFIK_PERMISSION)
        until(lambda: request(swarm.traefik, "example.com").status == 404, "Traefik")
        yield swarm


@pytest.fixture(scope="module")
def outcomes(request, swarm):
    items = [item for item in request.session.items if item.module is request.module]
    with ThreadPoolExecutor(MAX_CONCURRENT_TESTS) as threads:
        yield start_scenarios(items, threads, swarm)


def traefik_with_files(swarm, port, *options, network=PROXY_NETWORK):
    options = ("--providers.file.directory=/routes", *POLLING, *options)
    service = traefik(swarm.program, port, *options, network=network)
    service["volumes"].append(f"{swarm.files}:/routes:ro")
    return service


def write_routes(swarm, name, **http):
    draft = swarm.files / f"{name}.draft"
    draft.write_text(json.dumps({"http": http}))
    draft.rename(draft.with_suffix(".yaml"))


def site(name, labels=(), **options):
    return app(route(name) | SLEEPS | {"edge": "main"} | dict(labels), **options)


@contextlib.contextmanager
def deployed_site(swarm, stem, labels=(), **options):
    stack = unique(stem)
    with swarm.stack(stack, web=site(f"{stack}_web", labels, **options)) as (web,):
        yield web


def redeploy(web, labels=(), **options):
    web.swarm.deploy(web.name.removesuffix("_web"), {"web": site(web.name, labels, **options)})


def admin_router(name, **options):
    rule = f"Host(`{host_of(name)}`) && PathPrefix(`{ADMIN}`)"
    router = {"rule": rule, "middlewares": ["login@file"], "service": f"{name}@swarm"}
    return {name: router | options}


def check_stays_awake(web):
    assert_stays_true(lambda: web.replicas == 1, f"{web.name} is awake", seconds=AWAKE_S)


def monitor_status(web):
    return web.request(headers=MONITOR).status


@contextlib.contextmanager
def anonymous_clients(*services):
    """Request each service's `/admin` continuously. None may get it, and each must meet a login."""
    is_over = threading.Event()

    def run(web):
        statuses = Counter()
        while not is_over.wait(0.05):
            statuses[request(web.proxy, host_of(web.name), ADMIN, timeout=10).status] += 1
        return statuses

    with ThreadPoolExecutor(len(services)) as threads:
        clients = {web.name: threads.submit(run, web) for web in services}
        try:
            yield
        finally:
            is_over.set()
    for name, client in clients.items():
        assert client.result().keys() - {404} == {401}, (name, client.result())


# Logins in each place and state. These tests disturb the gateway, so they run alone.


def sites_with_logins(swarm, stack):
    """Return a service for each place of a login, with its port, and whether it may sleep."""
    # The delays are long enough for Traefik to drop the service in a crash and in an update.
    options = {
        "environment": {"START_DELAY_S": "1"},
        "deploy": {"restart_policy": {"delay": f"{NOTICED_S}s"}},
        "healthcheck": {"test": "test -e /tmp/ready", "interval": f"{NOTICED_S}s"},
    }
    labels, file, chain, staff, team = (
        f"{stack}_{name}" for name in ("labels", "file", "chain", "staff", "team")
    )
    write_routes(
        swarm,
        stack,
        routers=admin_router(file)
        | admin_router(chain, middlewares=[chain], service="noop@internal"),
        middlewares={chain: {"chain": {"middlewares": [f"{chain}@swarm"]}}},
    )
    extra_labels = {
        "labels": {
            f"traefik.http.routers.{labels}.middlewares": labels,
            f"traefik.http.middlewares.{labels}.basicauth.users": USERS,
        },
        "file": {},
        "chain": {f"traefik.http.middlewares.{chain}.basicauth.users": USERS},
        "staff": {f"traefik.http.routers.{staff}.entrypoints": "staff"},
        "team": {
            f"traefik.http.routers.{team}.entrypoints": "team",
            "traefik.http.middlewares.team.basicauth.users": USERS,
        },
    }
    return {name: site(f"{stack}_{name}", more, **options) for name, more in extra_labels.items()}


@pytest.mark.parametrize("has_gateway", [True, False], ids=["gateway up", "gateway down"])
def test_no_anonymous_request_gets_a_page_wherever_its_login_is_and_whatever_the_state(
    swarm, has_gateway
):
    stack = unique("vault")
    with swarm.stack(stack, **sites_with_logins(swarm, stack)) as deployed:
        labels, file, chain, staff, team = services = [
            replace(web, headers=LOGIN) for web in deployed
        ]
        staff.proxy = swarm.addresses[0], FILE_LOGIN_PORT
        team.proxy = swarm.addresses[0], LABEL_LOGIN_PORT

        def wait_for_new_tasks(old):
            for web in services:
                until(lambda web=web: web.wait_until_served()["task"] not in old, web.name)

        def running_tasks():
            return {task for web in services for task in web.tasks}

        with anonymous_clients(*services), contextlib.ExitStack() as blocks:
            for web in services:
                web.wait_until_proxied()
            for web in (labels, staff):
                web.wait_until_asleep()
            assert_stays_true(
                lambda: [web.replicas for web in services] == [0, 1, 1, 0, 1],
                "only those sleep on which nothing else depends",
                seconds=AWAKE_S,
            )
            file.wait_for_ls_message(f"the router {file.name}@file uses {file.name}@swarm")
            chain.wait_for_ls_message(f"the middleware {chain.name}@file uses")
            team.wait_for_ls_message("an entry point of Traefik uses its middleware team")
            for web in (labels, staff):
                web.update("--label-add=funker.scale.idle=1h")
            if not has_gateway:
                blocks.enter_context(swarm.without("funker_gateway"))
            wait_for_new_tasks(old=())

            crashed = running_tasks()
            for task in crashed:
                swarm.container(task).kill()
            wait_for_new_tasks(crashed)

            updated = running_tasks()
            for web in services:
                web.update("--env-add=VERSION=2")
            wait_for_new_tasks(updated)


def test_sleeping_services_keep_their_routes_when_traefik_or_the_gateway_is_replaced(swarm):
    with (
        deployed_site(swarm, "first") as first,
        deployed_site(
            swarm, "second", {"traefik.swarm.network": "apps"}, networks=["apps"]
        ) as second,
    ):
        for component in ("edge_traefik", "funker_gateway"):
            with first.staying_asleep(), second.staying_asleep():
                (old,) = swarm.containers(component)
                swarm.docker("service", "update", "--force", "--detach", component)
                until(
                    lambda c=component, old=old: swarm.containers(c) not in ([], [old]), component
                )
                until(lambda: monitor_status(first) == monitor_status(second) == 200, "the routes")
                assert_stays_true(lambda: monitor_status(first) == 200, "routes", seconds=NOTICED_S)
            assert first.request().status == second.request().status == 200


# Visitors

STRICT_POLICY = "default-src 'self'"
#: The middlewares of each service, and the status of a visitor's first response during a wake-up.
MIDDLEWARES = {
    "usual": (
        [
            {"compress": {}},
            {"headers": {"frameDeny": True, "contentTypeNosniff": True, "stsSeconds": 60}},
            {"basicAuth": {"users": [USERS]}},
            {"ipAllowList": {"sourceRange": ["0.0.0.0/0"]}},
            {"rateLimit": {"average": 10, "burst": 10}},
            {"inFlightReq": {"amount": 5}},
            {"retry": {"attempts": 3}},
            {"redirectRegex": {"regex": "/old$", "replacement": "/new"}},
            {"stripPrefix": {"prefixes": ["/usual"]}},
            {"addPrefix": {"prefix": "/app"}},
            {"errors": {"status": ["404"], "service": "noop@internal"}},
        ],
        503,
    ),
    "buffering": ([{"buffering": {"maxRequestBodyBytes": 1000}}], 503),
    "policy": ([{"headers": {"contentSecurityPolicy": STRICT_POLICY}}], 200),
    "errors": ([{"errors": {"status": ["500-599"], "service": "noop@internal"}}], 200),
    "breaker": (
        [{"circuitBreaker": {"expression": "ResponseCodeRatio(500,600,0,600) > 0.2"}}],
        200,
    ),
}


def test_a_visitor_gets_a_sleeping_app_behind_traefik_s_usual_middlewares(swarm, page):
    stack = unique("visit")
    address, _ = swarm.traefik
    services = {}
    for name, (middlewares, _) in MIDDLEWARES.items():
        router = f"{stack}_{name}"
        members = {f"{router}{index}": each for index, each in enumerate(middlewares)}
        chain = {router: {"chain": {"middlewares": [*members]}}}
        write_routes(swarm, router, middlewares=members | chain)
        labels = {
            f"traefik.http.routers.{router}.rule": f"Host(`{address}`) && Path(`/{name}`)",
            f"traefik.http.routers.{router}.middlewares": f"{router}@file",
            "funker.disposable": "/",
        }
        services[name] = site(router, labels, environment={"START_DELAY_S": "3", "VERSION": name})
    page.set_extra_http_headers(LOGIN)
    with swarm.stack(stack, **services) as sites:
        for web in sites:
            web.wait_until_asleep()
        for name, (_, status) in MIDDLEWARES.items():
            url = f"http://{address}/{name}?a=b#part"
            assert (name, page.goto(url, wait_until="commit").status) == (name, status)
            expect(page.locator("body")).to_contain_text(f'"version": "{name}"')
            assert page.url == url


# Other things that depend on a service


@concurrent
def test_a_middleware_from_a_file_lets_a_service_sleep(swarm):
    stack = unique("framed")
    write_routes(swarm, stack, middlewares={stack: {"headers": {"frameDeny": True}}})
    labels = {f"traefik.http.routers.{stack}_web.middlewares": f"{stack}@file"}
    with swarm.stack(stack, web=site(f"{stack}_web", labels)) as (web,):
        web.wait_until_asleep()
        assert_stays_true(lambda: monitor_status(web) == 200, "it has routes", seconds=NOTICED_S)
        assert web.request().status == 200


@pytest.mark.parametrize("kind", ["weighted", "forwardauth", "priority"])
@concurrent
def test_what_a_file_says_about_a_service_keeps_it_awake(swarm, kind):
    stack = unique(kind)
    name = f"{stack}_web"
    routes, labels, message = {
        "weighted": (
            {
                "routers": admin_router(name, service=stack),
                "services": {stack: {"weighted": {"services": [{"name": f"{name}@swarm"}]}}},
            },
            {},
            f"the service {stack}@file uses {name}@swarm",
        ),
        "forwardauth": (
            {
                "routers": admin_router(name, middlewares=[stack], service="noop@internal"),
                "middlewares": {
                    stack: {"forwardAuth": {"address": f"http://tasks.{name}:8000/auth"}}
                },
            },
            {},
            f"the middleware {stack}@file connects to {name}",
        ),
        "priority": (
            {"routers": admin_router(name, priority=2, service="noop@internal")},
            {f"traefik.http.routers.{name}.priority": "1"},
            f"could then take requests from Traefik's router {name}@file",
        ),
    }[kind]
    write_routes(swarm, stack, **routes)
    with swarm.stack(stack, web=site(name, labels)) as (web,):
        until(lambda: web.request(ADMIN).status == 401, "the login")
        with anonymous_clients(web):
            web.wait_for_ls_message(message)
            check_stays_awake(web)
        assert swarm.is_gateway(web.wait_until_served()["peer"]) == (kind != "priority")


@concurrent
def test_a_login_that_is_added_to_a_file_during_sleep_wakes_the_service_and_applies_at_once(swarm):
    with deployed_site(swarm, "late") as web:
        web.wait_until_asleep()
        assert_stays_true(lambda: monitor_status(web) == 200, "it has routes", seconds=NOTICED_S)
        write_routes(swarm, web.name, routers=admin_router(web.name))
        until(lambda: monitor_status(web) == 404, "the end of the untied copy")
        with anonymous_clients(web):
            web.wait_until_proxied()
            check_stays_awake(web)
        (swarm.files / f"{web.name}.yaml").unlink()
        web.wait_until_asleep()


def request_from(container, url, token=""):
    """Return the status of a GET from inside a container."""
    program = (
        "import sys, urllib.request as r\n"
        "request = r.Request(sys.argv[1], headers={'authorization': sys.argv[2]})\n"
        "try: print(r.urlopen(request).status)\n"
        "except r.HTTPError as error: print(error.code)"
    )
    return int(container.exec_run(["python3", "-c", program, url, f"Bearer {token}"]).output)


@concurrent
def test_another_container_gets_neither_the_routes_without_a_token_nor_traefik_s_api(swarm):
    with deployed_site(swarm, "nosy", {"funker.scale.min": "1"}) as web:
        web.wait_until_proxied()
        (container,) = swarm.containers(web.name)
        document = "http://funker_gateway:8082/traefik"
        assert request_from(container, document) == 401
        assert request_from(container, document, swarm.traefik_token) == 200
        assert request_from(container, "http://edge_traefik:8080/api/rawdata") == 404
        assert request(swarm.traefik, "example.com", "/api/rawdata").status == 404


@contextlib.contextmanager
def other_traefik(swarm, network, port, *options):
    """Deploy another Traefik, by default without the API, and a service behind it."""
    if not any("constraints" in option for option in options):
        options = (f"--providers.swarm.constraints=Label(`edge`,`{network}`)", *options)
    proxy = traefik_with_files(swarm, port, *options, network=network)
    with (
        swarm.stack(network, traefik=proxy),
        deployed_site(swarm, network, {"edge": network}, networks=[network]) as web,
    ):
        web.proxy = swarm.addresses[0], port
        yield web


@concurrent
def test_files_without_the_api_keep_a_service_awake_until_its_owner_vouches_for_it(swarm):
    with other_traefik(swarm, "blind", 86, *provider_options(swarm.traefik_token)) as web:
        web.wait_until_proxied()
        web.wait_for_ls_message("Funker can't read the API of blind_traefik")
        check_stays_awake(web)
        web.update("--label-add=funker.routes-in-labels=true")
        web.wait_until_asleep()
        assert web.request().status == 200


@concurrent
def test_a_traefik_that_is_deployed_without_the_provider_wakes_its_services(swarm):
    options = provider_options(swarm.traefik_token)
    with other_traefik(swarm, "forgetful", 87, *options) as web:
        web.update("--label-add=funker.routes-in-labels=true")
        web.wait_until_asleep()
        constraint = "--providers.swarm.constraints=Label(`edge`,`forgetful`)"
        proxy = traefik_with_files(swarm, 87, constraint, network="forgetful")
        swarm.deploy("forgetful", {"traefik": proxy})
        until(lambda: web.replicas == 1, "the wake-up", within=30)
        web.wait_until_served()
        web.wait_for_ls_message("--providers.http.endpoint=http://funker_gateway:8082/traefik")


@concurrent
def test_a_sleeping_service_is_unpublished_with_the_label_that_a_hidden_rule_requires(swarm):
    options = (
        "--providers.swarm.constraints=LabelRegex(`edge`,`^picky$$`)",
        *("--api=true", "--entrypoints.traefik.address=:8080"),
        *provider_options(swarm.traefik_token),
    )
    with other_traefik(swarm, "picky", 88, *options) as web:
        web.wait_until_asleep()
        assert_stays_true(lambda: monitor_status(web) == 200, "it has routes", seconds=NOTICED_S)
        web.update("--label-rm=edge")
        until(lambda: monitor_status(web) == 404, "the end of its routes", within=15)
        assert_stays_true(lambda: web.request().status == 404, "it is unpublished", seconds=30)
        web.wait_for_ls_message("picky_traefik doesn't route to it by its own labels")


@concurrent
def test_a_second_traefik_without_the_provider_wakes_its_service_until_it_is_removed(swarm):
    proxy = traefik_with_files(swarm, 89, "--providers.swarm.constraints=Label(`lan`,`yes`)")
    with deployed_site(swarm, "both", {"lan": "yes"}) as web:
        web.wait_until_asleep()
        with swarm.stack("lan", traefik=proxy):
            web.wait_for_ls_message("funker up --traefik lan_traefik")
            replace(web, proxy=(swarm.addresses[0], 89)).wait_until_served()
            check_stays_awake(web)
        web.wait_until_asleep()


@concurrent
def test_a_copy_that_traefik_disables_during_sleep_wakes_its_service_until_it_is_repaired(swarm):
    stack = unique("broken")
    middlewares = {stack: {"compress": {}}}
    write_routes(swarm, stack, middlewares=middlewares)
    labels = {f"traefik.http.routers.{stack}_web.middlewares": f"{stack}@file"}
    with swarm.stack(stack, web=site(f"{stack}_web", labels)) as (web,):
        web.wait_until_asleep()
        (swarm.files / f"{stack}.yaml").unlink()
        web.wait_for_ls_message(f'middleware "{stack}@file" does not exist')
        check_stays_awake(web)
        write_routes(swarm, stack, middlewares=middlewares)
        web.wait_until_asleep()


@pytest.mark.parametrize(
    "test",
    [
        "test ! -e /tmp/sick",
        "python3 -c \"import urllib.request as r; r.urlopen('http://localhost:8000/health')\"",
    ],
    ids=["a command", "a request"],
)
@concurrent
def test_a_waking_service_gets_no_request_before_its_health_check_would_pass(swarm, test):
    script = "touch /tmp/sick; (sleep 8; rm /tmp/sick) & exec python3 /app.py"
    check = {"test": test, "interval": "5s", "retries": 100}
    with deployed_site(swarm, "warming", command=["sh", "-c", script], healthcheck=check) as web:
        web.wait_until_asleep()
        assert web.request("/health").status == 200


# Data


def write_file(web, path):
    assert web.request(f"/file?{path}", method="POST", body=b"a calendar").status == 200


@concurrent
def test_funker_sleep_skips_the_idle_time_but_not_the_check_for_data(swarm):
    with deployed_site(swarm, "trial", {"funker.scale.idle": "1h"}, deploy=on_node(1)) as web:
        web.wait_until_proxied()
        swarm.funker.ok("sleep", web.name)
        assert web.replicas == 0
        write_file(web, "/notes")
        refused = swarm.funker("sleep", web.name)
        assert (refused.code, web.replicas) == (1, 1)
        assert "/notes" in refused.stderr
        assert "/notes" in swarm.funker.ok("adopt", web.name.removesuffix("_web")).stdout


def check_file(web, path):
    assert web.request(f"/file?{path}") == (200, b"a calendar")


@concurrent
def test_an_image_s_volume_on_a_worker_keeps_a_service_awake_until_it_is_disposable(swarm):
    image = local_image("with-volume")
    dockerfile = f"FROM {os.environ['FUNKER_BASE']}\nVOLUME /data\n"
    swarm.nodes[1].images.build(fileobj=io.BytesIO(dockerfile.encode()), tag=image, rm=True)
    with deployed_site(swarm, "calendar", image=image, deploy=on_node(2)) as web:
        web.wait_for_ls_message("sleep would delete its anonymous or in-memory volume at /data")
        check_stays_awake(web)
        web.update("--label-add=funker.disposable=/data")
        web.wait_until_asleep()


@pytest.mark.parametrize("node", [1, 2])
@concurrent
def test_a_file_that_the_waking_request_writes_keeps_a_service_awake_unlike_those_of_its_start(
    swarm, node
):
    environment = {"START_FILE": "/srv/generated.conf", "START_DELAY_S": "0.2"}
    with deployed_site(swarm, "diary", environment=environment, deploy=on_node(node)) as web:
        web.wait_until_asleep()
        write_file(web, "/tmp/upload")
        web.wait_until_asleep()
        write_file(web, "/srv/db.sqlite")
        web.wait_for_ls_message("sleep would delete /srv/db.sqlite, which")
        check_stays_awake(web)
        check_file(web, "/srv/db.sqlite")


@concurrent
def test_a_scale_down_keeps_the_replicas_that_have_written_files_until_those_are_disposable(swarm):
    with deployed_site(swarm, "uploads", {"funker.scale.min": "2", "funker.scale.max": "2"}) as web:
        web.wait_for_tasks(2)
        web.wait_until_proxied()
        tasks = web.tasks.keys()
        # A task counts as ready 2 s after its start at the latest.
        assert_stays_true(lambda: web.tasks.keys() == tasks, "it has both tasks", seconds=3)
        for container in swarm.containers(web.name):
            assert container.exec_run(["sh", "-c", "echo a photo > /srv/photo"]).exit_code == 0
        with web.load(0.1):
            web.update("--label-add=funker.scale.min=1", "--label-add=funker.scale.max=1")
            web.wait_for_ls_message("it keeps 2 replicas: a scale-down would delete /srv/photo")
            assert_stays_true(lambda: web.tasks.keys() == tasks, "it has both", seconds=AWAKE_S)
            web.update("--label-add=funker.disposable=/srv/photo")
            web.wait_for_tasks(1)


def set_node_label(swarm, node, name, *, is_set):
    option = f"--label-add={name}=1" if is_set else f"--label-rm={name}"
    swarm.docker("node", "update", option, f"node{node}")


def by_node_label(name):
    return {"placement": {"constraints": [f"node.labels.{name}==1"]}}


@contextlib.contextmanager
def asleep_with_data_on_the_fuller_node(swarm):
    """Yield a sleeping service with a file in its volume, which a second node could then get."""
    label = unique("disk")
    set_node_label(swarm, 1, label, is_set=True)
    options = {"volumes": ["notes:/data"], "deploy": by_node_label(label)}
    with deployed_site(swarm, "notes", **options) as web:
        web.wait_until_proxied()
        write_file(web, "/data/note")
        web.wait_until_asleep()
        with web.staying_asleep():
            set_node_label(swarm, 2, label, is_set=True)
            web.wait_for_ls_message(f"--constraint-add node.hostname==node1 {web.name}")
            assert web.request().status == monitor_status(web) == 503
            warnings = " ".join(swarm.funker.ok("ls").stderr.split())
            assert f"--constraint-add node.hostname==node1 {web.name}`" in warnings
        yield web, options


@concurrent
def test_an_unchanged_deploy_does_not_leave_a_service_on_a_node_without_its_data(swarm):
    with asleep_with_data_on_the_fuller_node(swarm) as (web, options):
        redeploy(web, **options)

        def outcome():
            response = web.request("/file?/data/note", timeout=5)
            assert response.status != 404, "it serves an empty volume"
            return response.status == 200 or (response.status == 503 and not web.replicas)

        until(outcome, "a task with the data, or none")


# Deploys and monitors


def broken(**update_config):
    return {"command": ["false"], "deploy": {"update_config": update_config}}


def update_state(web):
    return web.swarm.api.inspect_service(web.name).get("UpdateStatus", {}).get("State")


def command_of(web):
    return web.spec["TaskTemplate"]["ContainerSpec"]["Args"]


@concurrent
def test_a_broken_deploy_during_sleep_is_rolled_back_if_the_service_asks_for_that(swarm):
    with deployed_site(swarm, "forum") as web:
        web.wait_until_asleep()
        working = command_of(web)
        redeploy(web, **broken(failure_action="rollback"))
        until(lambda: command_of(web) == working, "the rollback")
        with web.staying_asleep():
            web.wait_for_ls_message("A new version was rolled back")
            assert monitor_status(web) == 200
        assert web.request().status == 200


@concurrent
def test_a_broken_update_during_sleep_loses_no_request_and_ends_as_docker_s_rollback(swarm):
    deploy = {"update_config": {"failure_action": "rollback"}}
    with deployed_site(swarm, "mail", environment={"VERSION": "1"}, deploy=deploy) as web:
        web.wait_until_asleep()
        web.update("--env-add=VERSION=broken")
        with web.load(0) as load:
            (task,) = until(lambda: web.tasks, "a task of the new version")
            assert "Its new version hasn't served" in swarm.funker.ok("ls", "-o", "wide").stdout
            swarm.finish(task)
            until(lambda: update_state(web) == "rollback_completed", "the end of the rollback")
            restored = web.spec
            swarm.docker("service", "rollback", "--detach", web.name)
            assert web.spec == restored
            load.wait_for(bool, "a response")
        assert {response.app["version"] for response in load.responses} == {"1"}


@concurrent
def test_funker_scale_0_stops_a_sleeping_companion_unlike_an_update_that_changes_nothing(swarm):
    stack = unique("notes")
    services = {
        "web": site(f"{stack}_web", {"funker.needs": "db"}),
        "db": app({"funker.enable": "true", "traefik.enable": "false"}),
    }
    with swarm.stack(stack, **services) as (web, db):
        db.wait_until_asleep()
        db.update()
        assert web.request().status == 200
        db.wait_until_asleep()
        swarm.funker.ok("scale", f"{db.name}=0")
        with db.staying_asleep():
            assert web.request(timeout=5).status != 200
            web.wait_for_ls_message(f"Start it with `funker scale {db.name}=1`")
        swarm.docker("service", "scale", "--detach", f"{db.name}=1")
        web.wait_until_served()


@concurrent
def test_a_broken_deploy_during_sleep_gets_no_write_and_docker_s_rollback_works(swarm):
    with deployed_site(swarm, "shop") as web:
        web.wait_until_asleep()
        redeploy(web, **broken())
        revision = web.revision
        web.wait_for_ls_message("its new version hasn't served")
        assert_stays_true(lambda: web.revision == revision, "no write", seconds=AWAKE_S)
        assert (web.replicas, monitor_status(web)) == (1, 503)
        swarm.docker("service", "rollback", "--detach", web.name)
        until(lambda: monitor_status(web) == 200, "the monitor's 200")
        assert web.request().status == 200


@concurrent
def test_an_update_of_a_sleeping_service_is_tried_at_once(swarm):
    with deployed_site(swarm, "blog") as web:
        web.wait_until_asleep()
        web.update("--label-add=note=no new version")
        assert_stays_true(lambda: not web.replicas, "a label wakes nothing", seconds=NOTICED_S)
        web.update("--env-add=VERSION=2")
        until(lambda: web.tasks, "a task of the new version")
        web.wait_until_asleep()
        web.update("--args=false")
        web.wait_for_ls_message("The last one that did has the image")
        assert monitor_status(web) == 503


@pytest.mark.parametrize("pinned", ["web", "db"])
@concurrent
def test_a_monitor_gets_503_while_no_node_could_run_a_service_or_its_companion(swarm, pinned):
    stack = unique("status")
    set_node_label(swarm, 2, stack, is_set=True)
    deploys = {"web": None, "db": None, pinned: by_node_label(stack)}
    services = {
        "web": site(f"{stack}_web", {"funker.needs": "db"}, deploy=deploys["web"]),
        "db": app({"funker.enable": "true"}, deploy=deploys["db"]),
    }
    with swarm.stack(stack, **services) as (web, db), db.staying_asleep(), web.staying_asleep():
        assert monitor_status(web) == 200
        set_node_label(swarm, 2, stack, is_set=False)
        until(lambda: monitor_status(web) == 503, "the alarm")
        web.wait_for_ls_message("Can't wake")
        set_node_label(swarm, 2, stack, is_set=True)
        until(lambda: monitor_status(web) == 200, "the end of the alarm")


# What the gateway is in the path for


@concurrent
def test_a_ready_task_that_begins_to_fail_traefik_s_health_check_gets_no_requests(swarm):
    stack = unique("pool")
    check = f"traefik.http.services.{stack}_web.loadbalancer.healthcheck"
    labels = {f"{check}.path": "/health", f"{check}.interval": "1s", "funker.scale.min": "2"}
    with swarm.stack(stack, web=site(f"{stack}_web", labels)) as (web,):
        web.wait_until_proxied()
        web.wait_for_tasks(2)
        sick, healthy = web.tasks
        with web.load(0.3, 0.3, 0.3) as load:
            load.wait_for(lambda report: report["task"] == sick, "the first task")
            swarm.container(sick).exec_run(["touch", "/tmp/sick"])
            web.wait_for_ls_message("/health returns status 500")
            assert {web.request().app["task"] for _ in range(20)} == {healthy}
            swarm.container(sick).exec_run(["rm", "/tmp/sick"])
            load.wait_for(lambda report: report["task"] == sick, "its return")


@concurrent
def test_a_download_that_pauses_for_longer_than_the_public_port_allows_completes(swarm):
    with deployed_site(swarm, "video", {"funker.scale.min": "1"}) as web:
        web.wait_until_proxied()
        (container,) = swarm.containers(web.name)
        container.exec_run(["truncate", "--size=64M", "/tmp/film"])
        with contextlib.closing(HTTPConnection(*web.proxy, timeout=30)) as connection:
            connection.request("GET", "/file?/tmp/film", headers={"host": host_of(web.name)})
            response = connection.getresponse()
            time.sleep(WRITE_TIMEOUT_S + 20)
            assert len(response.read()) == 64 * 2**20


@concurrent
def test_a_task_without_a_network_is_replaced_and_the_waiting_request_is_served(swarm):
    with deployed_site(swarm, "lost", environment={"START_DELAY_S": "6"}) as web:
        web.wait_until_asleep()
        with ThreadPoolExecutor() as threads:
            response = threads.submit(web.request, timeout=150)
            (container,) = until(lambda: swarm.containers(web.name), "its container")

            def disconnect():
                enter = ["nsenter", "--net", f"--target={container.attrs['State']['Pid']}"]
                command = [*enter, "ip", "link", "set", "eth0", "down"]
                return subprocess.run(command, capture_output=True, check=False).returncode == 0

            until(disconnect, "its network interface")
        assert response.result().app["task"] != container.labels["com.docker.swarm.task.id"]


# These tests disturb a node or the controller, so they run alone.


def test_a_node_that_takes_no_task_keeps_its_services_awake_and_alarms_for_sleeping_ones(swarm):
    with (
        deployed_site(swarm, "asleep", deploy=on_node(2)) as asleep,
        deployed_site(swarm, "awake", {"funker.scale.idle": "1h"}, deploy=on_node(2)) as awake,
    ):
        asleep.wait_until_asleep()
        awake.wait_until_proxied()
        swarm.docker("node", "update", "--availability=pause", "node2")
        try:
            awake.update(f"--label-add=funker.scale.idle={IDLE_S}s")
            awake.wait_for_ls_message("Funker can't check its container for data")
            assert (awake.replicas, monitor_status(asleep)) == (1, 503)
        finally:
            swarm.docker("node", "update", "--availability=active", "node2")
        until(lambda: monitor_status(asleep) == 200, "the end of the alarm")


def test_a_file_from_the_waking_request_is_kept_by_a_new_router_and_reconciler(swarm):
    with deployed_site(swarm, "kept") as web:
        web.wait_until_asleep()
        web.update("--label-add=funker.scale.idle=1h")
        write_file(web, "/srv/db.sqlite")
        assert_stays_true(lambda: web.replicas == 1, "it is awake", seconds=NOTICED_S)
        with swarm.without("funker_reconciler"), swarm.without("funker_router"):
            web.update(f"--label-add=funker.scale.idle={IDLE_S}s")
        web.wait_for_ls_message("sleep would delete /srv/db.sqlite")
        check_file(web, "/srv/db.sqlite")


def test_a_service_waits_for_its_constraint_through_a_new_reconciler_and_funker_down(swarm):
    with asleep_with_data_on_the_fuller_node(swarm) as (first, _):
        with first.staying_asleep():
            with swarm.without("funker_reconciler"):
                pass
            first.wait_for_ls_message("Can't wake: its data is on node1")
            assert first.request().status == 503
        first.update("--constraint-add=node.hostname==node1")
        first.wait_until_served()
        check_file(first, "/data/note")
    with asleep_with_data_on_the_fuller_node(swarm) as (second, _), second.staying_asleep():
        down = swarm.funker.ok("down", "--yes")
        assert f"{second.name} is still asleep, because its data is on node1" in down.stdout
        assert "gave up" not in down.stderr
