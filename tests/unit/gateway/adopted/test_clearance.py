"""Which copy of its routes a service gets, given what is known about Traefik."""

import pytest

from funker.adoption.traefik.provider import SERVICE_HEADER, ProvidedService
from funker.adoption.traefik.running_config import RunningConfig
from funker.gateway.adopted.clearance import Copy, judge, judge_all, judge_loaded
from funker.protocol.upstreams import (
    CLEARED,
    DISABLED,
    OBJECTED,
    UNOBSERVED,
    ReportedTraefik,
    Upstream,
)

UNKNOWN = ReportedTraefik()
WITHOUT_API = ReportedTraefik(api_port=0)
ONLY_LABELS = ReportedTraefik(has_only_labels=True)
SITE = "Host(`a.test`)"


def upstream(verdict="", *, is_discovered=False, **original):
    router = {"rule": SITE, "priority": 11, "entryPoints": ["web"], "middlewares": []}
    names = {"balancer": "Site", "names": ["Site", "login"], "dns_names": ["blog_site", "site"]}
    return Upstream(
        routes={"routers": {"site": router}},
        original=names | original,
        verdict=verdict,
        is_discovered=is_discovered,
    )


def config(*, has_original=True, entry_points=(), providers=("Swarm", "File"), **sections):
    suffix = "swarm" if "Swarm" in providers else "docker"
    services = {f"Site@{suffix}": {}} if has_original else {}
    rawdata = sections | {"services": services | sections.get("services", {})}
    return RunningConfig(rawdata, entry_points, {"providers": providers})


def router(name="admin@file", **options):
    return {"routers": {name: {"rule": SITE, "priority": 50, "service": "other", **options}}}


def middleware(name="m@file", **options):
    return {"middlewares": {name: options}}


@pytest.mark.parametrize(
    ("running", "copy"),
    [
        ({}, Copy.UNTIED),
        (middleware(headers={"frameDeny": True}, usedBy=["Site@swarm"]), Copy.UNTIED),
        (middleware(redirectRegex={"replacement": "https://site.example.com/"}), Copy.UNTIED),
        (router("blog_site.site@http", priority=11, service="Site@swarm"), Copy.UNTIED),
        (router("Site@swarm", priority=10, middlewares=["login@swarm"]), Copy.UNTIED),
        (router(service="Site@docker"), Copy.UNTIED),
        (router(service="Site@swarm"), Copy.TIED),
        (router("container@docker", middlewares=["login@swarm"]), Copy.TIED),
        (router(service="Site@docker") | {"providers": ["Docker", "File"]}, Copy.TIED),
        (router(parentRefs=["Site@swarm"]), Copy.TIED),
        (middleware(chain={"middlewares": ["login@swarm"]}), Copy.TIED),
        (middleware(errors={"service": "Site@swarm"}), Copy.TIED),
        (middleware(forwardAuth={"address": "http://u:p@tasks.blog_site:9000/auth"}), Copy.TIED),
        (middleware("m@swarm", plugin={"sso": {"host": "site:8080"}}), Copy.TIED),
        ({"services": {"w@file": {"weighted": {"services": [{"name": "Site@swarm"}]}}}}, Copy.TIED),
        ({"tcpServices": {"t@file": {"servers": [{"address": "blog_site:22"}]}}}, Copy.TIED),
        ({"entry_points": [{"name": "web", "http": {"middlewares": ["login@swarm"]}}]}, Copy.TIED),
        (router(priority=9), Copy.UNTIED),
        (router(priority=10), Copy.NONE),
        (router(priority=11), Copy.NONE),
        (router(priority=12), Copy.UNTIED),
        (router(priority=None, rule="Path(`/ab`)"), Copy.NONE),
        (router(priority=11, rule="Host(`b.test`)"), Copy.UNTIED),
        (router(priority=11, entryPoints=["admin"]), Copy.UNTIED),
    ],
)
@pytest.mark.parametrize("is_vouched_for", [False, True])
def test_the_running_configuration_decides_whatever_the_owner_says(running, copy, is_vouched_for):
    service = upstream(CLEARED, has_routes_in_labels=is_vouched_for)
    clearance = judge(service, ONLY_LABELS if is_vouched_for else UNKNOWN, config(**running))
    assert clearance.copy is copy
    assert clearance.verdict.kind == (CLEARED if copy is Copy.UNTIED else OBJECTED)
    assert not clearance.verdict.delay_s


@pytest.mark.parametrize(
    ("service", "copy", "kind"),
    [
        (upstream(), Copy.TIED, OBJECTED),
        (upstream(OBJECTED, is_discovered=True), Copy.TIED, OBJECTED),
        (upstream(CLEARED), Copy.UNTIED, CLEARED),
        (upstream(CLEARED, is_discovered=True), Copy.UNTIED, OBJECTED),
    ],
)
def test_a_traefik_that_lacks_the_original_gets_no_new_untied_copy(service, copy, kind):
    clearance = judge(service, UNKNOWN, config(has_original=False))
    assert (clearance.copy, clearance.verdict.kind) == (copy, kind)


@pytest.mark.parametrize(
    ("service", "traefik", "copy", "kind", "is_delayed"),
    [
        (upstream(), UNKNOWN, Copy.NONE, UNOBSERVED, True),
        (upstream(OBJECTED), UNKNOWN, Copy.NONE, UNOBSERVED, True),
        (upstream(CLEARED), UNKNOWN, Copy.UNTIED, UNOBSERVED, True),
        (upstream(UNOBSERVED), UNKNOWN, Copy.TIED, UNOBSERVED, False),
        (upstream(CLEARED), WITHOUT_API, Copy.TIED, UNOBSERVED, False),
        (upstream(), ONLY_LABELS, Copy.UNTIED, CLEARED, False),
        (upstream(UNOBSERVED, has_routes_in_labels=True), UNKNOWN, Copy.UNTIED, CLEARED, False),
        (upstream(OBJECTED, has_routes_in_labels=True), UNKNOWN, Copy.NONE, UNOBSERVED, True),
        (upstream(OBJECTED, has_routes_in_labels=True), WITHOUT_API, Copy.UNTIED, CLEARED, False),
    ],
)
def test_without_the_api_only_labels_or_a_recent_verdict_untie_a_copy(
    service, traefik, copy, kind, is_delayed
):
    actual, verdict = judge(service, traefik, None)
    assert (actual, verdict.kind, bool(verdict.delay_s)) == (copy, kind, is_delayed)


@pytest.mark.parametrize(
    ("upstreams", "ignored", "copies"),
    [
        ({"a": upstream(rivals=["b"]), "b": upstream(rivals=["a"])}, (), "UNTIED UNTIED"),
        ({"a": upstream(rivals=["b"]), "b": upstream(rivals=["c"])}, (), "NONE NONE"),
        ({"a": upstream(rivals=["b"])}, ("b",), "UNTIED"),
        ({"a": upstream(borrowers=["b"]), "b": upstream()}, (), "UNTIED UNTIED"),
        ({"a": upstream(borrowers=["b"]), "b": upstream(rivals=["c"])}, (), "TIED NONE"),
    ],
)
def test_a_copy_relies_only_on_the_copies_in_the_same_document(upstreams, ignored, copies):
    clearances = judge_all(upstreams, UNKNOWN, config(), ignored=ignored)
    assert " ".join(clearance.copy.name for clearance in clearances.values()) == copies


@pytest.mark.parametrize(
    "replies",
    [([], [], {"providers": []}), ({}, [], {"providers": []}), ({"services": {}}, [], {})],
)
def test_a_reply_in_another_format_is_no_configuration(replies):
    with pytest.raises(ValueError, match="not Traefik's configuration"):
        RunningConfig(*replies)


COPY = ProvidedService("blog", 80, upstream().routes, "current")


@pytest.mark.parametrize(
    ("header", "statuses", "kind"),
    [
        ("current", {"blog.site": "enabled", "other.site": "disabled"}, CLEARED),
        ("current", {"blog.site": "warning"}, CLEARED),
        ("current", {"blog.site": "enabled", "web-blog.site": "disabled"}, DISABLED),
        ("current", {}, DISABLED),
        ("earlier", {"blog.site": "enabled"}, DISABLED),
    ],
)
def test_each_router_of_the_current_copy_has_to_be_enabled(header, statuses, kind):
    routers = {f"{name}@http": {"status": status} for name, status in statuses.items()}
    headers = {"customRequestHeaders": {SERVICE_HEADER: header}}
    running = config(routers=routers, **middleware("blog.funker.header@http", headers=headers))
    assert judge_loaded(COPY, UNKNOWN, running).kind == kind


@pytest.mark.parametrize(("entry_point", "kind"), [("web", DISABLED), ("admin", CLEARED)])
def test_without_the_api_the_options_show_a_middleware_that_a_copy_lacks(entry_point, kind):
    traefik = ONLY_LABELS._replace(unqualified_middlewares={entry_point: "gzip"})
    assert judge_loaded(COPY, traefik, None).kind == kind
