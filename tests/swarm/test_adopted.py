"""Adopted services on a swarm of two nodes, behind Traefik, Caddy and nginx.

All tests share the swarm and its controller. Each has a stack of its own, so most run
concurrently. Those that disturb the controller or a node run alone, before and after them.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from http.client import IncompleteRead
from pathlib import Path

import pytest
from websockets.sync.client import connect

from funker.protocol.key_permissions import TRAEFIK as TRAEFIK_PERMISSION
from funker.protocol.upstreams import PROVIDER_TIMEOUT_S
from funker.reconciler.adopted.routes import FAILOVER_AFTER_S
from funker.reconciler.autoscaling.recommender import STABILIZATION_WINDOW_S
from tests.conda_forge import conda_program
from tests.swarm.adopted_stacks import (
    IDLE_S,
    LOGIN,
    PROGRAMS,
    PROXY_NETWORK,
    SERVERS_IMAGE,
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
    server,
    start_scenarios,
    traefik,
    unique,
)
from tests.waiting import WAIT_TIMEOUT_S, until

#: The network of a second Traefik, which lacks the HTTP provider. It serves the services with the
#: label `proxy=plain`.
PLAIN_NETWORK = "plain"
#: On the first node.
PUBLIC_PORT, PLAIN_TRAEFIK_PORT = 8080, 81
#: On the second node.
CADDY_PORT, NGINX_PORT = 82, 83
#: Shorter than Traefik's default intervals, which are 15 s and 5 s.
SWARM_POLL_INTERVAL_S = 3
SWARM_POLLING = f"--providers.swarm.refreshseconds={SWARM_POLL_INTERVAL_S}"
HTTP_POLLING = "--providers.http.pollinterval=2s"
#: Seconds in which Traefik notices that a service has no tasks.
NOTICED_S = 2 * SWARM_POLL_INTERVAL_S
CYCLES = 2
#: With more, busy engines can take longer than `WAIT_TIMEOUT_S` to start or stop a task.
MAX_CONCURRENT_TESTS = 7
#: Seconds in which a service would have gone to sleep, if nothing kept it awake.
AWAKE_S = 3 * IDLE_S
#: Seconds until Traefik has to bypass a dead gateway.
FAILOVER_TIMEOUT_S = 15
ADOPTED = {"funker.enable": "true"}
#: The Redis exporter's option, and the query for the length of that list.
EXPORTER_OPTION, QUEUE_QUERY = "--check-single-keys=jobs", 'sum(redis_key_size{key="jobs"})'


@pytest.fixture(scope="module")
def swarm(cluster, tmp_path_factory):
    """The swarm with the controller and two Traefiks on its first node."""
    environ = {**os.environ, **cluster.env, "FUNKER_PLACEMENT": "node.hostname==node1"}
    with contextlib.closing(Swarm(environ)) as swarm, ThreadPoolExecutor() as threads:
        # Only some tests need the image, so the others don't wait for it.
        swarm.servers_image = threads.submit(build_servers_image, swarm)
        download = threads.submit(conda_program, "traefik", TRAEFIK, tmp_path_factory.mktemp("bin"))
        swarm.prepare(PROXY_NETWORK, PLAIN_NETWORK)
        swarm.funker.ok(
            *("up", "--registry", cluster.registry, "--http", str(PUBLIC_PORT)),
            *("--proxy-network", PROXY_NETWORK, "--proxy-network", PLAIN_NETWORK),
            *("--prometheus", "http://queue_prometheus:9090"),
        )
        swarm.traefik_token = swarm.create_key("traefik", TRAEFIK_PERMISSION)
        swarm.user_token = swarm.create_key("user", "*")
        is_plain = "Label(`proxy`,`plain`)"
        options = [*provider_options(swarm.traefik_token), HTTP_POLLING, SWARM_POLLING]
        proxies = {
            "traefik": traefik(
                download.result(), 80, f"--providers.swarm.constraints=!{is_plain}", *options
            ),
            "plain": traefik(
                download.result(),
                PLAIN_TRAEFIK_PORT,
                f"--providers.swarm.constraints={is_plain}",
                SWARM_POLLING,
                network=PLAIN_NETWORK,
            ),
            "login": app(
                {"traefik.enable": "false"}, deploy={"endpoint_mode": "dnsrr", **on_node(1)}
            ),
        }
        swarm.deploy("edge", proxies)
        until(lambda: request(swarm.traefik, "example.com").status == 404, "Traefik")
        yield swarm


@pytest.fixture(scope="module")
def outcomes(request, swarm):
    items = [item for item in request.session.items if item.module is request.module]
    with ThreadPoolExecutor(MAX_CONCURRENT_TESTS) as threads:
        yield start_scenarios(items, threads, swarm)


def build_servers_image(swarm):
    arguments = {"BASE": os.environ["FUNKER_BASE"]}
    swarm.nodes[1].images.build(path=str(PROGRAMS), tag=SERVERS_IMAGE, buildargs=arguments, rm=True)


@contextlib.contextmanager
def web_app(swarm, stem, labels, **options):
    """Deploy a stack with one service behind Traefik."""
    stack = unique(stem)
    with swarm.stack(stack, web=app(route(f"{stack}_web") | labels, **options)) as (web,):
        yield web


def redeploy(web, labels, **options):
    """Run `docker stack deploy` for a stack of `web_app`."""
    web.swarm.deploy(
        web.name.removesuffix("_web"), {"web": app(route(web.name) | labels, **options)}
    )


def check_stays_awake(web):
    assert_stays_true(lambda: web.replicas == 1, f"{web.name} is awake", seconds=AWAKE_S)


@contextlib.contextmanager
def staying_awake(web):
    """Fail if the service is scaled during the block, or after it has been idle for a while."""
    revision = web.revision
    yield
    check_stays_awake(web)
    assert web.revision == revision


def login_labels(name, middleware):
    option = {
        "basicauth": ("basicauth.users", USERS),
        "forwardauth": ("forwardauth.address", "http://edge_login:8000/auth"),
    }[middleware]
    return {
        f"traefik.http.routers.{name}.middlewares": name,
        f"traefik.http.middlewares.{name}.{option[0]}": option[1],
    }


@contextlib.contextmanager
def apps_with_login(swarm, middlewares, *, idle_s=IDLE_S, start_delay_s=0):
    """Deploy a service that can sleep for each middleware. Its client sends the password.

    Fails if a request for /anonymous reaches one of them.
    """
    stack = unique("vault")
    labels = SLEEPS | {"funker.scale.idle": f"{idle_s}s", "funker.shared-volumes": "true"}
    with tempfile.TemporaryDirectory() as directory:
        services = {}
        for number, middleware in enumerate(middlewares):
            name = f"{stack}_web{number}"
            services[f"web{number}"] = app(
                route(name) | login_labels(name, middleware) | labels,
                environment={"REQUEST_LOG": "/log/requests", "START_DELAY_S": str(start_delay_s)},
                volumes=[f"{directory}:/log"],
            )
        with swarm.stack(stack, **services) as deployed:
            yield [replace(web, headers=LOGIN) for web in deployed]
        received = Path(directory, "requests").read_text().split()
        assert "/" in received, "the log lacks the requests with a password"
        assert [path for path in received if "anonymous" in path] == []


def anonymous_status(web):
    return request(web.proxy, host_of(web.name), "/anonymous").status


def wait_for_final_route(web, load):
    """Wait until requests go through the gateway if the service is adopted, or else bypass it."""
    is_adopted = "funker.enable" in web.spec["Labels"]
    load.wait_for(lambda report: web.swarm.is_gateway(report["peer"]) == is_adopted, "the route")


# Failures of the controller. These tests come first, because they need no image.


def test_a_router_restart_neither_stops_a_websocket_s_service_nor_wakes_another(swarm):
    stack = unique("chat")
    services = {name: app(route(f"{stack}_{name}") | SLEEPS) for name in ("web", "idle", "witness")}
    with swarm.stack(stack, **services) as (web, idle, witness):
        web.wait_until_proxied()
        url = f"ws://{host_of(web.name)}/ws"
        with (
            connect(url, sock=socket.create_connection(web.proxy), ping_interval=None) as websocket,
            idle.staying_asleep(),
        ):
            revision = web.revision
            witness.wait_until_asleep()
            (router,) = swarm.containers("funker_router")
            router.kill()

            # The witness has the same idle time, and its last request is later.
            assert witness.request().status == 200
            witness.wait_until_asleep()
            assert_stays_true(
                lambda: web.revision == revision, "it is awake", seconds=PROVIDER_TIMEOUT_S + 10
            )
            websocket.send("still there")
            assert websocket.recv(WAIT_TIMEOUT_S) == "still there"
        web.wait_until_asleep()


def test_without_the_gateway_awake_services_respond_again_and_keep_their_login(swarm):
    idle_s = FAILOVER_AFTER_S + 2  # a shorter one may end before the router misses the gateway
    with apps_with_login(swarm, ["basicauth", "forwardauth"] * 2, idle_s=idle_s) as services:
        awake, asleep = services[:2], services[2:]
        with contextlib.ExitStack() as blocks:
            loads = [blocks.enter_context(web.load(0.2, may_fail=True)) for web in awake]
            for web in awake:
                web.wait_until_proxied()
            for web in asleep:
                web.wait_until_asleep()
            revisions = [web.revision for web in services]

            def have_logins():
                return {anonymous_status(web) for web in services} == {401}

            # Traefik reloads once it sees the sleep. Without the gateway, a reload causes errors.
            assert_stays_true(have_logins, "the logins", seconds=SWARM_POLL_INTERVAL_S + 2)
            with swarm.without("funker_gateway"):
                assert have_logins()
                for load in loads:
                    load.wait_for(bool, "a response without the gateway", within=FAILOVER_TIMEOUT_S)
                failures = [len(load.failures) for load in loads]
                assert_stays_true(have_logins, "the logins", seconds=idle_s + 3)
                assert [web.revision for web in services] == revisions

            for web, load in zip(awake, loads, strict=True):
                wait_for_final_route(web, load)
            assert [len(load.failures) for load in loads] == failures
        for web in asleep:
            assert web.request().status == 200


def test_without_the_gateway_sleeping_services_wake_after_a_minute_and_keep_their_login(swarm):
    logins = ["basicauth", "basicauth", "forwardauth"]
    with apps_with_login(swarm, logins, idle_s=FAILOVER_AFTER_S + 2) as (awake, *asleep):
        # Traefik reloads when it sees the new tasks, and then tries the gateway for 2 s.
        with awake.load(0.2, may_fail=True) as load:
            awake.wait_until_proxied()
            for web in asleep:
                web.wait_until_asleep()
            revision = awake.revision

            with swarm.without("funker_gateway"):
                for web in asleep:
                    web.wait_until_served()
                assert {anonymous_status(web) for web in (awake, *asleep)} == {401}
                load.wait_for(bool, "a response without the gateway", within=FAILOVER_TIMEOUT_S)
                assert awake.revision == revision

            wait_for_final_route(awake, load)
        for web in asleep:
            assert web.request().status == 200


def test_without_the_reconciler_a_service_serves_and_label_changes_apply_on_its_return(swarm):
    stack = unique("site")
    names = ("awake", "released", "raised")
    services = {name: app(route(f"{stack}_{name}") | SLEEPS) for name in names}
    with swarm.stack(stack, **services) as (awake, released, raised):
        awake.wait_until_proxied()
        with awake.load(0.2, 1):
            released.wait_until_asleep()
            raised.wait_until_asleep()
            with swarm.without("funker_reconciler"):
                released.update("--label-rm=funker.enable")
                raised.update("--label-rm=funker.scale.min")

                def takes_new_connections():
                    with awake.hold():  # closing it early also closes the gateway's connection
                        return True

                # After 5 s, the gateway no longer trusts the list of tasks.
                assert_stays_true(
                    takes_new_connections, "it serves", seconds=PROVIDER_TIMEOUT_S + 30
                )
            until(lambda: released.replicas == raised.replicas == 1, "the wake-ups")
            assert released.request().status == raised.request().status == 200


def test_a_login_that_is_added_without_the_reconciler_applies(swarm):
    with web_app(swarm, "diary", ADOPTED) as web:
        web.wait_until_proxied()
        assert anonymous_status(web) != 401
        with swarm.without("funker_reconciler"):
            redeploy(web, ADOPTED | login_labels(web.name, "basicauth"))
            until(lambda: anonymous_status(web) == 401, "the login")
            assert replace(web, headers=LOGIN).request().status == 200
        replace(web, headers=LOGIN).wait_until_proxied()
        assert anonymous_status(web) == 401


def test_an_owner_s_commands_during_an_outage_of_the_reconciler_work_on_its_return(swarm):
    cases = [("rollback", "asleep"), ("removing the label", "asleep"), ("stack deploy", "idle")]
    with contextlib.ExitStack() as stack, ThreadPoolExecutor() as threads:
        apps = [*threads.map(stack.enter_context, [owned_app(swarm, state) for _, state in cases])]
        with swarm.without("funker_reconciler"):
            for (command, _), (web, labels, _) in zip(cases, apps, strict=True):
                OWNER_S_COMMANDS[command][0](web, labels)
        checks = [
            threads.submit(check_outcome, web, load, *case)
            for case, (web, _, load) in zip(cases, apps, strict=True)
        ]
        for check in checks:
            check.result()


def test_a_hold_survives_a_restart_of_the_reconciler(swarm):
    with web_app(swarm, "held", SLEEPS) as web:
        web.wait_until_asleep()
        swarm.funker.ok("wake", web.name)
        with staying_awake(web):
            with swarm.without("funker_reconciler"):
                pass
            web.wait_for_ls_message("Kept awake by `funker wake`")
        swarm.funker.ok("wake", web.name, "--for", "0")
        web.wait_until_asleep()


# Stacks with data


def wiki_stack(entrypoint, web_labels, db_labels):
    return {
        "web": server(
            entrypoint,
            labels=web_labels,
            endpoint_mode="vip",
            environment={"DB_HOST": "db", "TASK": "{{.Task.ID}}"},
            volumes=["files:/data"],
            networks=[PROXY_NETWORK, "default"],
        ),
        "db": server(
            *("postgres", "-h", "*", "-D", "/var/lib/postgresql/data"),
            labels=db_labels,
            user="postgres",
            stop_signal="SIGINT",
            healthcheck={"test": "pg_isready -h 127.0.0.1", "interval": "1s", "retries": 90},
            volumes=["db:/var/lib/postgresql/data"],
        ),
    }


@contextlib.contextmanager
def running_wiki(swarm, stack, entrypoint, labels):
    """Deploy the stack without Funker's labels. The database goes first, or the app would fail."""
    services = wiki_stack(entrypoint, labels, {})
    with swarm.stack(stack, db=services["db"]) as (db,):
        db.wait_for_tasks(1)
        swarm.deploy(stack, services)
        web = replace(db, name=f"{stack}_web")
        web.wait_for_tasks(1)
        yield web, db


def add_page(web, number):
    """Write to the volume and to the database."""
    assert web.request(f"/files/{number}", method="PUT", body=b"page %d" % number).status == 201
    insert = b"INSERT INTO pages VALUES (%d)" % number
    assert web.request("/sql", method="POST", body=insert).status == 200


def check_pages(web, count):
    rows = web.request("/sql", method="POST", body=b"SELECT number FROM pages ORDER BY 1")
    assert (rows.status, rows.body.split()) == (200, [b"%d" % number for number in range(count)])
    for number in range(count):
        assert web.request(f"/files/{number}") == (200, b"page %d" % number)


@contextlib.contextmanager
def container_events(swarm, stack):
    """Yield an iterator of the service and the action, for each container that stops on node 2."""
    filters = {"label": f"com.docker.stack.namespace={stack}", "event": ["kill", "die"]}
    now = time.time()
    timeout_s = 4 * WAIT_TIMEOUT_S  # two tasks start and stop, one after the other
    stream = swarm.nodes[1].events(decode=True, filters=filters, since=now, until=now + timeout_s)
    with contextlib.closing(stream._response), contextlib.closing(stream):
        yield (
            (event["Actor"]["Attributes"]["com.docker.swarm.service.name"], event["Action"])
            for event in stream
        )


def check_sleep_cycles(web, db):
    """Wake the stack repeatedly, and add a page each time. It must have page 0."""
    for number in range(1, CYCLES + 1):
        web.wait_until_asleep()
        db.wait_until_asleep()
        with container_events(web.swarm, web.name.removesuffix("_web")) as events:
            with web.load(0.2):
                add_page(web, number)
                until(lambda: web.tasks, "the swarm to list the task that has responded")
                (web_task,), (db_task,) = web.tasks.values(), db.tasks.values()
            db_running_at = datetime.fromisoformat(db_task["Status"]["Timestamp"])
            assert db_running_at < datetime.fromisoformat(web_task["CreatedAt"])
            assert [next(events) for _ in range(4)] == [
                *((web.name, "kill"), (web.name, "die")),
                *((db.name, "kill"), (db.name, "die")),
            ]
    check_pages(web, CYCLES + 1)


def templates(*services):
    return [service.spec["TaskTemplate"] for service in services]


@pytest.mark.parametrize("entrypoint", ["/srv/entrypoint.sh", "/srv/s6-init.sh"])
@concurrent
def test_labels_alone_make_a_running_stack_sleep_and_wake_with_its_data_intact(swarm, entrypoint):
    swarm.servers_image.result()
    stack = unique("wiki")
    own_labels = route(f"{stack}_web", 80)
    with running_wiki(swarm, stack, entrypoint, own_labels) as (web, db):
        web.wait_until_served()
        add_page(web, 0)
        original_templates = templates(web, db)
        original_tasks = web.tasks.keys(), db.tasks.keys()

        with web.load(0.2) as load:
            labels = own_labels | SLEEPS | {"funker.needs": "db"}
            swarm.deploy(stack, wiki_stack(entrypoint, labels, ADOPTED))
            load.wait_for(lambda report: swarm.is_gateway(report["peer"]), "the gateway's route")
            assert (web.tasks.keys(), db.tasks.keys()) == original_tasks

        check_sleep_cycles(web, db)
        assert templates(web, db) == original_templates


@concurrent
def test_a_stack_behind_caddy_sleeps_and_wakes_with_its_data(swarm):
    swarm.servers_image.result()
    stack = unique("wiki")
    command = ("caddy", "run", "--config", "/srv/Caddyfile")
    caddy = server(*command, networks=[PROXY_NETWORK], ports=published(80, CADDY_PORT))
    with (
        swarm.stack(unique("caddy"), proxy=caddy),
        running_wiki(swarm, stack, "/srv/entrypoint.sh", {}) as (web, db),
    ):
        web.proxy = swarm.addresses[1], CADDY_PORT
        until(lambda: web.request().status == 404, "Caddy")
        original_templates = templates(web, db)

        labels = {"funker.http.host": host_of(web.name), "funker.port": "80", "funker.needs": "db"}
        swarm.deploy(stack, wiki_stack("/srv/entrypoint.sh", SLEEPS | labels, ADOPTED))
        web.wait_until_proxied()
        add_page(web, 0)

        check_sleep_cycles(web, db)
        assert templates(web, db) == original_templates


@concurrent
def test_a_local_volume_keeps_a_service_awake_until_it_has_a_placement_constraint(swarm):
    with web_app(swarm, "notes", SLEEPS, volumes=["notes:/data"]) as web:
        web.wait_until_proxied()
        web.wait_for_ls_message("it could wake on another node, where the volume")
        check_stays_awake(web)

        (task,) = web.tasks.values()
        web.update(f"--constraint-add=node.id=={task['NodeID']}")
        web.wait_until_asleep()


# Other routes to the gateway


def labels_for_gateway(name):
    """Return the Traefik labels that lead to the gateway without the HTTP provider."""
    return {
        f"traefik.http.routers.{name}.rule": f"Host(`{host_of(name)}`)",
        f"traefik.http.services.{name}.loadbalancer.server.url": "http://funker_gateway:8082",
        "traefik.swarm.lbswarm": "true",
        "funker.port": "8000",
    }


def nginx_proxy(port):
    """Return an nginx that passes requests for all host names to the gateway."""
    command = ("nginx", "-c", "/srv/nginx-proxy.conf")
    return server(*command, networks=[PROXY_NETWORK], ports=published(80, port))


@concurrent
def test_a_request_through_nginx_wakes_a_service(swarm):
    swarm.servers_image.result()
    stack = unique("shop")
    labels = SLEEPS | {"funker.http.host": host_of(f"{stack}_web"), "funker.port": "8000"}
    with swarm.stack(stack, web=app(labels), proxy=nginx_proxy(NGINX_PORT)) as (web, _):
        web.proxy = swarm.addresses[1], NGINX_PORT
        until(lambda: request(web.proxy, "example.com").status == 404, "nginx")
        web.wait_until_asleep()
        assert swarm.is_gateway(web.request().app["peer"])


@concurrent
def test_extra_labels_let_a_traefik_without_the_provider_wake_a_service(swarm):
    stack = unique("shop")
    name = f"{stack}_web"
    labels = SLEEPS | labels_for_gateway(name) | login_labels(name, "basicauth")
    service = app(labels | {"proxy": "plain"}, networks=[PLAIN_NETWORK])
    with swarm.stack(stack, web=service) as (web,):
        web.proxy = swarm.addresses[0], PLAIN_TRAEFIK_PORT
        until(lambda: web.request().status == 401, "the route")
        with web.staying_asleep():
            assert_stays_true(lambda: web.request().status == 401, "the login", seconds=NOTICED_S)
        assert swarm.is_gateway(web.request(headers=LOGIN).app["peer"])


# Logins


@pytest.mark.parametrize("middleware", ["basicauth", "forwardauth"])
@concurrent
def test_an_anonymous_request_neither_reaches_nor_wakes_a_service(swarm, middleware):
    with apps_with_login(swarm, [middleware], start_delay_s=2) as (web,):
        with web.staying_asleep():
            # Long enough for Traefik to drop the routers and middlewares of the service's labels.
            assert_stays_true(lambda: anonymous_status(web) == 401, "the login", seconds=NOTICED_S)

        with ThreadPoolExecutor(1) as threads:
            wake_up = threads.submit(web.request)
            while not wake_up.done():
                assert anonymous_status(web) == 401
                time.sleep(0.1)
        assert wake_up.result().status == 200

        # They don't keep it awake, either.
        def is_asleep():
            assert anonymous_status(web) == 401
            return not web.replicas

        until(is_asleep, "sleep")


@concurrent
def test_the_public_port_serves_no_adopted_service(swarm):
    public = swarm.addresses[0], PUBLIC_PORT
    with apps_with_login(swarm, ["basicauth"]) as (web,):
        tokens = [{}, LOGIN, {"authorization": f"Bearer {swarm.user_token}"}]
        tokens += [{"funker-authorization": f"Bearer {swarm.user_token}"}]
        targets = [
            ("localhost", f"/function/{web.name}/anonymous"),
            (host_of(web.name), "/anonymous"),
            (f"{web.name}.localhost", "/anonymous"),
        ]

        def check_refusals():
            signed = {"funker-service": signed_header(swarm, web)}
            for host, path in targets:
                for headers in (*tokens, signed):
                    response = request(public, host, path, headers=headers)
                    assert response.status in (401, 404), (host, path, headers, response)

        with web.staying_asleep():
            check_refusals()
        assert web.request().status == 200
        with web.load(0.2):
            check_refusals()


#: Requests a path from the gateway's proxy port, and prints the status and the body.
PROXY_PORT_CLIENT = """
import http.client, json, sys
connection = http.client.HTTPConnection("funker_gateway", 8082, timeout=60)
connection.request("GET", sys.argv[1], headers=json.loads(sys.argv[2]))
response = connection.getresponse()
print(json.dumps([response.status, response.read().decode()]))
"""


def request_from(swarm, service, path, headers):
    """Send a request from a service's container to the proxy port. Returns status and body."""
    (container,) = swarm.containers(service)
    code, output = container.exec_run(
        ["python3", "-c", PROXY_PORT_CLIENT, path, json.dumps(headers)]
    )
    assert code == 0, output
    return json.loads(output)


def traefik_document(swarm, service="edge_traefik"):
    headers = {"authorization": f"Bearer {swarm.traefik_token}"}
    status, body = request_from(swarm, service, "/traefik", headers)
    assert status == 200, body
    return body


def signed_header(swarm, web):
    """Return the value of `Funker-Service` that Traefik adds to the service's requests."""
    middleware = json.loads(traefik_document(swarm))["http"]["middlewares"]
    headers = middleware[f"{web.name}.funker.header"]["headers"]
    return headers["customRequestHeaders"]["Funker-Service"]


@concurrent
def test_another_route_to_the_gateway_does_not_lead_to_a_service(swarm):
    swarm.servers_image.result()
    stack = unique("open")
    services = {
        "provided": app(route(f"{stack}_provided") | ADOPTED),
        "labelled": app(labels_for_gateway(f"{stack}_labelled") | ADOPTED),
        "proxy": nginx_proxy(NGINX_PORT + 1),
    }
    nginx = swarm.addresses[1], NGINX_PORT + 1
    with (
        apps_with_login(swarm, ["basicauth"]) as (vault,),
        swarm.stack(stack, **services) as (*open_apps, _),
    ):
        until(lambda: request(nginx, "example.com").status == 404, "nginx")
        for web in open_apps:
            web.wait_until_proxied()
        with vault.staying_asleep():
            for value in (vault.name, f"{vault.name}:", f"{vault.name}:{'0' * 32}"):
                headers = {"funker-service": value, "x-forwarded-host": host_of(vault.name)}
                for web in open_apps:
                    assert web.request("/anonymous", headers=headers).app["task"] in web.tasks
                response = request(nginx, host_of(vault.name), "/anonymous", headers=headers)
                assert response.status == 404
        assert vault.request().status == 200


@concurrent
def test_a_container_on_another_network_gets_neither_a_service_nor_its_routes(swarm):
    with apps_with_login(swarm, ["basicauth"]) as (web,):
        with web.staying_asleep():
            headers = {"host": host_of(web.name), "funker-service": signed_header(swarm, web)}
            assert request_from(swarm, "edge_plain", "/anonymous", headers)[0] == 404
            assert web.name not in traefik_document(swarm, "edge_plain")
        assert request_from(swarm, "edge_traefik", "/", headers)[0] == 200


@concurrent
def test_the_routes_for_traefik_need_their_own_token(swarm):
    for token in ("", "funker_wrong", swarm.user_token):
        headers = {"authorization": f"Bearer {token}"} if token else {}
        assert request_from(swarm, "edge_traefik", "/traefik", headers)[0] == 401
    headers = {"authorization": f"Bearer {swarm.traefik_token}"}
    assert request_from(swarm, "edge_traefik", "/traefik", headers)[0] == 200
    public = swarm.addresses[0], PUBLIC_PORT
    assert request(public, "localhost", "/traefik", headers=headers).status == 404


# Scaling and updates


def scaling(minimum, maximum, **more):
    bounds = {"funker.scale.min": str(minimum), "funker.scale.max": str(maximum)}
    return ADOPTED | bounds | {f"funker.{name}": str(value) for name, value in more.items()}


@concurrent
def test_scaling_up_and_down_with_the_load_loses_no_request(swarm):
    with web_app(swarm, "busy", scaling(1, 3, slots=2) | {"funker.scale.headroom": "0"}) as web:
        web.wait_until_proxied()
        with web.load(1) as steady:
            with web.load(0.2, 1, 1, 1, 5) as peak:
                web.wait_for_tasks(3)
                for task in web.tasks:
                    peak.wait_for(lambda report, task=task: report["task"] == task, "each task")
            web.wait_for_tasks(1, within=STABILIZATION_WINDOW_S + WAIT_TIMEOUT_S)
            steady.wait_for(bool, "a response after the scale-down")


@concurrent
def test_a_scale_down_waits_for_the_requests_of_exactly_the_tasks_that_stop(swarm):
    # Without a grace period, only a correct prediction of these tasks saves a request.
    with (
        web_app(swarm, "reports", scaling(4, 4, slots=2), stop_grace_period="1ms") as web,
        contextlib.ExitStack() as open_requests,
    ):
        web.wait_for_tasks(4)
        web.wait_until_proxied()
        held = {}

        def hold_on_each_task():
            with contextlib.ExitStack() as attempts:
                for _ in range(4):
                    attempt = attempts.enter_context(contextlib.ExitStack())
                    task, response = attempt.enter_context(web.hold())
                    if task not in held:
                        held[task] = response
                        open_requests.push(attempt.pop_all())
            return len(held) == 4

        until(hold_on_each_task, "a request on each task")

        web.update("--label-add=funker.scale.min=2", "--label-add=funker.scale.max=2")
        assert_stays_true(lambda: web.replicas == 4, "it waits for the requests", seconds=5)
        with web.hold() as first, web.hold() as second:
            kept = {first.task, second.task}
        assert len(kept) == 2

        for task in held.keys() - kept:
            swarm.finish(task)
            assert held[task].read() == b"finished"
        web.wait_for_tasks(2)
        assert web.tasks.keys() == kept
        for task in kept:
            swarm.finish(task)
            assert held[task].read() == b"finished"


@pytest.mark.parametrize(("order", "replicas"), [("stop-first", 1), ("start-first", 3)])
@concurrent
def test_an_update_loses_no_request(swarm, order, replicas):
    labels = scaling(replicas, replicas)
    deploy = {"replicas": replicas, "update_config": {"order": order}}
    with web_app(swarm, "news", labels, deploy=deploy) as web:
        web.wait_for_tasks(replicas)
        web.wait_until_proxied()
        with web.load(0.2, 1, 5) as load:
            old_tasks = web.tasks.keys()
            redeploy(web, labels, deploy=deploy, environment={"VERSION": "new"})
            until(lambda: old_tasks.isdisjoint(web.tasks), "the old tasks' end")
            load.wait_for(lambda report: report["version"] == "new", "the update")
            web.wait_for_tasks(replicas)


@concurrent
def test_a_broken_update_rolls_back_although_the_load_calls_for_more_replicas(swarm):
    options = {
        "deploy": {"update_config": {"order": "start-first", "failure_action": "rollback"}},
        "healthcheck": {"test": "test -e /tmp/ready", "interval": "2s", "retries": 1000},
    }
    labels = scaling(1, 2, slots=1) | {"funker.scale.headroom": "0"}
    with web_app(swarm, "forum", labels, **options) as web:
        web.wait_until_proxied()
        (working_task,) = until(lambda: web.tasks)
        (working_template,) = templates(web)

        redeploy(web, labels, environment={"VERSION": "broken"}, **options)
        with web.load(1, 1, 1):
            until(lambda: len(swarm.containers(web.name)) == 2, "the broken task")
            assert_stays_true(lambda: web.replicas == 1, "the update holds back scaling", seconds=5)
            tasks = (
                container.labels["com.docker.swarm.task.id"]
                for container in swarm.containers(web.name)
            )
            swarm.finish(next(task for task in tasks if task != working_task))

            web.wait_for_tasks(2)
            assert templates(web) == [working_template]


# Deploys and changed labels


@concurrent
def test_an_unchanged_deploy_leaves_a_sleeping_service_asleep(swarm):
    with web_app(swarm, "docs", SLEEPS) as web:
        web.wait_until_asleep()
        # From now on, the idle time can't be what stops a new task.
        labels = SLEEPS | {"funker.scale.idle": "1h"}
        web.update("--label-add=funker.scale.idle=1h")
        for _ in range(2):
            redeploy(web, labels)
            web.wait_until_asleep()
            assert_stays_true(lambda: web.replicas == 0, "it is asleep", seconds=2)
        assert web.request().status == 200


@concurrent
def test_an_unchanged_deploy_leaves_a_busy_service_at_its_count(swarm):
    labels = scaling(1, 3, slots=1)
    with web_app(swarm, "api", labels) as web:
        web.wait_until_proxied()
        with web.load(1, 1, 1):
            web.wait_for_tasks(3)
            redeploy(web, labels)
            web.wait_for_tasks(3)
        # Without the load, only the restored count explains three replicas.
        redeploy(web, labels)
        web.wait_for_tasks(3)


#: The owner's commands, with the version and the count that each gives a service without Funker.
OWNER_S_COMMANDS = {
    "stack deploy": (lambda web, labels: deploy_version(web, labels, "3", 1), "3", 1),
    "service update": (lambda web, _: web.update("--env-add=VERSION=3"), "3", 2),
    "crashing update": (lambda web, _: web.update("--args=false"), "2", 2),
    "rollback": (lambda web, _: web.swarm.docker("service", "rollback", "-d", web.name), "1", 1),
    "funker rollback": (lambda web, _: web.swarm.funker.ok("rollback", web.name), "1", 1),
    "scale": (lambda web, _: web.swarm.docker("service", "scale", "-d", f"{web.name}=0"), "2", 0),
    "removing the label": (lambda web, _: web.update("--label-rm=funker.enable"), "2", 2),
}
LOADED_REPLICAS = 3


def deploy_version(web, labels, version, replicas):
    update_config = {"failure_action": "rollback", "parallelism": 0}
    deploy = {"replicas": replicas, "update_config": update_config}
    redeploy(web, labels, deploy=deploy, environment={"VERSION": version})


def version_of(web):
    container = web.spec["TaskTemplate"]["ContainerSpec"]
    variables = dict(each.split("=", 1) for each in container["Env"])
    return variables["VERSION"] if container["Args"][0] == "python3" else "crashing"


@contextlib.contextmanager
def owned_app(swarm, state):
    """Yield a service whose owner has replaced one replica of version 1 with two of version 2."""
    labels = SLEEPS
    if state != "asleep":
        labels = ADOPTED | {"funker.scale.max": str(LOADED_REPLICAS), "funker.slots": "1"}
    with (
        web_app(swarm, "owned", labels, environment={"VERSION": "1"}) as web,
        contextlib.ExitStack() as load,
    ):
        web.wait_until_proxied()
        deploy_version(web, labels, "2", 2)
        until(lambda: web.wait_until_served()["version"] == "2", "version 2")
        if state == "loaded":
            load.enter_context(web.load(1, 1, 1, may_fail=True))
        web.wait_for_tasks({"asleep": 0, "idle": 2, "loaded": LOADED_REPLICAS}[state])
        yield web, labels, load


def check_outcome(web, load, command, state):
    _, version, replicas = OWNER_S_COMMANDS[command]
    until(lambda: version_of(web) == version, f"version {version} of {web.name}")
    if command != "removing the label":
        loaded = LOADED_REPLICAS if replicas else 0
        web.wait_for_tasks({"asleep": 0, "idle": replicas, "loaded": loaded}[state])
        load.close()
        web.update("--label-rm=funker.enable")
    web.wait_for_tasks(replicas)
    assert_stays_true(lambda: web.replicas == replicas, "it has its owner's count", seconds=3)
    assert version_of(web) == version
    assert not replicas or web.wait_until_served()["version"] == version


@pytest.mark.parametrize(
    ("command", "state"),
    [
        ("stack deploy", "loaded"),
        ("service update", "loaded"),
        ("crashing update", "asleep"),
        ("rollback", "loaded"),
        ("funker rollback", "asleep"),
        ("scale", "idle"),
        ("removing the label", "loaded"),
    ],
)
@concurrent
def test_an_owner_s_command_works_as_without_funker(swarm, command, state):
    with owned_app(swarm, state) as (web, labels, load):
        OWNER_S_COMMANDS[command][0](web, labels)
        check_outcome(web, load, command, state)


@concurrent
def test_funker_scale_0_stops_a_service_that_a_request_would_wake(swarm):
    with web_app(swarm, "held", SLEEPS) as web:
        web.wait_until_proxied()
        swarm.funker.ok("scale", f"{web.name}=0")
        assert not web.tasks
        with web.staying_asleep():
            web.wait_for_ls_message("Stopped")
            assert web.request(timeout=5).status != 200
        swarm.funker.ok("scale", f"{web.name}=auto")
        web.wait_until_served()


@pytest.mark.parametrize("label", ["funker.enable", "funker.scale.min"])
@concurrent
def test_removing_a_label_wakes_a_service_and_keeps_it_awake(swarm, label):
    with web_app(swarm, "blog", SLEEPS) as web:
        web.wait_until_asleep()
        web.update(f"--label-rm={label}")
        until(lambda: web.replicas == 1, "the wake-up")
        with staying_awake(web), web.load(0.2, 1) as load:
            wait_for_final_route(web, load)


@concurrent
def test_a_service_stays_awake_if_traefik_lacks_the_provider(swarm):
    with web_app(swarm, "old", SLEEPS | {"proxy": "plain"}, networks=[PLAIN_NETWORK]) as web:
        web.proxy = swarm.addresses[0], PLAIN_TRAEFIK_PORT
        web.wait_until_served()
        with staying_awake(web), web.load(1):
            web.wait_for_ls_message("Traefik hasn't loaded its routes from the gateway")


@concurrent
def test_a_service_with_a_wrong_health_path_stays_awake_and_keeps_serving(swarm):
    with web_app(swarm, "typo", SLEEPS | {"funker.health-path": "/unavailable"}) as web:
        web.wait_until_served()
        with staying_awake(web), web.load(1):
            web.wait_for_ls_message("/unavailable returns status 503")


@concurrent
def test_a_published_port_keeps_a_service_awake(swarm):
    with web_app(swarm, "direct", SLEEPS, ports=published(8000, 8000), deploy=on_node(2)) as web:
        web.wait_until_served()
        with staying_awake(web):
            web.wait_for_ls_message("connections to its published port 8000 bypass Funker")
        assert request((swarm.addresses[1], 8000), "example.com").status == 200


# Admission


@concurrent
def test_a_service_admits_only_listed_clients_of_traefik(swarm):
    label, forged = "funker.http.allow-ips", {"x-forwarded-for": "192.0.2.7"}
    with socket.create_connection(swarm.traefik) as connection:
        own_address = connection.getsockname()[0]
    with web_app(swarm, "intranet", SLEEPS | {label: own_address}) as web:
        web.wait_until_proxied()
        assert web.request(headers=forged).status == 200
        redeploy(web, SLEEPS | {label: "192.0.2.7"})
        until(lambda: web.request().status == 403, "the refusal")
        with web.staying_asleep():
            assert web.request(headers=forged).status == 403


# Requests that don't wake, awake hours, and holds

NO_WAKE = {
    "funker.http.no-wake-paths": "/robots.txt,/anonymous",
    "funker.http.no-wake-agents": "Googlebot",
}
CRAWLER = {"user-agent": "Mozilla/5.0 (compatible; Googlebot/2.1)"}


def holds(web):
    return web.swarm.api.configs(filters={"label": f"funker.hold-of={web.name}"})


@concurrent
def test_listed_requests_neither_keep_a_service_awake_nor_wake_it(swarm):
    with web_app(swarm, "blog", SLEEPS | NO_WAKE) as web:
        web.wait_until_proxied()
        with web.load(0.2) as load:
            load.wait_for(bool, "a response")
            assert web.request(headers=CRAWLER).status == 200
        until(lambda: web.request(headers=CRAWLER).status == 503, "a refusal")
        with web.staying_asleep():
            assert web.request("/robots.txt").status == 503
            assert web.request(headers=CRAWLER).status == 503
            assert web.request("/robots.txt", headers={"user-agent": "Uptime-Kuma/1"}).status == 200
        assert web.request().status == 200


@concurrent
def test_a_listed_request_needs_the_login_whether_or_not_the_service_sleeps(swarm):
    stack = unique("notes")
    name = f"{stack}_web"
    labels = route(name) | login_labels(name, "basicauth") | SLEEPS | NO_WAKE
    with swarm.stack(stack, web=app(labels)) as (anonymous,):
        web = replace(anonymous, headers=LOGIN)
        web.wait_until_proxied()
        with web.load(0.2) as load:
            load.wait_for(bool, "a response")
            assert anonymous_status(web) == anonymous.request(headers=CRAWLER).status == 401
        with web.staying_asleep():
            assert anonymous_status(web) == anonymous.request(headers=CRAWLER).status == 401
            assert web.request(headers=CRAWLER).status == 503


@concurrent
def test_a_service_wakes_when_its_hours_begin_and_sleeps_after_they_end(swarm):
    with web_app(swarm, "office", SLEEPS) as web:
        web.wait_until_asleep()
        start = (datetime.now(UTC) + timedelta(seconds=80)).replace(second=0, microsecond=0)
        end = start + timedelta(minutes=1)
        web.update(f"--label-add=funker.awake-hours={start:%a %H:%M}-{end:%H:%M}")
        web.wait_for_tasks(1, within=80 + WAIT_TIMEOUT_S)
        assert datetime.now(UTC) >= start
        web.wait_for_ls_message("In its awake hours")
        web.wait_for_tasks(0, within=60 + WAIT_TIMEOUT_S)
        assert datetime.now(UTC) >= end


@concurrent
def test_invalid_hours_keep_a_service_awake_and_are_reported(swarm):
    with web_app(swarm, "typo", SLEEPS | {"funker.awake-hours": "9-17"}) as web:
        web.wait_for_ls_message("label funker.awake-hours")
        check_stays_awake(web)


@concurrent
def test_wake_holds_a_database_for_a_dump_and_changes_only_its_count(swarm):
    swarm.servers_image.result()
    stack = unique("dump")
    labels = route(f"{stack}_web", 80)
    with running_wiki(swarm, stack, "/srv/entrypoint.sh", labels) as (web, db):
        web.wait_until_served()
        labels |= SLEEPS | {"funker.needs": "db"}
        swarm.deploy(stack, wiki_stack("/srv/entrypoint.sh", labels, ADOPTED))
        db.wait_until_asleep()
        original = {**db.spec, "Mode": None}
        swarm.funker.ok("scale", f"{db.name}=1")
        db.wait_until_asleep()  # unlike a hold, its owner's count doesn't keep it awake

        with web.staying_asleep():
            swarm.funker.ok("wake", db.name, "--for", "1h")
            (task,) = db.tasks
            assert swarm.container(task).exec_run("pg_isready -h 127.0.0.1").exit_code == 0
            check_stays_awake(db)
            db.wait_for_ls_message("Kept awake by `funker wake`")
            swarm.funker.ok("wake", db.name, "--for", "0")
            db.wait_until_asleep()
        assert ({**db.spec, "Mode": None}, holds(db)) == (original, [])

        swarm.funker.ok("wake", web.name, "--for", f"{AWAKE_S}s")
        assert len(web.tasks) == len(db.tasks) == 1
        db.wait_until_asleep()
        until(lambda: not holds(web), "the removal of the hold")


@concurrent
def test_wake_fails_with_the_reason_if_no_node_fits(swarm):
    with web_app(swarm, "stranded", SLEEPS) as web:
        web.wait_until_asleep()
        web.update("--constraint-add=node.hostname==missing")
        failed = swarm.funker("wake", web.name, "--timeout", "40s")
        assert (failed.code, "node" in failed.stderr.partition("isn't ready")[2]) == (1, True)
        assert holds(web) == []


# Kinds of clients


@concurrent
def test_an_uptime_monitor_gets_a_response_without_waking_a_service(swarm):
    with web_app(swarm, "status", SLEEPS) as web, web.staying_asleep():
        assert web.request(headers={"user-agent": "Uptime-Kuma/1.23.16"}).status == 200


@concurrent
def test_a_browser_gets_the_loading_page_which_reloads_when_the_service_is_ready(swarm):
    browser = {"accept": "text/html", "upgrade-insecure-requests": "1"}
    with web_app(swarm, "slow", SLEEPS, environment={"START_DELAY_S": "3"}) as web:
        web.wait_until_asleep()
        page = web.request(headers=browser)
        assert page.status == 503
        assert b"<html" in page.body
        assert b"location.reload" in page.body
        assert web.request(headers=browser).app["task"] in web.tasks


@concurrent
def test_a_killed_task_is_replaced_and_no_request_hangs(swarm):
    with web_app(swarm, "crash", scaling(1, 1)) as web:
        web.wait_until_proxied()
        with web.hold() as held, web.load(0.2, 1, may_fail=True) as load:
            load.wait_for(bool, "a response")
            swarm.container(held.task).kill()
            with pytest.raises(IncompleteRead):
                held.response.read()
            load.wait_for(lambda report: report["task"] != held.task, "the next task")
        # Only the requests that were in flight fail. Later ones wait for the next task.
        assert [response.status for response in load.failures] in ([], [502], [502, 502])


# Prometheus

#: Takes jobs from the queue while the key `open` exists.
WORKER = """
while sleep 1; do
    [ "$$(redis-cli -h redis exists open)" = 1 ] && redis-cli -h redis lpop jobs 10
done
"""


@concurrent
def test_prometheus_scales_a_worker_from_zero_to_four_and_back_but_not_while_it_is_down(swarm):
    swarm.servers_image.result()
    labels = SLEEPS | {"funker.scale.query": QUEUE_QUERY, "funker.scale.target": "10"}
    services = {
        "worker": server("sh", "-c", WORKER, labels=labels, init=True),
        "redis": server("redis-server", "--protected-mode", "no"),
        "exporter": server("prometheus-redis-exporter", "--redis.addr=redis:6379", EXPORTER_OPTION),
        "prometheus": server(
            "prometheus", "--config.file=/srv/prometheus.yml", networks=["default", "funker"]
        ),
    }
    with swarm.stack("queue", **services) as (worker, redis, _, prometheus):

        def redis_cli(*words):
            (container,) = swarm.containers(redis.name)
            return container.exec_run(["redis-cli", *words]).output.strip()

        worker.wait_until_asleep()
        assert redis_cli("rpush", "jobs", *map(str, range(40))) == b"40"
        worker.wait_for_tasks(4)

        with swarm.without(prometheus.name):
            redis_cli("set", "open", "1")
            until(lambda: redis_cli("llen", "jobs") == b"0", "an empty queue")
            worker.wait_for_ls_message("the reconciler can't reach Prometheus")
            seconds = STABILIZATION_WINDOW_S + 10
            assert_stays_true(lambda: worker.replicas == 4, "it has four replicas", seconds=seconds)
        worker.wait_until_asleep()


@concurrent
def test_the_cpu_query_adds_up_the_cores_that_one_service_uses(swarm):
    swarm.servers_image.result()
    command = ["promtool", "test", "rules", "/srv/cpu-query.yml"]
    output = swarm.nodes[1].containers.run(SERVERS_IMAGE, command, network="none", remove=True)
    assert b"SUCCESS" in output


# Failures of nodes, and the end of the controller


def test_draining_a_node_loses_no_request(swarm):
    with web_app(swarm, "store", scaling(2, 2), deploy={"replicas": 2}) as web:
        wait_for_both_nodes(web)
        with web.load(0.2, 1, 5) as load:
            old_tasks = web.tasks.keys()
            swarm.docker("node", "update", "--availability=drain", "node2")
            try:
                load.wait_for(lambda report: report["task"] not in old_tasks, "the moved task")
                web.wait_for_tasks(2)
            finally:
                swarm.docker("node", "update", "--availability=active", "node2")


def wait_for_both_nodes(web):
    web.wait_for_tasks(2)
    web.wait_until_proxied()
    assert len({task["NodeID"] for task in web.tasks.values()}) == 2


def test_the_requests_on_a_lost_node_end_and_later_ones_succeed(swarm, cluster):
    with web_app(swarm, "mail", scaling(2, 2, slots=2), deploy={"replicas": 2}) as web:
        wait_for_both_nodes(web)
        node_id = swarm.nodes[1].info()["Swarm"]["NodeID"]
        (lost_task,) = (id for id, task in web.tasks.items() if task["NodeID"] == node_id)
        with contextlib.ExitStack() as open_requests:
            requests = (open_requests.enter_context(web.hold()) for _ in range(4))
            held = next(candidate for candidate in requests if candidate.task == lost_task)
            with web.load(0.2, may_fail=True) as load:
                cluster.lab("link", "2", "down")
                cluster.lab("kill", "2")
                try:
                    with pytest.raises(IncompleteRead):
                        held.response.read()
                    load.wait_for(bool, "a response from the other node")
                    with web.load(0.2) as later:
                        until(lambda: len(later.responses) > 10, "more responses")
                finally:
                    cluster.lab("link", "2", "up")
                    cluster.lab("restart", "2")
            assert {response.status for response in load.failures} <= {502}


def test_funker_down_wakes_all_services_and_leaves_them_their_routes_and_logins(swarm):
    """This test is the last one, because it removes the controller."""
    with apps_with_login(swarm, ["basicauth", "forwardauth"] * 2) as services:
        awake, asleep = services[:2], services[2:]
        for web in awake:
            web.wait_until_proxied()

        def have_logins():
            return {anonymous_status(web) for web in services} == {401}

        with awake[0].load(0.2), awake[1].load(0.2), ThreadPoolExecutor(1) as threads:
            for web in asleep:
                web.wait_until_asleep()
            down = threads.submit(swarm.funker.ok, "down", "-y")
            while not down.done():
                assert_stays_true(have_logins, "the logins", seconds=1)
            down.result()
            for web in services:
                assert web.request().app["task"] in web.tasks
            assert_stays_true(have_logins, "the logins", seconds=2)
