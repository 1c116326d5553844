"""The frames that a call's record keeps of a traceback."""

from __future__ import annotations

import traceback

from funker.protocol.call_record import stack_frames


def fail(depth: int, value: str) -> None:
    if depth % 2:  # noqa: SIM114 - Python abbreviates the repetitions of one line
        fail(depth - 1, value)
    elif depth:
        fail(depth - 1, value)
    raise ValueError(f"{value}\n    {value}")


def frames_of(depth: int, *, is_grouped: bool = False) -> str:
    try:
        fail(depth, "ada@example.com")
    except ValueError as error:
        raised = ExceptionGroup("several", [error]) if is_grouped else error
        return stack_frames("".join(traceback.format_exception(raised)))
    raise AssertionError


def test_frames_have_their_source_lines_but_no_values():
    for frames in (frames_of(0), frames_of(0, is_grouped=True)):
        assert "in fail\n" in frames
        assert frames.endswith('raise ValueError(f"{value}\\n    {value}")')
        assert "ada@example.com" not in frames.replace('"ada@example.com"', "")


def test_a_deep_stack_keeps_both_ends():
    frames = frames_of(200)
    assert (frames.count('File "'), "in frames_of" in frames, "  …" in frames) == (30, True, True)


def test_the_frames_of_javascript():
    frames = "    at price (./handler.mjs:2:9)\n    at async ./handler.mjs:5:3"
    assert stack_frames(f"Error: no cake\n{frames}\n") == frames
    assert stack_frames("") is None
