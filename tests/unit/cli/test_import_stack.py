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

MADE = """\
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


def test_a_stack_file_of_openfaas_becomes_one_of_ours(typed, stack):
    code, out, err = typed("import", str(stack), "--public", "--no-build")
    assert (code, out) == (0, MADE)
    warning, hint = err.splitlines()
    assert warning == "warning: greet.lang: keep building images with `faas-cli build`"
    assert "`--isolation none` keeps it running" in hint


def test_without_isolation_it_keeps_the_watchdog_running(typed, stack):
    code, out, err = typed("import", str(stack), "--no-build", "--isolation", "none")
    assert (code, "--isolation" in err) == (0, False)
    assert 'FUNKER_ISOLATION: "none"' in out
    assert "failure_action: rollback" in out  # replicas stay, so an update can watch them


def test_it_is_written_to_a_file(typed, stack, tmp_path):
    made = tmp_path / "compose.yaml"
    assert typed("import", str(stack), "--public", "--no-build", "-o", str(made))[:2] == (0, "")
    assert made.read_text() == MADE
    code, _, err = typed("import", str(stack), "--no-build", "-o", str(tmp_path / "no" / "file"))
    assert (code, "can't write" in err) == (2, True)


def test_its_images_get_the_runtime(typed, memory, stack, monkeypatch):
    made = {"image": "sha256:1", "image_name": "funker/greet:1"}
    monkeypatch.setattr(memory, "adopt", lambda *_, **__: PreparedImage(**made))
    assert "    image: funker/greet:1\n" in typed("import", str(stack))[1]
    made["image"] = "registry/greet@sha256:1"
    assert "    image: registry/greet@sha256:1\n" in typed("import", str(stack))[1]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
def test_a_stack_file_may_be_saved_on_windows(typed, stack, encoding):
    made = typed("import", "--no-build", str(stack))[1]
    stack.write_bytes(stack.read_text().replace("\n", "\r\n").encode(encoding))
    assert made
    assert typed("import", "--no-build", str(stack))[:2] == (0, made)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("a: [", "invalid YAML"),
        ("a", "has no fields"),
        ("services: {}", "functions"),
        (None, "read"),
    ],
)
def test_what_is_no_stack_file_is_told(typed, tmp_path, text, why):
    path = tmp_path / "stack.yaml"
    if text is not None:
        path.write_text(text)
    code, out, err = typed("import", str(path))
    assert (code, out) == (2, "")
    assert why in err
