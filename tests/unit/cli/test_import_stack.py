"""`funker import`."""

from __future__ import annotations

import pytest

from funker.backends.models import PreparedImage

STACK = """
provider: {name: openfaas}
functions:
  greet:
    lang: python3-http
    image: ${REGISTRY:-me}/greet:0.1
    environment: {ON: on, VERSION: 1.10, PASSWORD: a$b}
    environment_file: [more.yaml]
    secrets: [api-key]
    constraints: [node.role == worker]
    labels: {com.openfaas.scale.max: 5}
    limits: {memory: 40Mi, cpu: 100m}
    readonly_root_filesystem: true
"""

COMPOSE_FILE = """\
version: '3.9'
services:
  greet:
    image: here/greet:0.1
    environment:
      FUNKER_FUNCTION: "{{.Service.Name}}"
      FUNKER_NODE: "{{.Node.Hostname}}"
      FUNKER_REPLICA: "{{.Task.Name}}"
      ON: "on"
      VERSION: "1.10"
      PASSWORD: "a$$b"
      MORE: "yes"
      FUNKER_TIMEOUT: "60"
      FUNKER_SECRET_FILES: "/var/openfaas/secrets/api-key"
    stop_grace_period: 105s
    healthcheck:
      disable: true
    networks:
    - funker
    secrets:
    - funker-client-key
    - source: api-key
      target: /var/openfaas/secrets/api-key
    cap_drop:
    - ALL
    read_only: true
    volumes:
    - type: tmpfs
      target: /tmp
    deploy:
      labels:
        funker.function: "true"
        funker.scale.min: "1"
        funker.scale.max: "5"
        funker.http.public: "true"
      endpoint_mode: dnsrr
      restart_policy:
        condition: any
        delay: 0s
      update_config:
        order: start-first
        failure_action: continue
      placement:
        constraints:
        - node.role == worker
      resources:
        limits:
          cpus: "0.1"
          memory: 64M
          pids: 4096
networks:
  funker:
    external: true
secrets:
  api-key:
    external: true
  funker-client-key:
    external: true
"""


@pytest.fixture
def stack(tmp_path, monkeypatch):
    monkeypatch.setenv("REGISTRY", "here")
    (tmp_path / "more.yaml").write_text("environment: {MORE: yes}")
    path = tmp_path / "stack.yaml"
    path.write_text(STACK)
    return path


def test_an_openfaas_stack_file_is_converted_to_a_compose_file(run_cli, stack):
    code, out, err = run_cli("import", str(stack), "--public", "--no-build")
    assert (code, out) == (0, COMPOSE_FILE)
    warning, hint = err.splitlines()
    assert warning == "warning: greet.lang: keep building images with `faas-cli build`"
    assert "`--isolation none` keeps it running" in hint


def test_isolation_none_keeps_the_watchdog_running(run_cli, stack):
    code, out, err = run_cli("import", str(stack), "--no-build", "--isolation", "none")
    assert (code, "--isolation" in err) == (0, False)
    assert 'FUNKER_ISOLATION: "none"' in out
    assert "failure_action: rollback" in out  # replicas stay, so an update can watch them


def test_the_compose_file_can_be_written_to_a_path(run_cli, stack, tmp_path):
    output_file = tmp_path / "compose.yaml"
    assert run_cli("import", str(stack), "--public", "--no-build", "-o", str(output_file))[:2] == (
        0,
        "",
    )
    assert output_file.read_text() == COMPOSE_FILE
    code, _, err = run_cli("import", str(stack), "--no-build", "-o", str(tmp_path / "no" / "file"))
    assert (code, "can't write" in err) == (2, True)


def test_imported_images_get_the_runtime(run_cli, fake_backend, stack, monkeypatch):
    image_fields = {"image": "sha256:1", "image_name": "funker/greet:1"}
    monkeypatch.setattr(
        fake_backend, "prepare_existing", lambda *_, **__: PreparedImage(**image_fields)
    )
    assert "    image: funker/greet:1\n" in run_cli("import", str(stack))[1]
    image_fields["image"] = "registry/greet@sha256:1"
    assert "    image: registry/greet@sha256:1\n" in run_cli("import", str(stack))[1]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_stack_file_may_be_saved_on_windows(run_cli, stack, encoding):
    expected = run_cli("import", "--no-build", str(stack))[1]
    stack.write_bytes(stack.read_text().replace("\n", "\r\n").encode(encoding))
    assert expected
    assert run_cli("import", "--no-build", str(stack))[:2] == (0, expected)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("a: [", "invalid YAML"),
        ("a", "has no fields"),
        ("services: {}", "functions"),
        (None, "read"),
    ],
)
def test_an_invalid_stack_file_is_a_usage_error(run_cli, tmp_path, text, reason):
    path = tmp_path / "stack.yaml"
    if text is not None:
        path.write_text(text)
    code, out, err = run_cli("import", str(path))
    assert (code, out) == (2, "")
    assert reason in err
