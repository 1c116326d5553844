"""Every way to deploy warns of an HTTPS URL that doesn't work."""

import pytest

from funker.certificates.probe import NO_RESPONSE
from tests.unit.cli.conftest import fake_backend, run_cli  # noqa: F401
from tests.unit.deploy.key_transport import KEY, controller  # noqa: F401
from tests.unit.deploy.test_apply import KINDS, shop  # noqa: F401


@pytest.mark.usefixtures("shop")
@pytest.mark.parametrize(
    ("kind", "options"),
    [*((kind, ()) for kind in KINDS), ("project", KEY), ("directory", ("--no-url-check",))],
)
def test_https_is_checked_except_for_previews(run_cli, fake_backend, kind, options):  # noqa: F811
    fake_backend.up({})
    fake_backend.https_port = 443
    fake_backend.https_problem = lambda _: NO_RESPONSE
    words = ("deploy", *KINDS[kind], "--http-host", "app.test")
    run_cli(*words)  # a key can only keep a host name
    code, _, err = run_cli(*words, *options)
    assert (code, "https://" in err) == (0, True), err
    is_checked = kind != "preview" and "--no-url-check" not in options
    assert (f"doesn't work yet: {NO_RESPONSE}" in err) == is_checked
