"""The order of the steps, the controller's update and the format number."""

import contextlib

import pytest

from funker.backends.errors import BackendError
from funker.backends.installation_format import FORMAT, OtherFormat, require_current
from funker.migrations import local
from funker.migrations.migration import Migration, Step
from funker.migrations.swarm import steps as swarm


def step(format):
    return Step(
        format=format,
        prepare=lambda log: log.append(f"prepare {format}"),
        finish=lambda log: log.append(f"finish {format}"),
    )


class Logged(Migration):
    def __init__(self, stored):
        self.log = []
        super().__init__(self.log, [step(2), step(3)], stored)

    def _begin(self):
        pass

    def _save_format(self):
        self.log.append("number")


@pytest.mark.parametrize(
    ("stored", "fails", "is_upgraded", "log"),
    [
        (1, False, True, "prepare 2, prepare 3, up, finish 2, finish 3, number"),
        (2, False, True, "prepare 3, up, finish 3, number"),
        (3, False, True, "up"),
        (2, True, False, "prepare 3, up"),
        (2, True, True, "prepare 3, up, finish 3, number"),
    ],
    ids=["two missing", "one missing", "current", "rolled back", "upgraded, but a node is down"],
)
def test_steps_finish_only_once_the_old_controller_is_gone(stored, fails, is_upgraded, log):
    migration = Logged(stored)

    def up():
        migration.log.append("up")
        if fails:
            raise BackendError("unhealthy")
        return []

    with pytest.raises(BackendError, match="unhealthy") if fails else contextlib.nullcontext():
        migration.around(up, lambda: is_upgraded)
    assert ", ".join(migration.log) == log


def test_the_format_of_a_later_release_is_refused():
    with pytest.raises(OtherFormat, match="a later release"):
        Logged(FORMAT + 1)


@pytest.mark.parametrize(("stored", "hint"), [(FORMAT - 1, "`funker up`"), (FORMAT + 1, "Install")])
def test_other_commands_say_what_to_do_about_another_format(stored, hint):
    with pytest.raises(OtherFormat) as raised:
        require_current(stored)
    assert hint in raised.value.hint


def test_the_steps_are_in_order_and_lead_to_the_current_format():
    by_backend = [[step.format for step in steps] for steps in (local.STEPS, swarm.STEPS)]
    assert all(formats == sorted(formats) for formats in by_backend)
    assert max(map(max, by_backend)) == FORMAT
