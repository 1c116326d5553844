"""`funker adopt` on a deployed stack."""

from __future__ import annotations

import json
import os

from funker.images.languages.language_versions import DEFAULT_BASE

BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE
#: No node satisfies the constraint, so nothing has to start or stop.
STACK = """
version: "3.8"
x-placement: &nowhere
  constraints: [node.labels.absent == true]
services:
  web:
    image: {image}
    environment: ["DATABASE_URL=postgres://db/wiki", QUEUE_HOST=queue]
    networks: [proxy, default]
    deploy:
      replicas: 2
      placement: *nowhere
      resources: {{limits: {{memory: 64M}}}}
      labels:
        traefik.http.routers.{name}.rule: Host(`{name}.example.com`)
        traefik.http.services.{name}.loadbalancer.server.port: 80
  db:
    image: {image}
    volumes: ["data:/data"]
    deploy: {{placement: *nowhere, resources: {{reservations: {{memory: 32M}}}}}}
  queue:
    image: {image}
    deploy: {{placement: *nowhere}}
  worker:
    image: {image}
    command: consume --host queue
    deploy: {{placement: *nowhere}}
volumes:
  data:
networks:
  proxy: {{name: {name}-proxy}}
"""


def test_a_stack_and_its_file_get_the_same_advice_and_nothing_changes(
    engine, funker, docker_command, name, tmp_path
):
    def specs():
        services = engine.api.services(filters={"label": f"com.docker.stack.namespace={name}"})
        return {service["ID"]: service["Spec"] for service in services}

    path = tmp_path / "stack.yml"
    path.write_text(STACK.format(name=name, image=BASE))
    docker_command("stack", "deploy", "--resolve-image=never", "-c", path, name)
    try:
        before = specs()
        from_swarm = funker.ok("adopt", name, "--json").stdout
        from_file = funker.ok("adopt", path, "--json").stdout
        assert f"{name}_web" in funker.ok("adopt").stdout
        assert specs() == before
    finally:
        docker_command("stack", "rm", name)

    advice = json.loads(from_file)
    advice["services"].sort(key=lambda service: service["name"])
    assert json.loads(from_swarm.replace(f"{name}_", "").replace(f'"{name}"', "null")) == advice
    assert {service["name"]: service["labels"] for service in advice["services"]} == {
        "web": {"funker.enable": "true", "funker.scale.min": "0", "funker.needs": "db"},
        "db": {"funker.enable": "true"},
        "queue": {},
        "worker": {},
    }
    assert advice["freed_memory"] == {"limits": 128 << 20, "reservations": 32 << 20}
    assert advice["proxy_networks"] == [f"{name}-proxy"]


def test_a_local_volume_needs_a_constraint_on_the_only_node(engine, funker, name):
    labels = {"funker.http.host": f"{name}.example.com", "funker.port": "80"}
    network = engine.networks.create(name, driver="overlay")
    service = engine.services.create(
        engine.images.get(BASE).id,
        name=name,
        labels=labels | {"com.docker.stack.namespace": name},
        mounts=[f"{name}:/data"],
        networks=[name],
        mode={"Replicated": {"Replicas": 0}},
    )
    try:
        advice = funker.ok("adopt", name).stdout
    finally:
        service.remove()
        network.remove()
    assert f"node.hostname=={engine.info()['Name']}\n" in advice
