from __future__ import annotations

from funker.jobs.dashboard import sign_in_codes
from funker.jobs.queue.store import Store


def test_a_code_gives_its_token_once(store: Store) -> None:
    codes = {token: sign_in_codes.add(store, token) for token in ("funker_a", "funker_é")}
    assert sign_in_codes.redeem(store, "guessed") is None
    for token, code in codes.items():
        assert sign_in_codes.redeem(store, code) == token
        assert sign_in_codes.redeem(store, code) is None


def test_a_code_works_for_a_minute(store: Store, monkeypatch) -> None:
    code = sign_in_codes.add(store, "funker_a")
    later = sign_in_codes.time.time() + sign_in_codes.DEFAULT_LIFETIME_S + 1
    monkeypatch.setattr(sign_in_codes.time, "time", lambda: later)
    assert sign_in_codes.redeem(store, code) is None


def test_the_oldest_code_is_evicted_at_the_limit(store: Store, monkeypatch) -> None:
    monkeypatch.setattr(sign_in_codes, "MAX_CODES", 2)
    first, *others = (sign_in_codes.add(store, str(n)) for n in range(3))
    assert sign_in_codes.redeem(store, first) is None
    assert [sign_in_codes.redeem(store, code) for code in others] == ["1", "2"]
