"""The request of a deploy's URL check, and what follows from its statuses."""

from __future__ import annotations

import contextlib

import pytest

from funker.backends.errors import UrlCheckFailed
from funker.backends.models import LogLine
from funker.backends.policy import url_check
from funker.backends.policy.url_check import UrlCheck, request_for, verdict
from funker.deploy.deployer import Deployer
from funker.gateway.request.forwarded import ClientAddresses
from funker.protocol.messages import Error, Result
from funker.spec import FunctionConfig, FunctionSpec
from funker.util import url_statuses
from tests.deploying import deploy_spec
from tests.unit.cli.fake_backend import FakeBackend

APP = FunctionSpec(name="app", image="sha256:1", port=8000, public=True, isolation="none")
ASLEEP = Error(code="asleep", message="app is asleep", retry_safe=True)
TIMEOUT = Error(code="deadline_exceeded", message="too late")
NO_ROUTER = Error(code="router_unavailable", message="no router", retry_safe=True)


class Gateway:
    """A backend whose router responds to each call with the next of `outcomes`."""

    def __init__(self, *outcomes, content_type="text/html"):
        self.content_type = content_type or "text/html"  # a replica's guess
        self.headers = [] if content_type else [["content-type", ""]]
        self.outcomes = [*outcomes]
        self.calls = []

    def gateway(self):
        return "127.0.0.1:8080"

    def has_controller(self):
        return True

    def https(self):
        return 0

    def controller(self):
        return contextlib.nullcontext(self)

    def begin(self, call):
        self.calls.append(call)
        outcome = self.outcomes.pop(0)
        if isinstance(outcome, Error):
            return outcome
        http = {"status": outcome, "headers": self.headers}
        return Result(id=call.id, http=http, content_type=self.content_type)

    def logs(self, name, *, tail):
        return [LogLine(stream="stderr", text=f"output of {name}")][-tail:]


@pytest.fixture(autouse=True)
def _without_delays(monkeypatch):
    monkeypatch.setattr(url_statuses, "RETRY_DELAY_S", 0)
    monkeypatch.setattr(url_check, "_LOG_DELAY_S", 0)


@pytest.mark.parametrize(
    ("statuses", "expected"),
    [
        ([200], "ok"),
        ([399], "ok"),
        *(([status, status], "broken") for status in (3, 400, 500)),
        ([500, 0], "warn"),
        ([400, 500], "warn"),
        ([500, 200], "warn"),
        ([500, 503], "warn"),
        ([400, 404], "warn"),
        *(([status], "warn") for status in (0, 1, 2, 400, 401, 404, 501, 502, 503)),
    ],
)
def test_only_two_failures_show_that_a_site_is_broken(statuses, expected):
    assert verdict(statuses) == expected


def test_a_redirect_to_https_on_the_same_port_may_work_only_with_a_domain():
    request = request_for("http://shop.test:8080", keeps_prefix=False)
    status = url_statuses.effective_status(
        request, 301, "https://shop.test:8080/", is_truncated=False
    )
    assert verdict([status] * 2) == "broken"
    assert verdict([status] * 2, has_domain=True) == "warn"


@pytest.mark.parametrize("name", ["app", "my_app"])
def test_400_for_an_unknown_page_too_gets_a_hint_about_the_host_name(name):
    backend = Gateway(400, 400)
    check = UrlCheck(backend, APP.changed(name=name), [])
    check.judge_replicas(name)
    assert [call.http["path"] for call in backend.calls] == ["/", "/funker-url-check"]
    assert f"refuses the host name {name}.localhost" in check.error.hint
    assert ("underscore" in check.error.hint) == ("_" in name)


@pytest.mark.parametrize(
    ("url", "keeps_prefix", "path", "prefix"),
    [
        ("http://app.localhost:8080", False, "/", ""),
        ("https://shop.example.com", True, "/", ""),
        ("https://shop.example.com/cart", False, "/", "/cart"),
        ("https://shop.example.com:8443/cart", True, "/cart", ""),
        ("http://10.0.0.1:8080/function/app", False, "/", "/function/app"),
    ],
)
def test_the_request_has_the_headers_that_the_gateway_would_add(url, keeps_prefix, path, prefix):
    scheme, _, host = url.split("/")[:3]
    sent = [(b"host", host.encode())]
    if scheme == "https:":
        sent += [(b"funker-proxy", b"secret"), (b"x-forwarded-for", b"192.0.2.1")]
    added = ClientAddresses((), b"secret").forwarding("192.0.2.1", sent).headers(prefix.encode())
    expected = {name.decode(): value.decode() for name, value in added}
    expected |= {"host": host, "user-agent": "funker-deploy", "accept": "*/*"}
    request = request_for(url, keeps_prefix=keeps_prefix)
    assert (request["method"], request["path"], dict(request["headers"])) == ("GET", path, expected)


@pytest.mark.parametrize(
    ("url", "location", "is_loop"),
    [
        ("https://shop.test", "/", True),
        ("https://shop.test", "./#top", True),
        ("https://shop.test", "https://Shop.test:443", True),
        ("http://shop.test:8080", "//shop.test:8080/", True),
        ("http://shop.test/function/app", "/function/app/", True),
        ("http://shop.test", "https://shop.test/", False),
        ("https://shop.test", "https://www.shop.test/", False),
        ("https://shop.test", "/login", False),
        ("https://shop.test", "/?lang=en", False),
        ("https://shop.test", "http://[", False),
        ("https://shop.test", "", False),
    ],
)
def test_a_redirect_is_a_problem_only_if_it_leads_to_the_same_url(url, location, is_loop):
    request = request_for(url, keeps_prefix=False)
    status = url_statuses.effective_status(request, 302, location, is_truncated=False)
    assert status == (url_statuses.SELF_REDIRECT if is_loop else 302)


@pytest.mark.parametrize("content_type", ["application/json", "text/plain", ""])
def test_an_api_that_gives_400_for_every_get_is_only_warned_of(content_type):
    check = UrlCheck(Gateway(400, 400, content_type=content_type), APP, [])
    check.judge_replicas("app")
    assert check.error is None
    assert " gives status 400. " in check.warnings[0]


def test_a_500_whose_body_breaks_off_can_still_fail_the_deploy():
    request = request_for("http://shop.test", keeps_prefix=False)
    assert url_statuses.effective_status(request, 500, "", is_truncated=True) == 500


@pytest.mark.parametrize("is_public", [True, False])
@pytest.mark.parametrize(
    ("old", "is_new", "is_refused"),
    [
        (APP, True, True),
        (APP.changed(replicas=0), True, True),
        (APP.changed(http_host="old.test"), False, True),
        (APP, False, False),
        (None, True, False),
    ],
)
def test_a_broken_version_is_refused_if_there_is_one_to_return_to(
    old, is_new, is_refused, is_public
):
    deployed = [old.changed(public=is_public)] if old else []
    check = UrlCheck(Gateway(500, 500), APP.changed(public=is_public), deployed)
    if is_refused:
        with pytest.raises(UrlCheckFailed, match="gives status 500 in the new replicas") as failure:
            check.judge_replicas("app", is_new=is_new)
        assert failure.value.output_tail == "output of app"
    else:
        check.judge_replicas("app", is_new=is_new)
        assert check.error.message.startswith("app is deployed, but ")


def test_a_broken_app_can_be_closed_unless_the_deploy_changes_more():
    closed = APP.changed(public=False)
    check = UrlCheck(Gateway(), closed, [APP])
    check.judge_preflight(lambda: [500, 500], str)
    assert check.error
    with pytest.raises(UrlCheckFailed):
        UrlCheck(Gateway(), closed.changed(env={"A": "1"}), [APP]).judge_preflight(
            lambda: [500, 500], str
        )


def test_a_judged_preflight_needs_no_request_through_the_router():
    backend = Gateway()
    check = UrlCheck(backend, APP, [APP])
    check.judge_preflight(lambda: [200], str)
    check.judge_replicas("app")
    assert (backend.calls, check.warnings) == ([], [])
    with pytest.raises(UrlCheckFailed, match="gives status 500 in the new replicas"):
        check.judge_preflight(lambda: [500, 500], str)


@pytest.mark.parametrize("status", [401, 403, 404])
def test_a_private_app_may_refuse_the_anonymous_request(status):
    check = UrlCheck(Gateway(status), APP.changed(public=False), [APP])
    check.judge_replicas("app")
    assert (check.error, check.warnings) == (None, [])


@pytest.mark.parametrize(
    ("outcomes", "warning"),
    [
        ([200], ""),
        ([ASLEEP], ""),
        ([400, 404], "gives status 400. "),
        ([500, 200], "gives status 500, and then status 200. "),
        ([TIMEOUT], "gives no response. "),
        ([NO_ROUTER], "can't be checked: no router"),
    ],
)
def test_the_replicas_are_asked_if_the_preflight_has_made_no_check(outcomes, warning):
    backend = Gateway(*outcomes)
    check = UrlCheck(backend, APP, [APP])
    check.judge_preflight(lambda: None, str)
    check.judge_replicas("app", may_sleep=True)
    assert [warning in text for text in check.warnings] == ([True] if warning else [])
    assert not backend.outcomes


@pytest.mark.parametrize(
    ("settings", "option", "gateway", "is_checked"),
    [
        ({}, True, "127.0.0.1:8080", True),
        ({}, False, "127.0.0.1:8080", False),
        ({}, True, "", True),
        ({"public": False}, True, "127.0.0.1:8080", True),
        ({"public": False, "public_paths": ("/hook",)}, True, "127.0.0.1:8080", True),
        ({"health_path": "/healthz"}, True, "127.0.0.1:8080", False),
        ({"port": None}, True, "127.0.0.1:8080", False),
    ],
)
def test_each_web_app_without_a_health_path_is_checked(settings, option, gateway, is_checked):
    checks = []

    class Backend(FakeBackend):
        def gateway(self):
            return gateway

        def deploy(self, spec, *, url_check, **options):
            checks.append(url_check)
            return super().deploy(spec, **options)

    config = FunctionConfig(name="app", image=APP.image, url_check=option)
    deploy_spec(Deployer(Backend()), APP.changed(**settings), config)
    assert [check is not None for check in checks] == [is_checked]
