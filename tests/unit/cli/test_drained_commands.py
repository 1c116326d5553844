from tests.command_tree import commands
from tests.journeys.drained_commands import DESTRUCTIVE, REFUSING, WARNING, WORKING


def test_the_journey_on_a_drained_manager_has_every_command():
    leaves = [words for words, command in commands().items() if not hasattr(command, "commands")]
    assert sorted([*WORKING, *WARNING, *REFUSING, *DESTRUCTIVE]) == sorted(leaves)
