"""What a person sees in the place of a web app: while the app starts, and if it can't answer. Pure.

All paths at an app's host name belong to the app, so a page links to no other file.
"""

from __future__ import annotations

import base64
import functools
import re
from hashlib import sha256
from html import escape
from pathlib import Path

from funker.gateway.passed_headers import Header

HTML = "text/html; charset=utf-8"
# `<meta http-equiv="refresh">` only scrolls if the address has a part after #.
_RELOAD = b"location.reload()"
#: Ends the page of a starting app: the browser asks again.
AGAIN = b"</main><script>%b</script>" % _RELOAD
HEADERS: list[Header] = [
    (b"cache-control", b"no-store"),
    (
        b"content-security-policy",
        b"default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-%b'"
        % base64.b64encode(sha256(_RELOAD).digest()),
    ),
]
#: What people read instead of an error's code.
_PROBLEMS = {"init_failed": "This app can't start.", "queue_full": "This app is busy."}
#: Seconds after which a start of unknown length counts as long, and the least for a known one.
_LONG_S, _LEAST_S = 30.0, 5.0


def starting(name: str, *, waited_s: float, start_s: float | None) -> str:
    """Return the beginning of a page. `start_s` is how long the last start took."""
    if start_s is None:
        bar, words, long_s = "unknown", "This may take a moment.", _LONG_S
    else:
        about = f"{max(round(start_s), 1)} s" if start_s < 90 else f"{round(start_s / 60)} minutes"
        bar, words = "known", f"This takes about {about}."
        long_s = max(1.5 * start_s - waited_s, _LEAST_S)
    times = f"--takes: {start_s or 0:.1f}s; --waited: -{waited_s:.1f}s; --long: {long_s:.0f}s"
    return beginning(f"{name} is starting") + (
        f'<section role="status" style="{times}"><h1>{escape(name)}</h1><p>Starting. {words}</p>'
        f'<div class="track {bar}"><i></i></div>'
        '<p class="soft long">It takes longer today. This page goes on by itself.</p></section>'
    )


def beginning(title: str) -> str:
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width">'
        f"<title>{escape(title)}</title><style>{_style()}</style><main>"
    )


def problem(name: str, code: str, hint: str) -> str:
    """Return the end of a page for an error. It hides what `starting` has said."""
    words = _PROBLEMS.get(code, "This app doesn't answer.")
    remedy = re.sub("`(.+?)`", r"<code>\1</code>", escape(hint))
    return (
        "<style>[role=status] { display: none }</style>"
        f'<section role="alert"><h1>{escape(name)}</h1><p class="bad">{words}</p>'
        f'<p class="soft">{remedy}</p><a href="">Try again</a></section></main>'
    )


@functools.cache
def _style() -> str:
    files = Path(__file__).parent.parent / "page"
    return "".join((files / name).read_text() for name in ("tokens.css", "visitor.css"))
