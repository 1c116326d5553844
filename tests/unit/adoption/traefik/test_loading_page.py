"""Behind which middlewares a browser has to wait without the loading page."""

import pytest

from funker.adoption.traefik.running_config import RunningConfig


@pytest.mark.parametrize(
    ("middleware", "breaks_page"),
    [
        ({"compress": {}}, False),
        ({"headers": {"contentSecurityPolicy": "frame-ancestors 'self'"}}, False),
        ({"headers": {"contentSecurityPolicy": "default-src 'self'"}}, True),
        ({"headers": {"customResponseHeaders": {"Content-Security-Policy": "sandbox"}}}, True),
        ({"errors": {"status": ["404", "500-502"]}}, False),
        ({"errors": {"status": ["404", "503"]}}, True),
        ({"errors": {"status": ["400-599"]}}, True),
        ({"circuitBreaker": {}}, True),
        ({"chain": {"middlewares": ["all"]}}, False),
        ({"chain": {"middlewares": ["unknown"]}}, True),
    ],
)
def test_a_middleware_counts_also_in_a_chain_from_a_file(middleware, breaks_page):
    rawdata = {
        "services": {},
        "routers": {"web-blog.site@http": {"middlewares": ["all@file"]}},
        "middlewares": {"all@file": {"chain": {"middlewares": ["one"]}}, "one@file": middleware},
    }
    config = RunningConfig(rawdata, [], {"providers": ["Swarm"]})
    assert config.breaks_loading_page({"routers": {"site": {}}}) == breaks_page
    assert not config.breaks_loading_page({"routers": {"other": {}}})
