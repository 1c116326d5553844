from funker.mcp.progress import BURST, PER_SECOND, Progress


def test_the_rate_is_limited_after_a_burst_and_skipped_steps_still_count():
    progress = Progress("token", 0)
    sent = [progress.advance("word", 60 + step / 1000) for step in range(3000)]
    counts = [notification["params"]["progress"] for notification in sent if notification]
    assert counts[:BURST] == [*range(1, BURST + 1)]
    assert len(counts) == BURST + 3 * PER_SECOND - 1
    assert counts[-1] > 2900
