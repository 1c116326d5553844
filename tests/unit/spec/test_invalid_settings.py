"""A protective label or variable that can't be read has its strictest effect."""

from __future__ import annotations

import pytest

from funker.gateway.api.openfaas import deploys_publicly
from funker.gateway.request.forwarded import trusted_proxies
from funker.jobs.queue.callback_allowlist import AllowedHosts
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import GATEWAY, covers
from funker.protocol.pause import is_paused
from funker.spec import FunctionSpec, access
from funker.spec.labels import read_may_call, read_policies, read_settings
from funker.spec.policies.allowed_ips import NOBODY
from funker.spec.route import NO_ORIGIN
from funker.spec.settings_table import POLICY_SETTINGS, SETTINGS
from funker_runtime import settings as runtime
from tests.unit.spec.policies.test_allowed_ips import adopted

TYPO = "0 ff!"
#: By option, the field that an invalid label sets, and its value.
STRICTEST = {
    "public": ("public", False),
    "public_path": ("public_paths", ()),
    "allow_ip": ("allow_ips", NOBODY),
    "rate_limit": ("allow_ips", NOBODY),
    "allow_origin": ("allow_origins", (NO_ORIGIN,)),
    "login_proxy": ("login_proxy", GATEWAY),
    "update_order": ("update_order", "stop-first"),
    "max_inflight": ("max_inflight", 1),
    "job_rate": ("job_rate", "1/d"),
    "record": ("record", False),
    "idempotent": ("idempotent", False),
    "retries": ("retries", 0),
    "workflow": ("workflow", False),
}


def read(labels):
    calls = read_policies(labels).calls
    spec = FunctionSpec(name="add", image="sha256:1", calls=calls, **read_settings(labels))
    return dict(spec) | dict(spec.calls)


def test_the_table_has_all_labels_of_access_admission_and_calls():
    options = {
        row.option
        for row in SETTINGS.values()
        if row.field in access.FIELDS or row in POLICY_SETTINGS or row.field.startswith("calls.")
    }
    assert options - STRICTEST.keys() == {"retry_backoff"}


@pytest.mark.parametrize("option", STRICTEST)
def test_an_invalid_label_has_its_strictest_effect(option):
    row = SETTINGS[option]
    field, value = STRICTEST[option]
    assert read({row.label: TYPO})[field] == value
    if option != "public":  # any other word means false
        (problem,) = read_policies({row.label: TYPO}).problems
        assert problem.startswith(f"label {row.label}: ")


def test_an_invalid_label_lifts_no_other_label_s_restriction():
    labels = {"funker.retries": TYPO, "funker.max-inflight": "3", "funker.record": "false"}
    labels |= {"funker.http.rate-limit": TYPO, "funker.http.allow-ips": "192.0.2.0/24"}
    settings = read(labels)
    assert (settings["max_inflight"], settings["record"]) == (3, False)
    assert settings["allow_ips"] == NOBODY


def test_an_adopted_service_with_an_invalid_rate_limit_admits_nobody():
    assert adopted({"funker.http.rate-limit": TYPO}).http.allow_ips == NOBODY


def test_an_invalid_list_of_callees_allows_none():
    assert not covers(read_may_call({"funker.may-call": TYPO}), "add")


@pytest.mark.parametrize(
    "option", ["isolation", "ulimit", "writable", "timeout", "max_body", "max_memory", "slots"]
)
def test_a_replica_with_an_invalid_limit_does_not_start(option):
    variable = SETTINGS[option].variable
    with pytest.raises(runtime.SettingError, match=variable):
        runtime.read_settings({"FUNKER_ISOLATION": "none", variable: TYPO})


@pytest.mark.parametrize("text", [TYPO, "no", "off", "False"])
def test_a_replica_gets_the_internet_only_if_its_variable_says_so(text):
    assert not runtime.read_settings({"FUNKER_INTERNET": text}).internet


@pytest.mark.parametrize("text", [TYPO, "true", "1"])
def test_an_invalid_variable_of_the_controller_has_its_strictest_effect(text):
    assert not deploys_publicly({"FUNKER_OPENFAAS_PRIVATE": text})
    assert is_paused({"FUNKER_PAUSED": text})
    assert AllowedHosts.parse(text).names is not None
    with pytest.raises(FunkerError):
        trusted_proxies(text)
