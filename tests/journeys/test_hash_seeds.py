"""All processes and versions of a function order a set in the same way."""

from __future__ import annotations

from funker.names.canaries import canary_of
from funker.spec.canary import as_canary
from funker.spec.versions import DeployInfo
from tests.backend_cases import on_both_backends

HASH = "def handle(): return hash('funker')"


@on_both_backends
def test_a_function_keeps_its_own_hash_seed_through_deploys(platform):
    funker = platform.funker
    source = platform.write(HASH, "seeded")
    funker.ok("deploy", source, "--replicas", "1")
    first = funker.ok("call", "seeded").json
    assert funker.ok("call", "seeded").json == first
    assert "unchanged" in funker.ok("deploy", source, "--replicas", "1").stderr
    assert platform.backend.deployed()["seeded"].env == {}

    spec = platform.backend.deployed()["seeded"].changed(env={"VERSION": "2"})
    platform.backend.deploy(as_canary(spec, 0.1, DeployInfo(by="ann")))
    assert funker.ok("call", canary_of("seeded")).json == first
    platform.backend.remove(canary_of("seeded"))
    funker.ok("deploy", source, "-e", "VERSION=3")
    assert funker.ok("call", "seeded").json == first

    funker.ok("deploy", source, "seeded-too", "--replicas", "1")
    assert funker.ok("call", "seeded-too").json != first
    funker.ok("rm", "-y", "seeded", "seeded-too")
