"""The pipeline of examples/album on two nodes, without a volume."""

from __future__ import annotations

import io
import json
import random
import shutil
from contextlib import closing
from pathlib import Path

import docker
from PIL import Image

from tests.cluster import Cluster
from tests.effort import by_tier
from tests.swarm.test_disks import Installation
from tests.waiting import until

EXAMPLE = Path(__file__).parents[2] / "examples" / "album" / "album.py"
PHOTOS = by_tier(16, release=500)
CORRUPT = 5
TIMEOUT_S = 300.0
REPAIR = "\nfrom PIL import ImageFile\nImageFile.LOAD_TRUNCATED_IMAGES = True\n"


def write_photo(path: Path, number: int) -> None:
    """Write a JPEG of 1 to 50 MB, whose height is its number plus 100."""
    Image.effect_noise((200, 100 + number), 50).save(jpeg := io.BytesIO(), format="JPEG")
    generator = random.Random(number)
    size = 50_000_000 if number == 1 else int(1e6 * 50 ** (generator.random() ** 6))
    whole = jpeg.getvalue() + generator.randbytes(size - jpeg.tell())  # decoders ignore the rest
    path.write_bytes(whole[:2000] if number == CORRUPT else whole)


def test_the_album_outlasts_kills_and_retries_only_its_corrupt_photo(
    two_nodes: Cluster, tmp_path: Path
) -> None:
    installation = Installation(two_nodes, tmp_path)
    funker = installation.funker
    paths = [tmp_path / f"{number}.jpg" for number in range(PHOTOS)]
    for number, path in enumerate(paths):
        write_photo(path, number)
    (source := tmp_path / "album").mkdir()
    code = Path(shutil.copy(EXAMPLE, source))

    def members(state: str) -> dict[int, dict[str, object]]:
        listed = funker.ok("jobs", "ls", "shrink", "--state", state, "-n1000", "--json").json
        return {job["group_index"]: job for job in listed}

    def containers(host: str, service: str) -> list[str]:
        filters = {"label": f"com.docker.swarm.service.name={service}"}
        with closing(docker.APIClient(host)) as api:
            return [each["Names"][0].lstrip("/") for each in api.containers(filters=filters)]

    def kill(service: str, hosts: list[str]) -> None:
        for host in hosts:
            with closing(docker.APIClient(host)) as api:
                for name in containers(host, service):
                    api.kill(name)

    with closing(installation.engine):
        funker.ok("up", "--registry", two_nodes.registry)
        funker.ok("deploy", source, "--replicas=2", "--slots=1")
        funker.ok("update", "shrink", f"--job-rate={PHOTOS // 2}/h")  # half wait for the kills
        replicas = [until(lambda host=host: containers(host, "shrink")) for host in two_nodes.hosts]
        job = funker.ok("submit", "album", *(f"photos=@{path}" for path in paths)).stdout.strip()
        (group,) = until(lambda: funker.ok("jobs", "ls", "shrink", "--json").json)
        kill("album", two_nodes.hosts)  # the group's submitter

        def have_both_nodes_worked() -> bool:
            calls = funker.ok("calls", "shrink", "-n1000", "--json").json
            worked = {call["replica"] for call in calls if call["outcome"] == "ok"}
            return all(names[0] in worked for names in replicas)

        until(have_both_nodes_worked, replicas)
        kill("shrink", two_nodes.hosts[1:])
        kill("funker_jobs", two_nodes.hosts)
        until(lambda: funker("jobs", "inspect", job).code == 0, "a new job service")
        assert members("waiting")
        funker.ok("update", "shrink", "--job-rate=1000/s")
        failed = funker("jobs", "result", job, timeout=TIMEOUT_S)
        assert f"shrink.submit_many #1 {CORRUPT}" in failed.stderr
        assert "truncated" in failed.stderr
        assert not members("lost")
        done = members("done")
        assert ([*members("dead")], len(done)) == ([CORRUPT], PHOTOS - 1)

        code.write_text(code.read_text() + REPAIR)
        funker.ok("deploy", source)
        assert funker.ok("jobs", "retry", group["id"]).stdout == "1\n"
        saved = funker.ok("jobs", "result", job, "--save-to", tmp_path / "small").stdout
        assert {index: each for index, each in members("done").items() if index != CORRUPT} == done
    for number, path in zip(range(PHOTOS), map(Path, json.loads(saved)), strict=True):
        with Image.open(path) as thumbnail:
            assert (path.name, thumbnail.size) == (f"{number}-200.jpg", (200, 100 + number))
