"""The replica graph is reconstructed from the changes of the count."""

from funker.telemetry.replica_counts import ReplicaChange, peak_counts

MINUTES = range(0, 300, 60)


def test_without_changes_the_count_was_always_the_current_one():
    assert peak_counts([], 3, MINUTES) == [3] * 5


def test_a_short_peak_is_visible():
    steps = [(70, 0, 5), (75, 5, 1), (200, 1, 0), (310, 0, 2)]
    changes = [ReplicaChange("shop", *step) for step in steps]
    assert peak_counts(changes, 2, MINUTES) == [0, 5, 1, 1, 0]
