"""A stack file for the tests of `funker adopt`, and helpers that vary it."""

from __future__ import annotations

import io

from ruamel.yaml import YAML

WIKI = """\
version: "3.8"
services:
  web:
    image: ${IMAGE:-wiki}
    environment:
      DATABASE_URL: postgres://wiki:s3cret@db/wiki
    networks: [proxy, internal]
    deploy:
      replicas: 2
      resources:
        limits:
          memory: 256M
      labels:
        - traefik.enable=true
        - traefik.http.routers.wiki.rule=Host(`wiki.example.com`)
        - traefik.http.services.wiki.loadbalancer.server.port=80
  db:
    image: postgres:17
    networks: [internal]
    volumes:
      - data:/var/lib/postgresql/data
    deploy:
      resources:
        reservations:
          memory: 1G
volumes:
  data:
networks:
  internal:
  proxy:
    external: true
"""


def web(name="web", *labels, **fields):
    """Return a service behind Traefik, with more labels and fields."""
    deploy = fields.pop("deploy", {})
    routing = [
        f"traefik.http.routers.{name}.rule=Host(`{name}.example.com`)",
        f"traefik.http.services.{name}.loadbalancer.server.port=80",
    ]
    service = {"image": "app", "networks": ["proxy", "default"]}
    return service | {"deploy": {"labels": [*routing, *labels], **deploy}} | fields


def database(*labels, **fields):
    service = {"image": "postgres:17", "volumes": ["data:/var/lib/postgresql/data"]}
    return service | {"deploy": {"labels": [*labels]}} | fields


def stack_of(**services):
    """Return the text of a stack file with these services, and the external network `proxy`."""
    stream = io.StringIO()
    YAML().dump({"services": services, "networks": {"proxy": {"external": True}}}, stream)
    return stream.getvalue()
