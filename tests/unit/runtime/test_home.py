"""A stack's replica that mounts data asks the router before it loads its code."""

import pytest

from funker.protocol import home_check
from funker.protocol.conditions import causes
from funker_runtime.storage.home import mounts_data

CONTAINER = """\
431 380 0:52 / / rw,relatime - overlay overlay rw,lowerdir=/l
432 431 0:55 / /proc rw,nosuid - proc proc rw
433 431 0:56 / /dev rw,nosuid - tmpfs tmpfs rw
436 435 0:27 / /sys/fs/cgroup ro,nosuid - cgroup2 cgroup rw
440 431 254:0 /usr/bin/tini /usr/sbin/docker-init ro,relatime - ext4 /dev/vda rw
441 431 254:0 /docker/containers/1/resolv.conf /etc/resolv.conf rw,relatime - ext4 /dev/vda rw
442 431 254:0 /docker/containers/1/hostname /etc/hostname rw,relatime - ext4 /dev/vda rw
443 431 254:0 /docker/containers/1/hosts /etc/hosts rw,relatime - ext4 /dev/vda rw
444 431 0:50 /key /run/secrets/funker-client-key ro,relatime shared:1 - tmpfs tmpfs ro
"""
REPORT = {"conditions": (), "nodes_without_data": ["b"]}


@pytest.mark.parametrize(
    ("mount", "is_data"),
    [
        ("/docker/volumes/data/_data /data rw,relatime master:1 - ext4 /dev/vda rw", True),
        ("/docker/volumes/data/_data /data ro,relatime - ext4 /dev/vda rw", True),
        ("/srv/app /runs rw,relatime - ext4 /dev/vda rw", True),
        ("/ /data rw,relatime - nfs4 :/export rw", True),
        ("/srv/models /models ro,relatime - ext4 /dev/vda rw", False),
        ("/ /tmp rw,nosuid - tmpfs tmpfs rw", False),
        ("/app.sock /run/app.sock rw - ext4 /dev/vda rw", False),
    ],
)
def test_only_a_replica_that_mounts_data_asks(mount, is_data):
    assert mounts_data([*CONTAINER.splitlines(), f"450 431 254:0 {mount}"]) == is_data


@pytest.mark.parametrize(
    ("report", "node", "age_s", "verdict"),
    [
        (REPORT, "a", 60.0, "load"),
        (REPORT, "a", None, "load"),
        (REPORT, "b", 0.5, "exit"),
        (REPORT, "b", 1.5, "ask again"),
        (REPORT, "", 0.5, "load"),
        (REPORT, "", 1.5, "ask again"),
        (REPORT, "", None, "ask again"),
        (REPORT | {"conditions": causes("volume", "it is gone")}, "a", 0.5, "exit"),
        (REPORT | {"conditions": causes("volume", "it is gone")}, "", 1.5, "ask again"),
        (None, "a", 1.5, "ask again"),
        (None, "a", 0.5, "load"),
    ],
)
def test_a_replica_loads_at_the_home_or_after_a_report_that_is_newer(report, node, age_s, verdict):
    assert home_check.verdict(home_check.reply(report, node, age_s), uptime_s=1.0) == verdict
