"""A pipeline over files on two nodes, without a volume."""

from __future__ import annotations

import json
import random
from contextlib import closing
from pathlib import Path

from tests.cluster import Cluster
from tests.swarm.test_disks import Installation
from tests.waiting import until

HANDLER = """
import socket, time
import funker

def handle(photo: funker.File):
    time.sleep(1)
    reversed_photo = funker.File(photo.read_bytes()[::-1], name=photo.name)
    return {"file": reversed_photo, "replica": socket.gethostname()}
"""
FILES = 16


def test_both_nodes_read_and_write_files_although_the_job_service_is_killed(
    two_nodes: Cluster, tmp_path: Path
) -> None:
    installation = Installation(two_nodes, tmp_path)
    funker = installation.funker
    paths = [tmp_path / f"{number}.raw" for number in range(FILES)]
    for number, path in enumerate(paths):
        path.write_bytes(random.Random(number).randbytes(20_000_000 if number == 1 else 1_500_000))
    with closing(installation.engine):
        funker.ok("up", "--registry", two_nodes.registry)
        options = ("--isolation=process", "--replicas=2")
        funker.ok("deploy", installation.write("reverse", HANDLER), *options)
        group = funker.ok("map", "reverse", *paths, "--detach").stdout.strip()
        until(lambda: json.loads(funker.ok("jobs", "inspect", group).stdout)["group"]["done"])
        installation.api.kill(installation.container("funker_jobs"))
        until(lambda: funker("jobs", "inspect", group).code == 0, "a new job service")
        printed = funker.ok("jobs", "result", group, "--save-to", tmp_path / "out").stdout
    results = [json.loads(line)["value"] for line in printed.splitlines()]
    assert len({result["replica"] for result in results}) == 2
    for path, result in zip(paths, results, strict=True):
        assert Path(result["file"]).read_bytes() == path.read_bytes()[::-1]
