"""A load failure's message has none of the function's variables and secrets."""

import pytest

from funker_runtime.hidden_values import masked


@pytest.mark.parametrize(
    ("environ", "message", "shown"),
    [
        ({"DB": "zq7marker"}, "invalid literal: 'zq7marker'", "invalid literal: '(hidden)'"),
        ({"DB": "/zq7/marker"}, "bad /zq7/marker", "bad (hidden)"),
        ({"DB": "zq7\\marker"}, "bad 'zq7\\\\marker'", "bad '(hidden)'"),
        ({"DB": "pg://me:zq7marker@db"}, "bad password zq7marker", "bad password (hidden)"),
        ({"KEY": "first line\nzq7marker"}, "bad zq7marker", "bad (hidden)"),
        ({"MODE": "fast"}, "fast is unknown", None),
        ({"MODEL": "/tmp/absent.bin"}, "no file /tmp/absent.bin", None),
        ({"FUNKER_HANDLER": "handler:handle"}, "can't load handler:handle", None),
        ({"FUNKER_FUNCTION": "orders", "QUEUE": "orders"}, "orders has failed", None),
    ],
)
def test_variables_that_may_be_secrets_are_masked(environ, message, shown):
    assert masked(message, environ) == (shown or message)


@pytest.mark.parametrize(
    ("directory", "shown"), [("secrets", "(hidden)"), ("configs", "zq7marker")]
)
def test_secrets_are_masked_and_configs_are_not(tmp_path, directory, shown):
    file = tmp_path / directory / "token"
    file.parent.mkdir()
    file.write_text("zq7marker\n")
    environ = {"TOKEN_FILE": str(file), "GONE_FILE": str(file.with_name("gone"))}
    assert masked("bad zq7marker", environ) == f"bad {shown}"
