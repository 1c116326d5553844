"""The plan of `funker up` on both backends: options with a secret, and `--dry-run`. No engine."""

from __future__ import annotations

import json

import pytest

from funker.backends.controller_settings import CONTROLLER_SETTINGS, SECRETS
from funker.backends.errors import BackendError
from funker.backends.swarm.install import backup_service, readiness, saved_settings
from funker.backends.swarm.services import components
from funker.backends.swarm.services.placement import eligible_nodes
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.volumes.record import COMPONENT_LABELS
from funker.backup.scheduled import operations
from tests.certificates import make_certificate
from tests.unit.backends.controllers import CONTROLLERS, controller_of
from tests.unit.backends.swarm.fake_swarm import NODES

#: Each value of a secret in these tests contains this.
PASSWORD = "hunter"
#: The command that gives the nth value of each secret, and the one that removes it. A paused
#: controller sends no test messages.
COMMANDS = {
    "FUNKER_REGISTRY_AUTH": (
        "DOCKER_CONFIG={files} up --with-registry-auth ghcr.io",
        "up --with-registry-auth off",
    ),
    "FUNKER_TLS_CERT": (
        "up --tls-cert {files}/cert.pem --tls-key {files}/key.pem",
        "up --tls-cert off",
    ),
    "FUNKER_NOTIFY": ("FUNKER_PAUSED=1 up --notify json://localhost/hunter{n}", "up --notify off"),
    "FUNKER_HEARTBEAT": (
        "FUNKER_PAUSED=1 up --heartbeat http://localhost/hunter{n}",
        "up --heartbeat off",
    ),
    "FUNKER_BACKUP_LOGIN": (
        "FUNKER_BACKUP_LOGIN=id:hunter{n} up --backup http://localhost/bucket",
        "up --backup off",
    ),
}
CASES = [
    (backend, name)
    for backend in CONTROLLERS
    for name in SECRETS
    if CONTROLLER_SETTINGS[name].only in (None, backend)
]
#: The names under which release 0.2.0-4 stores the first value, and where its process finds it.
RELEASED = {
    ("swarm", "FUNKER_NOTIFY"): ("funker-notify-74b0d2e7bb3f", "/run/secrets/funker-notify"),
    ("swarm", "FUNKER_HEARTBEAT"): (
        "funker-heartbeat-1ee8eeada977",
        "/run/secrets/funker-heartbeat",
    ),
    ("swarm", "FUNKER_REGISTRY_AUTH"): ("funker-registry-auth-f073b95d6a62", "/run/secrets"),
    ("swarm", "FUNKER_BACKUP_LOGIN"): (
        "funker-backup-login-b4ea34c99c08",
        "/run/secrets/funker-backup-login-b4ea34c99c08",
    ),
    ("local", "FUNKER_NOTIFY"): ("notifications/notify-4b99d84a0c14.json",) * 2,
    ("local", "FUNKER_HEARTBEAT"): ("notifications/heartbeat-a9348b3201b2.json",) * 2,
    ("local", "FUNKER_BACKUP_LOGIN"): ("scheduled-backups/login-0d55cbbc867e.json",) * 2,
}


@pytest.fixture
def controller(backend, monkeypatch):
    monkeypatch.setattr(backup_service, "check_access", lambda *_: None)
    monkeypatch.setattr(operations, "check_access", lambda *_: None)
    with controller_of(backend) as controller:
        monkeypatch.setattr(type(controller.backend()), "backup_key", lambda _: "age1")
        yield controller


@pytest.fixture
def command_with_secret(name, tmp_path):
    """Return the command that gives the secret's nth value."""

    def command(n):
        files = tmp_path / str(n)
        if not files.exists():
            make_certificate(files, "example.com")
            auths = {"ghcr.io": {"identitytoken": f"{PASSWORD}{n}"}}
            (files / "config.json").write_text(json.dumps({"auths": auths}))
        return COMMANDS[name][0].format(n=n, files=files)

    return command


@pytest.mark.parametrize(("backend", "name"), CASES)
@pytest.mark.parametrize("removal", ["off", "reset"])
def test_a_secret_is_stored_kept_replaced_and_removed(
    controller, backend, name, command_with_secret, removal
):
    file = SECRETS[name]
    variable = f"{file.component} {file.variable}"
    details = controller.run(command_with_secret(1))
    (first,) = controller.secrets(file)
    assert variable in details
    assert PASSWORD not in f"{details} {controller.output} {controller.errors}"
    if released := RELEASED.get((backend, name)):
        assert (first, details[variable]) == released

    for command in ("up", command_with_secret(1)):
        assert controller.run(command) == details
        assert controller.secrets(file) == [first]
        assert "stored" not in controller.output

    controller.run(command_with_secret(2))
    (second,) = controller.secrets(file)
    assert second != first

    details = controller.run(COMMANDS[name][1] if removal == "off" else "up --reset")
    assert "error" not in details
    assert variable not in details
    assert controller.secrets(file) == []


@pytest.mark.parametrize(("backend", "name"), [case for case in CASES if case[0] == "swarm"])
def test_only_one_service_gets_a_secret_and_a_failed_up_keeps_it(
    controller, name, command_with_secret, monkeypatch
):
    file = SECRETS[name]
    description = file.description.format("ghcr.io")
    controller.run(command_with_secret(1))
    assert f"stored {description}\n" in controller.output
    first = controller.secrets(file)
    assert [
        components.component_of(service)
        for service in controller.services
        for secret in container_of(service).get("Secrets", ())
        if [secret["SecretName"]] == first
    ] == [file.component]

    def fail(*_, **__):
        raise BackendError("the reconciler doesn't start")

    replaced = [*controller.patches()]
    with monkeypatch.context() as patches:
        patches.setattr(controller, "patches", lambda: [*replaced, (readiness, "wait", fail)])
        for command in (command_with_secret(2), COMMANDS[name][1]):
            assert controller.run(command) == {"error": "error: the reconciler doesn't start"}
            assert controller.secrets(file) == first
    controller.run(COMMANDS[name][1])
    assert f"removed {description}\n" in controller.output


@pytest.mark.parametrize(("backend", "name"), CASES)
def test_a_dry_run_names_a_secret_but_neither_shows_nor_stores_it(
    controller, name, command_with_secret
):
    description = SECRETS[name].description.format("ghcr.io")
    for command, verb in (
        (command_with_secret(1), "store"),
        (command_with_secret(2), "store"),
        (COMMANDS[name][1], "remove"),
    ):
        before = controller.snapshot()
        assert controller.run(f"{command} --dry-run") == {"exit": "3"}
        assert f"{verb} {description}" in controller.output.splitlines()
        assert not any(text in controller.output + controller.errors for text in (PASSWORD, "KEY"))
        assert controller.snapshot() == before
        controller.run(command)


@pytest.mark.parametrize("backend", CONTROLLERS)
@pytest.mark.parametrize(
    "variable",
    [
        "FUNKER_STORE=postgresql://funker:hunter@db/jobs",
        "FUNKER_STORE=postgresql://db/jobs?password=hunter",
        "FUNKER_ACME=https://ca.example.com/directory?token=hunter",
        "OTEL_EXPORTER_OTLP_ENDPOINT=https://id:hunter@otel.example.com",
        "OTEL_EXPORTER_OTLP_ENDPOINT=id:hunter@otel.example.com",
    ],
)
def test_no_password_in_a_variable_is_shown(controller, variable):
    for command in (f"{variable} up --dry-run", f"{variable} up", "up", "up --reset --dry-run"):
        assert "error" not in controller.run(command)
        assert PASSWORD not in controller.output + controller.errors


@pytest.mark.parametrize("backend", CONTROLLERS)
@pytest.mark.parametrize(
    "command", ["up --http 99999", "up --notify nothing", "up --backup http://localhost/bucket"]
)
def test_a_dry_run_fails_like_up(controller, command):
    assert controller.run(f"{command} --dry-run")["error"] == controller.run(command)["error"]


@pytest.mark.parametrize("backend", ["local"])
def test_the_password_in_an_invalid_url_is_not_shown(controller):
    refused = controller.run(f"FUNKER_ACME=ftp://id:{PASSWORD}@ca.example.com up --dry-run")
    assert refused["error"] == "error: --acme: (hidden) isn't valid"


@pytest.mark.parametrize("backend", ["local"])
def test_a_local_dry_run_lists_the_steps(controller):
    def steps(command):
        controller.run(f"{command} --dry-run --json")
        return json.loads(controller.output)["changes"]

    assert steps("up") == ["start the local controller", "serve HTTP at 127.0.0.1:8080"]
    controller.run("FUNKER_LOG=json up")
    assert controller.run("up --dry-run") == {"exit": "0"}
    assert controller.output == "Nothing would change.\n"
    notify = "up --notify json://localhost/hook"
    controller.run(f"FUNKER_PAUSED=1 {notify}")  # which sends no test message
    controller.run("up --resume")
    assert controller.run(f"{notify} --dry-run") == {"exit": "0"}
    assert controller.output == "test the notification URLs\n"
    assert steps("FUNKER_LOG= up --http 81 --access-log") == [
        "set --http 127.0.0.1:81 in place of --http 127.0.0.1:8080",
        "set --access-log",
        "unset FUNKER_LOG=json",
        "restart the local controller",
        "serve HTTP at 127.0.0.1:81",
    ]


@pytest.mark.parametrize("backend", ["swarm"])
def test_up_asks_for_the_options_of_a_controller_whose_stack_it_has_not_deployed(controller):
    running = controller.run("up --http 80")
    saved_settings.save(controller.engine, {"settings": None})
    before = controller.snapshot()
    for command in ("up", "up --dry-run", "up --http 80"):
        assert "its options aren't saved" in controller.run(command)["error"]
    assert controller.snapshot() == before
    assert controller.run("up --reset --http 80") == controller.run("up") == running


@pytest.mark.parametrize("backend", ["swarm"])
def test_as_before_lists_secrets_and_the_job_store(controller):
    controller.run(
        "FUNKER_PAUSED=1 FUNKER_STORE=postgresql://db/jobs "
        "up --http 80 --notify json://localhost/a --heartbeat http://localhost/b"
    )
    controller.run("up --http 81")
    assert (
        "as before: --notify (hidden) --heartbeat (hidden) FUNKER_STORE=(hidden) FUNKER_PAUSED=1\n"
        in controller.errors
    )


@pytest.mark.parametrize("backend", ["swarm"])
@pytest.mark.parametrize(
    ("options", "node_count"), [("--registry one:5000", 1), ("--image one:5000/a@sha256:1", 2)]
)
def test_a_built_image_only_runs_on_the_builders_architecture(controller, options, node_count):
    platform = {"OS": "linux", "Architecture": "aarch64"}
    nodes = [NODES[0], NODES[1] | {"Description": {"Platform": platform}}]
    labels = dict(COMPONENT_LABELS.values())
    nodes = [node | {"Spec": node["Spec"] | {"Labels": labels}} for node in nodes]
    controller.run(f"up --https {options}")
    for service in controller.services:
        is_caddy = components.component_of(service) == "caddy"
        expected = nodes if is_caddy else nodes[:node_count]
        assert eligible_nodes(service["Spec"]["TaskTemplate"], nodes) == expected


@pytest.mark.parametrize("backend", ["swarm"])
@pytest.mark.parametrize("image", ["registry@sha256:" + "a" * 64, "sha256:" + "a" * 64])
def test_a_registry_from_an_earlier_release_keeps_its_image(controller, image):
    controller.run("up --with-registry")
    container_of(controller.services[0])["Image"] = image
    assert controller.run("up")[" registry"] == image
    assert controller.run("FUNKER_REGISTRY_IMAGE= up")[" registry"] == "registry:3.1"
