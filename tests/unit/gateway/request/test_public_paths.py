"""Which requests to a private function need no token."""

import pytest

from funker.gateway.request.public_paths import is_below


@pytest.mark.parametrize("path", ["/share", "/share/", "/share/a/b", "/share/a..b", "/api/v1/hook"])
def test_a_prefix_covers_itself_and_the_paths_below(path):
    assert is_below(path, ["/share", "/api/v1/hook"])


@pytest.mark.parametrize(
    "path",
    [
        *("", "/", "/shared", "/Share", "//share", "/x/share", "/%73hare", "/share;x", "/share%2f"),
        *("/share/..", "/share/../a", "/share/%2e%2E/a", "/share/.%2e/a", "/share/%252e%252e/a"),
        *(
            "/share/..;/a",
            "/share/a%2f..%2f..%2fb",
            "/share/a\\..\\..\\b",
            "/share/a%5c..%5c..%5cb",
        ),
    ],
)
def test_a_path_that_a_server_could_resolve_elsewhere_is_private(path):
    assert not is_below(path, ["/share"])
