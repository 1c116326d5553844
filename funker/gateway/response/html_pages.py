"""The HTML pages that the gateway shows in place of a web app: sign-in, cold start, error. Pure.

All paths at an app's host name belong to the app, so these pages inline their styles and scripts.
"""

from __future__ import annotations

import base64
import functools
import re
from hashlib import sha256
from html import escape
from pathlib import Path

from funker.gateway.http.response import Response, text_response
from funker.gateway.http.types import Header
from funker.gateway.request.function_request import Request

HTML = "text/html; charset=utf-8"
#: The template disables the rest of the page, which is for a browser that doesn't run this script.
_RELOAD = b'location.reload();document.write("<template>")'


def _headers(script: bytes, extra_directives: bytes = b"") -> list[Header]:
    policy = b"default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-%b'%b"
    digest = base64.b64encode(sha256(script).digest())
    return [
        (b"cache-control", b"no-store"),
        (b"content-security-policy", policy % (digest, extra_directives)),
    ]


#: Response headers that disable caching and allow no script except `_RELOAD`.
HEADERS = _headers(_RELOAD)
#: Stands in for the code of a `CallerError`.
REFUSED = "refused"
#: User-facing text by error code.
_ERROR_MESSAGES = {
    REFUSED: "This request can't be completed.",
    "bad_request": "This request has missing or invalid fields.",
    "init_failed": "This app can't start.",
    "queue_full": "This app is busy.",
}
#: Without a previous cold start to compare with, the page reports a delay after this long.
_DEFAULT_NOTICE_DELAY_S = 30.0
#: With a previous cold start, the page waits at least this long before it reports a delay.
_MIN_NOTICE_DELAY_S = 5.0


def cold_start(name: str, *, waited_s: float, start_s: float | None) -> str:
    """Return the cold start page without its end. `start_s` is the last cold start's duration."""
    if start_s is None:
        bar_class = "unknown"
        message = "This may take a moment."
        notice_delay_s = _DEFAULT_NOTICE_DELAY_S
    else:
        estimate = (
            f"{max(round(start_s), 1)} s" if start_s < 90 else f"{round(start_s / 60)} minutes"
        )
        bar_class = "known"
        message = f"This takes about {estimate}."
        notice_delay_s = max(1.5 * start_s - waited_s, _MIN_NOTICE_DELAY_S)
    css_variables = (
        f"--takes: {start_s or 0:.1f}s; --waited: -{waited_s:.1f}s; --long: {notice_delay_s:.0f}s"
    )
    return page_head(f"{name} is starting") + (
        f'<section role="status" style="{css_variables}"><h1>{escape(name)}</h1>'
        f"<p>Starting. {message}</p>"
        f'<div class="track {bar_class}"><i></i></div>'
        '<p class="soft long">This is taking longer than usual. '
        "The page reloads automatically.</p></section>"
    )


def stopped(name: str) -> str:
    """Return the page of an app that no request starts, without its end."""
    return page_head(f"{name} is stopped") + (
        f'<section role="status"><h1>{escape(name)}</h1>'
        "<p>This app is stopped. The page reloads when it runs again.</p></section>"
    )


def reload_section(query: bytes) -> bytes:
    """Return the end of the cold start page, which makes the browser repeat its request.

    A proxy's content security policy may block the script. A refresh then does it, but has to drop
    the URL's fragment, or it would only scroll. It has no path, because the proxy may rewrite that.
    """
    url = b"?" + escape(query.decode("latin-1")).encode("latin-1")
    return (
        b'<script>%b</script><meta http-equiv="refresh" content="0;url=%b">'
        b'<a href="%b">Continue</a></main>' % (_RELOAD, url, url)
    )


def page_head(title: str) -> str:
    return (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width">'
        f"<title>{escape(title)}</title>"
        f"<style>{_file('tokens.css')}{_file('app-pages.css')}</style><main>"
    )


def error_section(name: str, code: str, hint: str) -> str:
    """Return the end of a page that shows an error, and hides any cold start message above it."""
    message = _ERROR_MESSAGES.get(code, "This app isn't responding.")
    hint_html = re.sub("`(.+?)`", r"<code>\1</code>", escape(hint))
    return (
        "<style>[role=status] { display: none }</style>"
        f'<section role="alert"><h1>{escape(name)}</h1><p class="bad">{message}</p>'
        f'<p class="soft">{hint_html}</p><a href="">Try again</a></section></main>'
    )


def unauthorized(request: Request) -> Response:
    """Return the sign-in page as a 401 response, served at the URL that the browser requested."""
    message = "Your access has ended." if request.has_session else "Sign in to open this app."
    if request.method != "GET":
        message = "You aren't signed in any more, so the form wasn't sent."
    page = sign_in(request, 401, message)
    return page._replace(headers=[*page.headers, (b"www-authenticate", b'Bearer realm="funker"')])


def sign_in(request: Request, status: int, message: str) -> Response:
    name = escape(request.target.function)
    script = _file("app-sign-in.js")
    form_data = {
        "app": request.prefix.decode("latin-1") + "/",
        "method": request.method,
        "words": message,
        "direct": "1" if request.client_headers.get(b"sec-fetch-site") == b"none" else "",
    }
    data = "".join([f' data-{key}="{escape(value)}"' for key, value in form_data.items()])
    page = page_head(f"Sign in to {request.target.function}") + (
        f'<h1>{name}</h1><p id="words">{escape(message)}</p><form{data}><div>'
        '<label for="token">Token</label>'
        '<input id="token" type="password" autocomplete="current-password" required>'
        '<p class="soft">Without a token, ask for a link from <code>funker invite</code>.</p></div>'
        '<p id="error" class="bad" role="alert"></p><button name="enter">Sign in</button></form>'
        f"</main><script>{script}</script>"
    )
    extra_directives = b"; connect-src 'self'; form-action 'none'; frame-ancestors 'none'"
    return text_response(
        status, page, _headers(script.encode(), extra_directives), content_type=HTML
    )


@functools.cache
def _file(name: str) -> str:
    return (Path(__file__).parents[2] / "dashboard" / name).read_text("utf-8")
