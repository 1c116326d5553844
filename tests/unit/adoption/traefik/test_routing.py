"""What a service's Traefik labels mean, and whether its routers can be copied."""

from __future__ import annotations

import json
import random

import pytest

from funker.adoption.traefik.routing import Routing, TraefikLabels

GATEWAY = "http://funker_gateway:8082"
LBSWARM = "traefik.swarm.lbswarm=true"
SERVER = "services.wiki.loadbalancer.server"
AUTH = "middlewares.auth.basicauth.users=ann:x, bob:y"
AUTH_COPY = {"basicAuth": {"users": ["ann:x", "bob:y"]}}
USES_AUTH = "routers.wiki.middlewares=auth"


def labels(*lines):
    """Return labels. Lines are below `traefik.http` unless they have a root."""
    rooted = (
        line if line.lower().startswith(("traefik.", "funker.")) else f"traefik.http.{line}"
        for line in lines
    )
    return dict(line.split("=", 1) for line in rooted)


def plain(name, *lines):
    rule = f"routers.{name}.rule=Host(`{name}.test`)"
    return labels(rule, f"services.{name}.loadbalancer.server.port=80", *lines)


def adopted(name, *lines):
    return plain(name, "funker.enable=true", *lines)


def by_url(name, *lines):
    rule = f"routers.{name}.rule=Host(`{name}.test`)"
    url = f"services.{name}.loadbalancer.server.url={GATEWAY}"
    return labels("funker.enable=true", rule, url, *lines)


def routing(wiki, **others):
    return TraefikLabels({"wiki": wiki, **others}).routing("wiki")


def assert_findings(findings, expected):
    assert len(findings) == bool(expected), findings
    assert all(expected in str(finding) for finding in findings), findings


@pytest.mark.parametrize(
    "wiki",
    [{}, labels("traefik.docker.network=web"), adopted("wiki", "traefik.enable=False")],
)
def test_a_service_without_traefik_routes_has_the_default_routing(wiki):
    assert routing(wiki) == Routing()


def test_the_labels_give_the_port_hosts_network_health_path_and_stickiness():
    result = routing(
        adopted(
            "wiki",
            "routers.www.rule=Host(`www.test`) || Host(`wiki.test`)",
            "traefik.docker.network=web",
            "services.wiki.loadBalancer.healthCheck.path=/up",
            "services.wiki.loadbalancer.sticky.cookie=true",
        )
    )
    assert (result.port, result.hosts, result.network) == (80, ("wiki.test", "www.test"), "web")
    assert (result.health_check.path, result.is_sticky, result.leads_to_gateway) == (
        "/up",
        True,
        False,
    )
    assert result.is_routed
    assert not result.obstacles + result.sleep_obstacles


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([], {}),
        (["routers.wiki.priority=7"], {"priority": 8}),
        (["routers.wiki.priority=0"], {}),
        (["routers.wiki.priority=-1"], {"priority": 1}),
        (["routers.wiki.rule=Path(`/ü`)"], {"rule": "Path(`/ü`)", "priority": 12}),
        (["routers.wiki.EntryPoints=web, secure"], {"entryPoints": ["web", "secure"]}),
        (["routers.wiki.service=wiki@swarm"], {}),
        (["routers.wiki.tls=true"], {"tls": {}}),
        (["routers.wiki.tls=false", "routers.wiki.tls.certresolver=le"], {}),
        (
            ["routers.wiki.tls.domains[0].main=a", "routers.wiki.tls.domains[1].sans=b,c"],
            {"tls": {"domains": [{"main": "a"}, {"sans": ["b", "c"]}]}},
        ),
        (["routers.wiki.observability.metrics=0"], {"observability": {"metrics": False}}),
        (["routers.wiki.middlewares=a@file"], {"middlewares": ["a@file"]}),
        (
            ["routers.wiki.middlewares=a@file", "services.wiki.middlewares=b@file"],
            {"middlewares": ["a@file", "b@file"]},
        ),
    ],
)
def test_a_router_is_copied_with_the_next_priority(lines, expected):
    default = {"rule": "Host(`wiki.test`)", "priority": 18, "middlewares": []}
    assert routing(adopted("wiki", *lines)).routes["routers"] == {"wiki": default | expected}


def test_names_that_differ_in_case_are_one_router_as_in_traefik():
    routers = routing(adopted("wiki", "routers.Wiki.middlewares=auth", AUTH)).routes["routers"]
    assert {name: router["middlewares"] for name, router in routers.items()} == {"Wiki": ["auth"]}


def test_middlewares_of_other_services_are_copied_through_chains():
    chain = "middlewares.all.chain.middlewares=auth@docker,limit@file"
    routes = routing(
        adopted("wiki", "routers.wiki.middlewares=all@swarm", "middlewares.unused.compress=true"),
        proxy=plain("proxy", chain, AUTH),
        blog=adopted("blog", "middlewares.auth.basicAuth.users=ann:x,bob:y"),
    ).routes
    assert routes["routers"]["wiki"]["middlewares"] == ["all"]
    assert routes["middlewares"] == {
        "all": {"chain": {"middlewares": ["auth", "limit@file"]}},
        "auth": AUTH_COPY,
    }


@pytest.mark.parametrize("target", ["noop@internal", "blog@swarm", "blog"])
def test_a_router_to_another_traefik_service_keeps_its_target(target):
    lines = ("routers.old.rule=Host(`old.test`)", f"routers.old.service={target}")
    routes = routing(adopted("wiki", *lines), blog=plain("blog")).routes
    assert routes["routers"]["old"]["service"] == target
    assert [*routes["services"]] == ([] if "@" in target else ["blog"])


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (["traefik.enable=no"], "neither true nor false"),
        (["traefik.tcp.routers.ssh.rule=HostSNI(`*`)"], "TCP"),
        (["traefik.udp.routers.dns.entrypoints=dns"], "UDP"),
        (["routers.other.entrypoints=web"], "other has no rule"),
        (["routers.wiki.service=api@internal"], "none of its routers"),
        (["services.b.loadbalancer.server.port=80"], "doesn't say which"),
        (["routers.wiki.service=wiki", "services.b.loadbalancer.server.port=81"], "(80, 81)"),
        (["routers.wiki.service=wiki", "services.b.weighted.services[0].name=a"], "weighted"),
        ([f"{SERVER}.port=http"], "no valid port"),
        ([f"{SERVER}.port=", f"{SERVER}.url=http://wiki:80"], "Replace"),
        ([f"{SERVER}.port=", f"{SERVER}.url=http://funker_gateway:8080"], GATEWAY),
        ([f"{SERVER}.scheme=https"], "uses https"),
        ([f"{SERVER}.scheme=h2c"], "uses h2c"),
        (["services.wiki.loadbalancer.serverstransport=t@file"], "serversTransport"),
        (["services.wiki.loadbalancer.passhostheader=false"], "Host header"),
        (["routers.wiki.priority=high"], "whole number"),
        (["routers.wiki.priority=9223372036854775807"], "highest possible"),
        (["routers.wiki.middleware=auth", AUTH], "routers.wiki.middleware is not"),
        (["router.wiki.middlewares=auth", AUTH], "traefik.http.router is not"),
        (["routers.wiki.middlewares[0]=auth", AUTH], "comma-separated"),
        (["routers.wiki.tls.domains.main=a"], "no index"),
        (["routers.wiki.middlewares=Auth", AUTH], '"Auth", which no labels define'),
        (["routers.wiki.middlewares=auth,", AUTH], '"", which no labels define'),
        (["routers.wiki.middlewares=wiki.auth@http"], "HTTP provider"),
        ([USES_AUTH, AUTH, "middlewares.auth.compress=true"], "several types"),
        ([USES_AUTH, "middlewares.auth.basicauth.users="], "no users"),
        ([USES_AUTH, "middlewares.auth.chain.middlewares=auth"], "contains itself"),
        ([USES_AUTH, "middlewares.auth.errors.service=pages"], '"pages", which no labels'),
        (["middlewares.m.plugin.p.a[0]=1", "middlewares.m.plugin.p.a[1].b=2"], "different kinds"),
    ],
)
def test_labels_that_cannot_be_copied_completely_are_an_obstacle(lines, expected):
    result = routing(adopted("wiki", *lines))
    assert result.routes is None
    assert_findings(result.obstacles, expected)


@pytest.mark.parametrize(
    ("wiki", "expected"),
    [
        (labels("traefik.enable=true"), "default rule"),
        (labels("traefik.frontend.rule=Host:a.example.com", "traefik.port=80"), "Traefik 1"),
        (labels("routers.wiki.rule=Host(`a`)"), "no port"),
    ],
)
def test_a_service_needs_a_rule_and_a_port(wiki, expected):
    assert_findings(routing(wiki).obstacles, expected)


@pytest.mark.parametrize(
    ("blog", "expected"),
    [
        ([AUTH], ""),
        ([AUTH, "traefik.enable=false"], "no labels define"),
        (["middlewares.auth.basicauth.user=secret"], "in blog, the label"),
        ([AUTH, "routers.blog.service=wiki@docker"], "router blog of blog leads to"),
        ([AUTH, f"{SERVER}.port=80"], "shares the Traefik service wiki"),
        ([AUTH, "routers.wiki.rule=Host(`b`)"], "also defines a router"),
    ],
)
def test_the_labels_of_another_service_can_be_an_obstacle(blog, expected):
    obstacles = routing(adopted("wiki", USES_AUTH), blog=plain("blog", *blog)).obstacles
    assert_findings(obstacles, expected)
    assert "secret" not in str(obstacles)


def test_conflicting_definitions_of_a_middleware_are_an_obstacle():
    result = routing(adopted("wiki", USES_AUTH, AUTH), blog=plain("blog", AUTH + "z"))
    assert_findings(result.obstacles, "blog and wiki define the middleware auth differently")


@pytest.mark.parametrize(
    ("line", "version", "expected"),
    [
        ("routers.wiki.observability.metrics=true", None, ""),
        ("routers.wiki.observability.metrics=true", (3,), ""),
        ("routers.wiki.observability.metrics=true", (3, 3, 0), ""),
        ("routers.wiki.observability.metrics=true", (3, 2), "needs Traefik 3.3"),
        ("middlewares.m.forwardauth.maxresponsebodysize=1", (2, 11, 38), ""),
        ("middlewares.m.forwardauth.maxresponsebodysize=1", (3, 6, 8), "needs Traefik 3.6.9"),
        ("middlewares.m.plugin.p.a.b[0].c[0]=1", (3, 7, 1), ""),
        ("middlewares.m.plugin.p.a.b[0].c[0]=1", (3, 0, 0), "nested lists"),
        ("middlewares.m.plugin.p.b[0].c[0]=1", (3, 0, 0), ""),
        ("middlewares.m.contenttype=true", (3, 0), ""),
        ("middlewares.m.contenttype=true", (2, 11), "incomplete"),
    ],
)
def test_an_option_that_the_running_traefik_lacks_is_an_obstacle(line, version, expected):
    all_labels = TraefikLabels({"wiki": adopted("wiki", line)}, traefik_version=version)
    assert_findings(all_labels.routing("wiki").obstacles, expected)


def api(make, priority, *lines):
    rule = "routers.api.rule=Host(`wiki.test`) && PathPrefix(`/api`)"
    return make("api", rule, f"routers.api.priority={priority}", *lines)


@pytest.mark.parametrize(
    ("competitor", "is_copied"),
    [
        (api(plain, 0), True),
        (api(plain, 16), True),
        (api(plain, 17), False),
        (api(plain, 18), False),
        (api(plain, 19), True),
        (api(adopted, 17), True),
        (api(adopted, 18), True),
        (api(adopted, 18, "routers.api.middlewares=undefined"), False),
        (api(by_url, 18), False),
        (api(plain, 18, "traefik.enable=false"), True),
        (api(plain, 18, "routers.api.entrypoints=intranet"), True),
        (api(plain, 18, "routers.api.rule=Host(`api.test`)"), True),
        (api(plain, 18, "routers.api.rule=HostRegexp(`.+`)"), False),
    ],
)
def test_a_copy_never_reaches_the_priority_of_a_competing_router(competitor, is_copied):
    result = routing(adopted("wiki", "routers.wiki.entrypoints=web"), api=competitor)
    assert (result.routes is not None) == is_copied
    assert_findings(result.obstacles, "" if is_copied else "routers.api.priority=19 on api")


def test_a_service_that_loses_its_copy_is_not_overtaken_in_turn():
    top = plain("top", "routers.top.rule=Host(`wiki.test`)", "routers.top.priority=19")
    assert_findings(routing(adopted("wiki"), api=api(adopted, 18), top=top).obstacles, "of api")


def test_a_service_that_is_not_adopted_is_judged_as_if_it_were():
    assert routing(plain("wiki", USES_AUTH, AUTH)) == routing(adopted("wiki", USES_AUTH, AUTH))


@pytest.mark.parametrize("host", ["funker_gateway", "tasks.funker_gateway", "funker-gateway"])
def test_labels_that_lead_to_the_gateway_need_no_copy(host):
    wiki = by_url("wiki", LBSWARM, f"{SERVER}.url=http://{host}:8082")
    assert routing(wiki) == Routing(is_routed=True, hosts=("wiki.test",), leads_to_gateway=True)


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (["routers.old.rule=PathPrefix(`/`)", "routers.old.service=noop@internal"], ""),
        (["middlewares.m.fromthefuture.option=1"], ""),
        (["routers.wiki.rule=Host(`a`) || Path(`/b`)"], "hosts that its rule doesn't name"),
        (["routers.wiki.rule=Host(`blog.test`) && Path(`/b`)"], "blog also leads blog.test"),
        (["services.wiki.loadbalancer.healthcheck.path=/"], "health checks"),
        ([f"{SERVER}.port=80"], "both a URL and a port"),
        (["traefik.docker.network=web"], "both traefik.docker and traefik.swarm"),
        ([USES_AUTH, "middlewares.auth.headers.customrequestheaders.Host=a"], "Host header"),
    ],
)
def test_the_gateway_must_recognize_such_a_service_by_its_host(lines, expected):
    result = routing(by_url("wiki", LBSWARM, *lines), blog=by_url("blog"))
    assert result.leads_to_gateway
    assert_findings(result.obstacles, expected)


BLOG_USES_AUTH = "routers.blog.middlewares=auth@swarm"
DROPS_AUTH = "blog uses its middleware auth"


@pytest.mark.parametrize(
    ("wiki", "others", "expected"),
    [
        (by_url("wiki"), {}, "traefik.swarm.lbswarm=true"),
        (by_url("wiki", "traefik.docker.network=web"), {}, "traefik.docker.lbswarm=true"),
        (adopted("wiki", "traefik.tls.stores.default.defaultcertificate.certfile=a"), {}, "stores"),
        (adopted("wiki", AUTH), {"blog": plain("blog", BLOG_USES_AUTH)}, DROPS_AUTH),
        (adopted("wiki", AUTH), {"blog": by_url("blog", BLOG_USES_AUTH)}, DROPS_AUTH),
        (adopted("wiki", AUTH), {"blog": adopted("blog", BLOG_USES_AUTH)}, ""),
        (adopted("wiki", AUTH), {"blog": plain("blog", BLOG_USES_AUTH, AUTH)}, ""),
        (adopted("wiki", AUTH, LBSWARM), {"blog": plain("blog", BLOG_USES_AUTH)}, ""),
        (adopted("wiki", AUTH), {"blog": plain("blog", BLOG_USES_AUTH), "c": plain("c", AUTH)}, ""),
        (
            adopted("wiki", AUTH),
            {"blog": plain("blog", BLOG_USES_AUTH), "c": adopted("c", AUTH)},
            DROPS_AUTH,
        ),
        (
            adopted("wiki", AUTH),
            {
                "blog": plain(
                    "blog", "routers.blog.middlewares=c", "middlewares.c.chain.middlewares=auth"
                )
            },
            DROPS_AUTH,
        ),
        (
            adopted("wiki", "middlewares.auth.errors.service=wiki"),
            {"blog": adopted("blog", BLOG_USES_AUTH)},
            "error pages",
        ),
    ],
)
def test_a_service_stays_awake_if_traefik_needs_its_labels(wiki, others, expected):
    result = routing(wiki, **others)
    assert not result.obstacles
    assert_findings(result.sleep_obstacles, expected)


def test_no_labels_raise_an_exception():
    rng = random.Random(0)
    segments = ["", "a", "a@b", "[0]", "a[0]", "]", "tls", "plugin", "chain", "errors", "service"]
    segments += ["middlewares", "rule", "priority", "loadbalancer", "server", "port", "a." * 2000]
    values = ["", "a", "true", "-1", "9" * 5000, "a,b", "a@swarm", "@", "(", "\ud800", GATEWAY]
    stems = ["traefik", "routers", "routers.a", "middlewares.a", "middlewares.a.plugin", "services"]

    def line():
        name = [rng.choice(stems), *rng.choices(segments, k=rng.randrange(4))]
        return f"{'.'.join(name)}={rng.choice(values)}"

    for _ in range(1000):
        services = {name: adopted(name, line(), line()) for name in "ab"}
        all_labels = TraefikLabels(services)
        for name in services:
            result = all_labels.routing(name)
            assert result.obstacles or json.dumps(result.routes, ensure_ascii=False).encode()


@pytest.mark.parametrize(
    ("own", "rival", "is_copied"),
    [
        (["rule=PathPrefix(`/`)"], ["rule=Host(`api.test`)"], False),
        (["rule=Host(`a`)"], ["rule=Host(`a`)", "entrypoints=web"], False),
        (["rule=Host(`a`)", "entrypoints=web,tls"], ["rule=Host(`a`)", "entrypoints=web"], False),
        (["rule=Host(`a`) && Path(`/a`)"], ["rule=Host(`a`) && Path(`/b`)"], True),
    ],
)
def test_routers_of_one_priority_compete_if_a_request_can_match_both(own, rival, is_copied):
    wiki = adopted("wiki", *(f"routers.wiki.{line}" for line in (*own, "priority=5")))
    other = plain("api", *(f"routers.api.{line}" for line in (*rival, "priority=5")))
    assert (routing(wiki, api=other).routes is not None) == is_copied


@pytest.mark.parametrize(("other", "is_shared"), [(by_url("blog"), False), (plain("blog"), True)])
def test_only_services_that_both_lead_to_the_gateway_may_share_a_traefik_service(other, is_shared):
    other = {name.replace("services.blog", "services.wiki"): value for name, value in other.items()}
    shared = "it shares the Traefik service wiki with blog"
    assert_findings(routing(by_url("wiki"), blog=other).obstacles, shared if is_shared else "")
    assert_findings(routing(adopted("wiki"), blog=other).obstacles, shared)


@pytest.mark.parametrize(
    ("wiki", "obstacle"),
    [
        (
            labels("traefik.enable=true", "traefik.tcp.routers.ssh.rule=HostSNI(`*`)"),
            "labels for TCP",
        ),
        (adopted("wiki", "services.wiki.weighted.services[0].name=blue"), "is a weighted service"),
    ],
)
def test_a_service_that_is_no_plain_http_load_balancer_is_not_copied(wiki, obstacle):
    result = routing(wiki)
    assert (result.routes, obstacle in str(result.obstacles[0])) == (None, True)


ERROR_PAGES = (
    "routers.wiki.middlewares=oops",
    "middlewares.oops.errors.status=500",
    "middlewares.oops.errors.service=pages",
)
PAGES = "services.pages.loadbalancer"


def test_the_load_balancer_of_error_pages_is_rebuilt():
    routes = routing(
        adopted("wiki", *ERROR_PAGES), shop_pages=plain("pages", f"{PAGES}.passhostheader=false")
    ).routes
    assert routes["middlewares"]["oops"]["errors"]["service"] == "pages"
    assert routes["services"] == {
        "pages": {"name": "shop_pages", "port": 80, "passHostHeader": False}
    }


@pytest.mark.parametrize(
    "others",
    [
        {"pages": plain("pages", f"{PAGES}.sticky.cookie=true")},
        {"pages": plain("pages", f"{PAGES}.serverstransport=tls@file")},
        {"pages": plain("pages", f"{PAGES}.server.scheme=https")},
        {"pages": plain("pages", "services.pages.middlewares=zip@file")},
        {"pages": labels(f"{PAGES}.server.url=http://pages")},
        {"pages": plain("pages"), "twin": labels(f"{PAGES}.server.port=80")},
    ],
    ids=["sticky", "transport", "https", "middlewares", "no port", "two services"],
)
def test_only_a_plain_load_balancer_of_one_service_is_rebuilt(others):
    result = routing(adopted("wiki", *ERROR_PAGES), **others)
    assert_findings(result.obstacles, "Funker can't copy the Traefik service pages")


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (ERROR_PAGES, "as in pages@file"),
        (ERROR_PAGES[:2], ""),
        ([USES_AUTH], "as in auth@file"),
        ([USES_AUTH, "middlewares.auth.basicauth.usersfile=/users"], ""),
        (["routers.a@b.rule=Host(`a`)"], "contains @"),
        (
            [
                USES_AUTH,
                "middlewares.auth.chain.middlewares=a",
                "middlewares.a.chain.middlewares=auth",
            ],
            "Remove auth from it",
        ),
    ],
)
def test_a_reference_that_cannot_be_copied_is_named(lines, expected):
    assert_findings(routing(adopted("wiki", *lines)).obstacles, expected)
