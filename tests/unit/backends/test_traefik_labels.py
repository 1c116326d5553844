"""Warnings about Traefik labels that conflict with the gateway."""

from __future__ import annotations

import pytest

from funker.backends.traefik_labels import conflicts

PUBLIC = {"funker.http.public": "true"}
SCALED = {"funker.scale.min": "1"}
SLEEPS = {"funker.scale.min": "0"}
RULE = {"traefik.http.routers.wiki.rule": "Host(`wiki.example`)"}
DIRECT = RULE | {"traefik.enable": "true", "traefik.http.services.w.loadbalancer.server.port": "80"}
LOGIN = {"traefik.http.routers.wiki.middlewares": "login@file, compress"}
BY_NAME = RULE | {"traefik.http.routers.wiki.service": "funker@swarm"}
BY_URL = RULE | {"traefik.http.services.w.loadbalancer.server.url": "http://funker_gateway:8080"}

NO_LOAD = "sees no load"
NO_TOKEN = "need no token"
NO_LOGIN = "labels: compress, login@file"
DROPPED = "while it has no replicas"


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        (PUBLIC | SLEEPS, []),
        (DIRECT | PUBLIC, []),
        (DIRECT | PUBLIC | SCALED, [NO_LOAD]),
        (DIRECT | PUBLIC | SCALED | {"funker.scale.pinned": "true"}, []),
        (DIRECT, [NO_TOKEN]),
        (DIRECT | LOGIN | SLEEPS, [NO_LOAD, NO_TOKEN]),
        (DIRECT | LOGIN | PUBLIC, [NO_LOGIN]),
        (DIRECT | LOGIN | {"funker.http.public-paths": "/hook"}, [NO_TOKEN, NO_LOGIN]),
        (DIRECT | {"traefik.http.routers.wiki.service": "w@swarm"}, [NO_TOKEN]),
        ({"traefik.enable": "true"}, [NO_TOKEN]),
        (RULE, [NO_TOKEN]),
        ({"Traefik.HTTP.Routers.wiki.Rule": "Host(`a`)"}, [NO_TOKEN]),
        ({"traefik.tcp.routers.ssh.rule": "HostSNI(`*`)"} | SCALED, [NO_LOAD]),
        (DIRECT | SLEEPS | {"traefik.enable": "false"}, []),
        (DIRECT | LOGIN | PUBLIC | {"traefik.enable": "false"}, [NO_LOGIN]),
        (BY_NAME | SCALED, []),
        (BY_URL | SCALED, []),
        (BY_URL | SLEEPS, [DROPPED]),
        (BY_NAME | LOGIN | PUBLIC | SLEEPS, [DROPPED, NO_LOGIN]),
        ({"traefik.http.services": "", "traefik.http.services.": ""} | PUBLIC, []),
    ],
)
def test_each_conflict_is_named(labels, expected):
    problems = [*conflicts(labels)]
    assert len(problems) == len(expected), problems
    assert all(phrase in problem for phrase, problem in zip(expected, problems, strict=True))
