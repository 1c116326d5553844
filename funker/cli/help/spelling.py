"""Finds the words that a typo may stand for.

`difflib` is too tolerant for short words: it takes `start` for `secret`, and `url` for `build`.
"""

from __future__ import annotations

from collections.abc import Iterable

#: A shorter word with another letter is usually another word: `net` and `new`.
_MIN_LENGTH_FOR_SUBSTITUTION = 5
_MIN_LENGTH_FOR_TWO_EDITS = 8
_MIN_TYPED_LENGTH = 3


def corrections(typed: str, words: Iterable[str]) -> list[str]:
    """Return the words that are closest to a typo, or else those that it abbreviates."""
    typed = typed.lstrip("-")
    if len(typed) < _MIN_TYPED_LENGTH:
        return []
    limit = 2 if len(typed) >= _MIN_LENGTH_FOR_TWO_EDITS else 1
    distances = {word: _distance(typed, word.lstrip("-"), limit) for word in words}
    best = min(distances.values(), default=limit + 1)
    if best <= limit:
        return [word for word, distance in distances.items() if distance == best]
    return [word for word in distances if word.lstrip("-").startswith(typed)]


def is_slip(typed: str, word: str) -> bool:
    """Whether the typed word is clearly `word`: two letters swapped, or one edit in a long word."""
    typed = typed.lstrip("-")
    word = word.lstrip("-")
    is_long = len(word) > _MIN_LENGTH_FOR_SUBSTITUTION
    return _distance(typed, word, 1) <= 1 and (is_long or sorted(typed) == sorted(word))


def _distance(typed: str, word: str, limit: int) -> int:
    """Return the number of edits between two words, or more than `limit` if it exceeds that.

    An edit inserts, deletes or replaces a letter, or swaps two (optimal string alignment).
    """
    if abs(len(typed) - len(word)) > limit:
        return limit + 1
    substitution = 1 if len(typed) >= _MIN_LENGTH_FOR_SUBSTITUTION else 2
    rows = [list(range(len(word) + 1))]
    for i, typed_letter in enumerate(typed, 1):
        row = [i]
        for j, letter in enumerate(word, 1):
            replaced = rows[-1][j - 1] + (0 if typed_letter == letter else substitution)
            costs = [replaced, rows[-1][j] + 1, row[-1] + 1]
            if i > 1 and j > 1 and (typed[i - 2], typed_letter) == (letter, word[j - 2]):
                costs.append(rows[-2][j - 2] + 1)
            row.append(min(costs))
        rows.append(row)
    return rows[-1][-1]
