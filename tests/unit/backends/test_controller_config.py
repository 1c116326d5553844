"""The email address of a `funker up`."""

from contextlib import nullcontext

import pytest

from funker.backends.controller_config import parse_config
from funker.spec.parse.values import SpecError

EXAMPLE = {"FUNKER_HTTPS": "1", "FUNKER_EMAIL": "ada@example.com"}
OWN_CA = {"FUNKER_ACME": "https://ca.example.com"}


@pytest.mark.parametrize("backend", ["local", "swarm"])
@pytest.mark.parametrize(
    ("saved", "environ", "overrides", "is_refused"),
    [
        ({}, {}, EXAMPLE, True),
        (EXAMPLE, {}, {}, True),
        (OWN_CA, {}, EXAMPLE, False),
        ({}, OWN_CA, EXAMPLE, False),
        (EXAMPLE, {}, OWN_CA, False),
        (EXAMPLE, {}, {"FUNKER_HTTPS": "0"}, False),
        (EXAMPLE, {}, {"FUNKER_EMAIL": "ada@shop.test"}, False),
    ],
)
def test_an_example_email_address_is_refused_if_it_goes_to_let_s_encrypt(
    backend, saved, environ, overrides, is_refused
):
    config = parse_config(backend, saved=saved, environ=environ, overrides=overrides)
    with pytest.raises(SpecError, match="Encrypt refuses ada@") if is_refused else nullcontext():
        config.require_usable_email()
