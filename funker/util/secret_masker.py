"""Masks secrets in a text, even if the text has only a part of one. Pure.

Programs seldom print a secret as it was stored. They parse fields out of it, escape it, or cut it
at a size limit. So there are two kinds of matches:

- Each line of a secret is masked where it occurs whole.
- A secret's *credentials* are also masked where a fragment of them occurs. The rest of a secret,
  such as a host or the name of a field, is text that errors need.

Masking takes time in proportion to the text, however many secrets there are.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from funker.util.redaction import (
    MASK,
    MIN_DISTINCT_CHARS,
    distinct_parts,
    passwords_in,
    spellings_of,
)

#: Texts are compared with the secrets in windows of this many characters.
_WINDOW = MIN_DISTINCT_CHARS
#: Of a longer secret, only windows that don't overlap are kept, because each takes about 100 bytes.
#: A fragment may then keep up to five characters at each end.
_MAX_OVERLAPPED_CHARS = 8192
#: Matches a run of the characters that generated tokens consist of.
_RUN_PATTERN = r"[\w+/-]{8,}"
#: Matches letters and digits, or upper and lower case, that alternate as they seldom do in words.
#: Also matches a mix of all three, which rules for passwords demand.
_RANDOM_PATTERN = (
    r"[A-Za-z]\d+[A-Za-z]|\d[A-Za-z]+\d|[a-z][A-Z].*[a-z][A-Z]|^(?=.*[A-Z])(?=.*[a-z])(?=.*\d)"
)
#: Matches a single word, or an address. `database` stays readable although a password is
#: `my-database-2024`, and so does the host in a line of `.pgpass`.
_READABLE_PATTERN = (
    r"[\W_]*([A-Za-z][a-z]{0,9}|[A-Z]{1,10}|([a-z-]+(\.[a-z-]+)+|\d+(\.\d+){3})(:\d+)?)[\W_]*"
)


class SecretMasker:
    """One thread may add a secret while another masks. `name` is a text that is never a secret."""

    def __init__(self, name: str = "") -> None:
        self._name = name
        #: The lines and the credentials, in each spelling.
        self._whole: set[str] = set()
        #: For each window that may begin a match, the lengths of the whole values that it begins.
        self._lengths: dict[str, frozenset[int]] = {}
        #: The windows of the credentials.
        self._fragments: set[str] = set()

    @property
    def is_empty(self) -> bool:
        return not self._whole

    def add(self, secret: str) -> None:
        credentials = distinct_parts(credentials_in(secret), name=self._name)
        for part in {*distinct_parts([secret], name=self._name), *credentials}:
            for spelling in spellings_of(part):
                self._whole.add(spelling)
                start = spelling[:_WINDOW]
                self._lengths[start] = self._lengths.get(start, frozenset()) | {len(spelling)}
        is_large = len(secret) > _MAX_OVERLAPPED_CHARS
        for credential in credentials:
            for spelling in [credential] if is_large else spellings_of(credential):
                starts = range(0, len(spelling) - _WINDOW + 1, _WINDOW if is_large else 1)
                self._fragments.update(spelling[start : start + _WINDOW] for start in starts)

    def mask(self, text: str) -> str:
        pieces = []
        shown_from = 0
        for start, end, has_whole_value in self._matches(text) if self._whole else ():
            if has_whole_value or not re.fullmatch(_READABLE_PATTERN, text[start:end]):
                pieces += [text[shown_from:start], MASK]
                shown_from = end
        return "".join([*pieces, text[shown_from:]])

    def _matches(self, text: str) -> Iterator[tuple[int, int, bool]]:
        """Yield each stretch of adjoining matches, and whether one of them is a whole value."""
        start = end = 0
        has_whole_value = False
        for at in range(len(text) - _WINDOW + 1):
            window = text[at : at + _WINDOW]
            whole = self._whole_length(text, at) if window in self._lengths else 0
            if not (whole or window in self._fragments):
                continue
            if at > end:
                if end:
                    yield start, end, has_whole_value
                start, has_whole_value = at, False
            end = max(end, at + (whole or _WINDOW))
            has_whole_value = has_whole_value or whole > 0
        if end:
            yield start, end, has_whole_value

    def _whole_length(self, text: str, at: int) -> int:
        """Return the length of the longest whole value that begins at this position, or 0."""
        candidates = (text[at : at + length] for length in self._lengths[text[at : at + _WINDOW]])
        return max((len(value) for value in candidates if value in self._whole), default=0)


def credentials_in(secret: str) -> Iterator[str]:
    """Yield the parts of a secret that may grant access.

    These are its passwords, its random tokens, and each line that is a single value.
    """
    lines = secret.strip().splitlines()
    # A line of a file may be an assignment or a comment. A single line may be a passphrase.
    fields_pattern = r"[\s=:]" if len(lines) > 1 else r"://|^[{\[]|[\s;&,]\w+="
    for line in map(str.strip, lines):
        if re.search(fields_pattern, line):
            yield from passwords_in(line)
            runs = re.findall(_RUN_PATTERN, line)
            yield from (run for run in runs if re.search(_RANDOM_PATTERN, run))
        else:
            yield line
