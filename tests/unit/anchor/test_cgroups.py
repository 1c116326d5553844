"""The anchor's reader, on trees with the layouts and the files of both cgroup versions."""

import shutil

import pytest

from funker.anchor.cgroups import Cgroups
from funker.protocol.anchors.usage import read_samples, usage_query, usage_reply
from funker.protocol.errors import ProtocolError
from funker.protocol.messages import Reply

FIRST, SECOND = "1a" * 32, "2b" * 32
IDS = [FIRST[:12], SECOND[:12]]
V1 = {
    "cpu,cpuacct/{}/cpuacct.usage": "1500000000\n",
    "memory/{}/memory.usage_in_bytes": "9000\n",
    "memory/{}/memory.stat": "cache 3000\ninactive_file 1\ntotal_inactive_file 2000\n",
}
V2 = {
    "cgroup.controllers": "cpuset cpu io memory pids\n",
    "{}/cpu.stat": "usage_usec 1500000\nuser_usec 1000000\nsystem_usec 500000\nnr_periods 0\n",
    "{}/memory.current": "9000\n",
    "{}/memory.stat": "anon 6000\nfile 3000\ninactive_anon 1\ninactive_file 2000\nactive_file 1\n",
}


def create(root, files, cgroup):
    for name, text in files.items():
        path = root / name.format(cgroup)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)


def figures(cgroups):
    samples = read_samples(usage_reply(usage_query(IDS), cgroups.sample(IDS)))
    return {id: (round(sample.cpu_s, 6), sample.memory) for id, sample in samples.items()}


@pytest.mark.parametrize("files", [V1, V2], ids=["v1", "v2"])
@pytest.mark.parametrize(
    "cgroup",
    [
        "docker/{}",
        "system.slice/docker-{}.scope",
        "apps.slice/apps-web.slice/docker-{}.scope",
        f"docker/{'3c' * 32}/docker/{{}}",
        "{}",
    ],
    ids=["cgroupfs", "systemd", "a parent", "nested", "no parent"],
)
def test_containers_are_read_as_they_come_and_go(tmp_path, files, cgroup):
    if files is V1:
        (tmp_path / "cpuacct").symlink_to("cpu,cpuacct")
    create(tmp_path, files, cgroup.format(FIRST))
    cgroups = Cgroups(tmp_path)
    assert figures(cgroups) == {IDS[0]: (1.5, 7000)}
    create(tmp_path, files, cgroup.format(SECOND))
    for directory in [*tmp_path.rglob(f"*{FIRST}*")]:
        shutil.rmtree(directory, ignore_errors=True)
    assert figures(cgroups) == {IDS[1]: (1.5, 7000)}


def test_cpu_time_is_read_without_memory_accounting(tmp_path):
    create(tmp_path, {name: V2[name] for name in V2 if "memory" not in name}, f"docker/{FIRST}")
    assert figures(Cgroups(tmp_path)) == {IDS[0]: (1.5, 0)}


def test_a_missing_mount_is_an_error_each_time(tmp_path):
    cgroups = Cgroups(tmp_path)
    for _ in range(2):
        with pytest.raises(FileNotFoundError):
            cgroups.sample(IDS)


@pytest.mark.parametrize(
    "body", [b"", b"[]", b'{"a": 1}', b'{"a": [1, 2]}', b'{"a": [1, 2, 1e999]}']
)
def test_an_invalid_reply_has_no_samples(body):
    with pytest.raises(ProtocolError):
        read_samples(Reply(number=0, body=body))
