"""Only a browser that opens a page gets the cold start page."""

import pytest

from funker.gateway.request.user_agents import is_navigation, prefers_html

BROWSER = b"text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"


@pytest.mark.parametrize(
    ("client", "accept", "headers", "expected"),
    [
        ("a browser over HTTPS", BROWSER, {b"sec-fetch-mode": b"navigate"}, True),
        ("a browser over HTTP", BROWSER, {b"upgrade-insecure-requests": b"1"}, True),
        ("jQuery", b"text/html, */*; q=0.01", {b"sec-fetch-mode": b"cors"}, False),
        ("Turbo over HTTP", b"text/html, application/xhtml+xml", {}, False),
        ("pip", b"application/vnd.pypi.simple.v1+json, text/html; q=0.01", {}, False),
        ("Java", b"text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2", {}, False),
        ("curl", b"*/*", {}, False),
    ],
)
def test_programs_and_scripts_are_not_navigations(client, accept, headers, expected):
    headers = {b"accept": accept, **headers}
    assert (prefers_html(headers) and is_navigation(headers)) == expected, client
