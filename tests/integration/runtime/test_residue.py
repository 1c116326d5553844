"""With `isolation: process`, no state leaks from one call to the next, except as documented."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import funker

ROOT = Path(__file__).resolve().parents[3]
HANDLER = ROOT / "tests" / "residue" / "handler.py"
GUIDE = ROOT / "docs" / "security.md"

CHANNELS = re.findall(r'^@finds\("(.+)"\)|^file_channel\("(.+?)"', HANDLER.read_text(), re.M)
NAMES = [finder or file_channel for finder, file_channel in CHANNELS]
#: Without `preload`, calls have no directories of their own, and two channels don't exist.
NAMES_WITHOUT_PRELOAD = [name for name in NAMES if "call's directory" not in name]


def documented() -> set[str]:
    """The open channels in the guide."""
    _, _, section = GUIDE.read_text().partition("## Side channels")
    return set(re.findall(r"^\| `(.+?)` \|", section, re.MULTILINE))


def without_preload() -> set[str]:
    """Those of them that the guide doesn't restrict to `--preload`."""
    _, _, section = GUIDE.read_text().partition("## Side channels")
    return set(re.findall(r"^\| `(.+?)` \|(?!.*--preload)", section, re.MULTILINE))


@pytest.fixture(scope="module")
def function(start_module_replica: Callable[..., Any]):
    code = HANDLER.read_text()
    replica = start_module_replica(
        code, name="residue", FUNKER_ISOLATION="process", FUNKER_SLOTS="1"
    )
    (replica.directory / "owned").write_text("mine")
    return replica


def test_the_test_covers_every_side_channel_of_the_handler(function) -> None:
    assert sorted(function(act="list")) == sorted(NAMES)


@pytest.mark.parametrize("channel", NAMES)
def test_only_documented_side_channels_leak_state_to_the_next_call(function, channel: str) -> None:
    try:
        left = function(channel=channel, act="leave")
    except funker.CallError as error:
        left = error.message
    found = function(channel=channel, act="find")
    is_open = found != "'nothing'"
    if channel in documented():
        assert is_open, f"the guide says that {channel!r} is open; leaving it gave {left!r}"
    else:
        assert not is_open, f"not in the guide: {channel!r} leaves {found}; it gave {left!r}"


def test_without_preload_fewer_side_channels_are_open(start_replica) -> None:
    variables = {"FUNKER_ISOLATION": "process", "FUNKER_PRELOAD": ""}
    function = start_replica(HANDLER.read_text(), name="residue", **variables)
    (function.directory / "owned").write_text("mine")
    is_open = {}
    for channel in NAMES_WITHOUT_PRELOAD:
        with contextlib.suppress(funker.CallError):
            function(channel=channel, act="leave")
        is_open[channel] = function(channel=channel, act="find") != "'nothing'"
    assert {*filter(is_open.get, is_open)} <= without_preload() < documented()
