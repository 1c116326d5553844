"""Which health check a service has, and whether it is a request that the gateway can make."""

import pytest

from funker.backends.swarm.adopted.docker_checks import docker_check

IMAGE = {"Env": ["PORT=1", "PAGE=up"], "Healthcheck": {"Test": ["CMD", "/check"], "Interval": 9e9}}


def check_of(*test, image=IMAGE):
    container = {"Env": ["PORT=3000"], "Healthcheck": {"Test": [*test], "Interval": 0}}
    return docker_check({"Spec": {"TaskTemplate": {"ContainerSpec": container}}}, image)


def test_a_service_inherits_each_field_that_it_lacks():
    assert (check_of().test, check_of("CMD", "true").delay_s) == (("CMD", "/check"), 9)


def test_a_check_is_absent_only_if_that_is_known():
    assert check_of(image={}).may_exist
    assert not check_of(image={"Env": []}).may_exist
    assert not check_of("NONE").may_exist


@pytest.mark.parametrize(
    ("script", "fields"),
    [
        ("curl -f http://localhost || exit 1", {"port": 80, "path": "/"}),
        ("curl -fsS 'localhost:81/a?b&c' >/dev/null 2>&1", {"port": 81, "path": "/a?b&c"}),
        ("/usr/bin/curl -fkI https://[::1]", {"port": 443, "uses_tls": True, "method": "HEAD"}),
        ("curl -f localhost -m 2", {"timeout_s": 2, "follows_redirects": False}),
        ("curl -fL -H 'Host: a' localhost", {"headers": {"host": "a"}, "follows_redirects": True}),
        ("wget -nv -t1 --spider 127.0.0.1:$PORT/${PAGE}", {"port": 3000, "path": "/up"}),
        ("wget -qO- http://0.0.0.0:${OTHER:-90}", {"port": 90, "follows_redirects": True}),
        ("python -c \"import urllib.request as r; r.urlopen('http://localhost:8')\"", {"port": 8}),
    ],
)
def test_a_plain_request_is_recognized(script, fields):
    for test in (("CMD-SHELL", script), ("CMD", "sh", "-c", script)):
        request = check_of(*test).request._asdict()
        assert {name: request[name] for name in fields} == fields


@pytest.mark.parametrize(
    "script",
    [
        "",
        "pg_isready",
        "curl -f localhost/up|grep ok",
        "curl -f localhost && test -e /ready",
        "curl -f localhost || exit 1; /check",
        "curl -f localhost/a localhost/b",
        "curl -f localhost/$UNSET",
        "curl -f localhost/`cat /path`",
        "curl -f localhost:99999",
        "curl -f 'localhost",
        "curl -f http://db",
        "curl -f http://user:password@localhost",
        "curl -f ftp://localhost",
        "curl -f -X POST localhost",
        "curl -f --unix-socket /socket localhost",
        "python check.py",
    ],
)
def test_anything_else_is_left_to_docker(script):
    assert check_of("CMD-SHELL", script).request is None


@pytest.mark.parametrize(
    ("engine", "start_interval_s", "delay_s"),
    [("24.0.9", 1, 30), ("25.0.1", 1, 1), ("26.1.5+dfsg1", 0, 30), ("27.0.0", 0, 5)],
)
def test_the_interval_during_the_start_period_depends_on_the_engine(
    engine, start_interval_s, delay_s
):
    fields = {"Test": ["CMD", "true"], "StartPeriod": 10**11}
    fields["StartInterval"] = start_interval_s * 10**9
    service = {"Spec": {"TaskTemplate": {"ContainerSpec": {"Healthcheck": fields}}}}
    nodes = [{"Description": {"Engine": {"EngineVersion": each}}} for each in (engine, "29.7.2")]
    assert docker_check(service, {}, nodes).delay_s == delay_s
