"""Parsing the resource limits of calls."""

from __future__ import annotations

import pytest

from funker.spec import FunctionSpec, SpecError, parse_ulimits


def test_limits_are_spelled_as_docker_s() -> None:
    limits = parse_ulimits(["as=256m", "cpu=1m", "fsize=1k", "nofile=64", "nproc=8", "cpu=2"])
    assert limits == {"as": 256 << 20, "cpu": 2, "fsize": 1024, "nofile": 64, "nproc": 8}
    assert FunctionSpec(name="add", image="sha256:1", ulimits=limits).ulimits == limits


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("nofile", "isn't NAME=VALUE"),
        ("core=1", 'no limit "core"'),
        ("nofile=many", "isn't a number"),
        ("nofile=1:2", "a soft and a hard limit"),
        ("cpu=1.5", "a whole number"),
        ("as=lots", "isn't a size"),
        ("nproc=0", "more than zero"),
    ],
)
def test_a_limit_that_can_t_be_read_is_named(text: str, message: str) -> None:
    with pytest.raises(SpecError, match=r"^ulimit") as caught:
        parse_ulimits([text])
    assert message in caught.value.message
