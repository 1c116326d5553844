"""How temporary functions differ from deployed ones."""

from operator import attrgetter

import pytest

from funker.cli.foreground import settings
from funker.cli.foreground.decisions import DECISIONS, Decision, fields_with
from funker.project.copies import RESOURCE_FIELDS
from funker.project.reader import DesiredFunction
from funker.spec import FunctionConfig, environments
from funker.spec.environments import EnvironmentLabel
from funker.spec.export import with_implied_defaults
from funker.spec.settings_table import SETTINGS
from tests.unit.spec.test_settings_table import CASES, FILE, parsed


def function(name, key=None, **fields):
    config = FunctionConfig(name=name, source=".", **with_implied_defaults(fields))
    return DesiredFunction(key or name, config, fields, project="shop")


def deployed(*functions):
    return {f.name: f.config.with_image("sha256:0", name=f.name) for f in functions}


@pytest.mark.parametrize("options", [case["options"] for case in CASES])
def test_each_setting_is_kept_or_named_in_a_warning(options, monkeypatch):
    monkeypatch.chdir(FILE.parent)
    fields = parsed(options).settings()
    desired, warnings = function("add", **fields), []
    config = settings.as_temporary(desired, owner="me", is_local=True, warn=warnings.append).config
    swarm_only = {row.field for row in SETTINGS.values() if row.swarm_only_hint}
    assert not swarm_only & config.given_values().keys()
    for field in fields.keys() - {"watch", "replay_check", "labels"}:
        is_kept = getattr(config, field) == getattr(desired.config, field)
        assert is_kept or field in "".join(warnings)


@pytest.mark.parametrize(
    ("fields", "replicas"), [({}, 1), ({"replicas": 0}, 1), ({"replicas": 3}, 3)]
)
def test_a_function_without_scaling_settings_has_one_replica(fields, replicas):
    temporary = settings.as_temporary(function("a", **fields), owner="", is_local=False, warn=str)
    assert (temporary.config.scale, temporary.config.replicas) == (None, replicas)
    assert not temporary.project


@pytest.mark.parametrize(
    ("existing", "current", "suffix"),
    [
        ([], "", ""),
        ([], "-dev", "-dev"),
        ([function("other")], "", ""),
        ([function("api")], "", "-dev"),
        ([function("api"), function("web-dev")], "", "-dev2"),
        ([function("other", http_host="shop.example.com")], "", "-dev"),
    ],
)
def test_all_functions_get_a_suffix_if_a_name_or_address_is_taken(existing, current, suffix):
    functions = [function("web", http_host="shop.example.com"), function("api")]
    assert settings.free_suffix(functions, deployed(*existing), current) == suffix


@pytest.mark.parametrize(
    ("suffix", "hosts"), [("", "web.localhost,shop.example.com"), ("-dev", "web-dev.localhost")]
)
def test_functions_that_share_a_domain_share_a_host_on_this_machine(suffix, hosts):
    functions = [
        function("web", http_host="shop.example.com", http_redirect=True),
        function("api", http_host="shop.example.com", http_path="/api"),
    ]
    web, api = (f.config for f in settings.on_this_machine(functions, suffix, {}))
    assert (web.http_host, api.http_host, api.http_path) == (hosts, hosts, "/api")
    assert not web.http_redirect


@pytest.mark.parametrize(("schedule", "expected"), [("@daily", ""), ("@every 5s", "@every 5s")])
def test_a_copy_doesn_t_repeat_the_deployed_function_s_runs(schedule, expected):
    others = deployed(function("report", triggers={"schedule": "@daily"}))
    copy = function("report", triggers={"schedule": schedule})
    assert settings.on_this_machine([copy], "-dev", others)[0].config.triggers.schedule == expected


@pytest.mark.parametrize(("keys", "suffix"), [(["a", "b"], "-qa-dev"), (["a"], "-qa")])
def test_a_copy_in_an_environment_never_calls_production(keys, suffix):
    label = EnvironmentLabel("shop", "qa", "-qa", names=("a", "b")).label()
    functions = [function(f"{key}-qa", key) for key in keys]
    functions = [f._replace(config=f.config.changed(labels=label)) for f in functions]
    copy = settings.on_this_machine(functions, "-dev", {})[0]
    environment = environments.read(copy.config.labels)
    assert (copy.name, environment.suffix, environment.names) == ("a-qa-dev", suffix, ("a", "b"))


def test_a_run_on_a_swarm_gets_production_s_schedule_and_domain_only_from_flags():
    fields = {"public": True, "http_host": "a.example", "release_command": "migrate", "timeout": 5}
    fields |= {"triggers": {"schedule": "@daily"}}
    warnings = []
    config = settings.beside_production(function("a", **fields), ["public"], warnings.append).config
    assert config.non_defaults().keys() & fields.keys() == {"public", "timeout"}
    assert "release_command, triggers, http_host" in warnings[0]


def test_each_setting_has_a_decision():
    assert DECISIONS.keys() == SETTINGS.keys()
    swarm_only = [row.field for row in SETTINGS.values() if row.swarm_only_hint]
    assert fields_with(Decision.SWARM_ONLY) == swarm_only
    assert {*fields_with(Decision.NAMED)} == {*RESOURCE_FIELDS, "env_file"}


@pytest.mark.parametrize("options", [case["options"] for case in CASES])
def test_settings_are_kept_or_turned_off_as_decided(options, monkeypatch):
    monkeypatch.chdir(FILE.parent)
    desired = function("add", **parsed(options).settings())
    (copy,) = settings.on_this_machine([settings.with_loopback_allowed(desired, ())], "-dev", {})
    config = settings.as_temporary(copy, owner="me", is_local=True, warn=str).config
    for field in fields_with(Decision.KEEP):
        if field.partition(".")[0] in desired.settings:
            assert attrgetter(field)(config) == attrgetter(field)(desired.config)
    assert {getattr(config, field) for field in fields_with(Decision.OFF)} == {0}


@pytest.mark.parametrize("flags", [(), ("networks", "labels")])
def test_a_copy_on_a_swarm_gets_no_requests_through_aliases_or_a_proxy_s_labels(flags):
    desired = function("a", networks=["name=shop,alias=api"], labels={"traefik.enable": "true"})
    config = settings.beside_production(desired, flags, str).config
    assert config.networks[0].name == "shop"
    assert bool(config.networks[0].aliases) == bool(config.labels) == bool(flags)


@pytest.mark.parametrize(
    ("allowed", "flags", "is_added"),
    [([], [], False), (["192.0.2.0/24"], [], True), (["192.0.2.0/24"], ["allow_ips"], False)],
)
def test_production_s_allowed_addresses_don_t_lock_the_developer_out(allowed, flags, is_added):
    config = settings.with_loopback_allowed(function("a", allow_ips=allowed), flags).config
    assert ("127.0.0.1" in str(config.allow_ips)) == is_added
