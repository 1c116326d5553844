"""Errors and quoted output have none of the function's secrets, and its status no variables."""

import json
import os
import subprocess
import sys

import pytest

from funker.backends.log_lines import parse_structured_line
from funker.backends.models import LogLine
from funker.protocol.messages import clip
from funker.spec import FunctionConfig
from funker.spec.replica_env import container_environment, settings_of
from funker_runtime.codec import cgi
from funker_runtime.hidden_values import HiddenValues, mask_step_failure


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
    assert HiddenValues(environ).mask_with_variables(message) == (shown or message)


@pytest.mark.parametrize(
    ("directory", "shown"), [("secrets", "(hidden)"), ("configs", "zq7marker")]
)
def test_secrets_are_masked_and_configs_are_not(tmp_path, directory, shown):
    file = tmp_path / directory / "token"
    file.parent.mkdir()
    file.write_text("zq7marker\n")
    environ = {"TOKEN_FILE": str(file), "GONE_FILE": str(file.with_name("gone"))}
    assert HiddenValues(environ).mask("bad zq7marker") == f"bad {shown}"


@pytest.fixture
def secret(tmp_path):
    file = tmp_path / "secrets" / "db"
    file.parent.mkdir()
    file.write_text("zq7marker\n")
    return file


@pytest.mark.parametrize(
    ("value", "quote"),
    [
        ("pg://me:zq7marker@db/x", "zq7marker"),
        ("redis://:zq7marker@db", "zq7marker"),
        ("pg://me:zq7marker/xyz@db/x", "zq7marker"),
        ("pg://me:ab#zq7marker@db/x", "zq7marker"),
        ("pg://me:ab@zq7marker@db/x", "zq7marker"),
        ("pg://me:zq7%2Fmarker@db/x", "zq7/marker"),
        ("pg://db/x?password=zq7marker&ssl=1", "zq7marker"),
        ("Server=db;Pwd=zq7marker;", "zq7marker"),
        ("AccountName=shop;AccountKey=zq7marker==;", "zq7marker=="),
        ("me:zq7marker@tcp(db)/x", "zq7marker"),
        ('{"client_secret":"zq7marker"}', "zq7marker"),
    ],
)
def test_a_password_is_masked_in_each_form_that_an_error_may_quote(secret, value, quote):
    secret.write_text(value)
    for environ in ({"DB_FILE": str(secret)}, {"DB": value}):
        assert HiddenValues(environ).mask(f"bad '{quote}'") == "bad '(hidden)'"


@pytest.mark.parametrize("value", ["zq7first-zq7last", "pg://me:zq7first-zq7last@db/postgres"])
@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("st-zq7last is wrong", "(hidden) is wrong"),
        ("a warning\nst-zq7last is wrong", "a warning\n(hidden) is wrong"),
        ("bad zq7first-z", "bad (hidden)"),
        ("bad zq7first-z\r\nnext", "bad (hidden)\r\nnext"),
        ("bad zq7first-z…", "bad (hidden)…"),
        ("input_value='zq7firs...q7last'", "input_value='(hidden)...(hidden)'"),
        ("postgres is down", None),
    ],
)
def test_the_rest_of_a_secret_that_was_cut_is_masked(secret, value, text, shown):
    secret.write_text(value)
    hidden = HiddenValues({"DB_FILE": str(secret)})
    assert hidden.mask(text) == hidden.mask_with_variables(text) == (shown or text)


@pytest.mark.parametrize("kept", range(6, 16))
def test_a_secret_is_masked_wherever_a_size_limit_cuts_it(secret, kept):
    value = "zq7first-zq7last"
    secret.write_text(value)
    mask = HiddenValues({"DB_FILE": str(secret)}).mask
    assert mask(clip(value + " " * 100, 100 + kept + len('""'))).strip() == "(hidden)"
    with pytest.raises(ValueError, match="has to begin with headers") as raised:
        cgi.split(value.encode().rjust(100 + len(value) - kept) + b"\n")
    assert " (hidden)...' isn't one" in mask(str(raised.value))


def test_a_secret_with_a_path_of_its_own_is_masked(secret, tmp_path):
    target = secret.rename(tmp_path / "key.pem")
    config = FunctionConfig(name="add", image="add", secrets=[f"source=key,target={target}"])
    variables = container_environment(config)
    assert HiddenValues(variables).mask("bad zq7marker") == "bad (hidden)"
    assert settings_of(variables)["env"] == {}


@pytest.mark.parametrize("name", ["DB_PASSWORD", "api_token", "STRIPE_KEY", "SECRET_KEY_BASE"])
def test_a_variable_that_is_named_like_a_credential_is_masked(name):
    assert HiddenValues({name: "zq7marker"}).mask("bad zq7marker") == "bad (hidden)"


def test_the_variables_of_the_shell_and_the_base_image_are_no_credentials():
    assert HiddenValues({"PWD": "/tmp/orders", "GPG_KEY": "A035C8C19219BA82"}).is_empty


def test_the_error_of_a_call_keeps_other_variables():
    assert HiddenValues({"STAGE": "production"}).mask("in production") == "in production"


def test_the_old_and_the_new_value_of_a_replaced_secret_are_masked(secret):
    hidden = HiddenValues({"DB_FILE": str(secret)})
    secret.write_text("zq7second")
    os.utime(secret, (1, 1))
    assert hidden.mask("zq7marker, zq7second") == "(hidden), (hidden)"


def test_the_log_is_whole_and_its_quotes_are_masked_even_if_a_line_is_split(secret):
    texts = ["plain", "a zq7marker", "x" * 10_000 + "zq7marker" + "x" * 10_000]
    program = f"""
from funker_runtime import hidden_values, log
mask = hidden_values.HiddenValues({{"DB_FILE": {str(secret)!r}}}).mask
output = log.Log("add", plain=False, limit=1 << 30, mask=mask)
output.message({chr(10).join(texts)!r})
output.flush(30)
"""
    written = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True).stderr
    lines = [
        parse_structured_line(LogLine(text=text, stream="stderr")) for text in written.splitlines()
    ]
    assert "".join(line.text for line in lines) == "".join(texts)
    assert [line.quotable for line in lines] == ["plain", "a (hidden)", "(hidden)", "(hidden)"]


def test_a_one_off_command_keeps_its_status_if_its_output_is_masked(secret):
    environ = os.environ | {
        "FUNKER_EXEC": json.dumps(["sh", "-c", "echo out $DB; echo err $DB >&2; exit 3"]),
        "FUNKER_SECRET_ENV_DB": str(secret),
        "FUNKER_MASK_OUTPUT": "1",
    }
    command = [sys.executable, "-m", "funker_runtime"]
    finished = subprocess.run(command, env=environ, capture_output=True, text=True)
    assert (finished.returncode, finished.stdout) == (3, "out (hidden)\nerr (hidden)\n")


def test_a_step_s_failure_masks_a_variable_whose_secret_has_been_replaced(secret, monkeypatch):
    monkeypatch.setenv("FUNKER_SECRET_ENV_DB", str(secret))
    monkeypatch.setenv("DB", "zq7before")
    failure = {"message": "zq7before", "hint": "zq7marker", "permanent": True}
    assert mask_step_failure(failure) == failure | {"message": "(hidden)", "hint": "(hidden)"}


def test_a_plain_log_changes_only_the_lines_with_a_secret(secret):
    program = f"""
from funker_runtime import hidden_values, log, worker_output
mask = hidden_values.HiddenValues({{"DB_FILE": {str(secret)!r}}}).mask
plain = log.Log("add", plain=True, limit=1 << 30, mask=mask)
output = worker_output.CallOutput(plain)
for data in (b"\\xff" * 20_000, b"\\n\\na zq7", b"marker\\n"):
    plain.run_in_thread(lambda data=data: output.add(data, 1))
plain.flush(30)
"""
    written = subprocess.run([sys.executable, "-c", program], capture_output=True).stdout
    *unchanged, last = written.splitlines()
    assert unchanged == [b"\xff" * 20_000, b""]
    line = parse_structured_line(LogLine(text=last.decode(), stream="stdout"))
    assert (line.text, line.quotable) == ("a zq7marker", "a (hidden)")


@pytest.mark.parametrize(
    ("environ", "is_kept"),
    [
        ({"SORT_KEY": "created_at"}, True),
        ({"PARTITION_KEY": "customerId"}, True),
        ({"S3_KEY": "reports/2024.csv"}, True),
        ({"SORT_KEY": "created_at", "FUNKER_SECRET_ENV_SORT_KEY": "sort"}, False),
        ({"STRIPE_KEY": "sk_zq7marker81x"}, False),
        ({"SIGNING_KEY": "qwhzkrtpxmvbnslfdgjc"}, False),
        ({"DB_PASSWORD": "swordfish"}, False),
    ],
)
def test_a_guess_from_a_name_changes_no_text_that_programs_act_on(environ, is_kept):
    hidden, value = HiddenValues(environ), next(iter(environ.values()))
    assert hidden.mask_credentials(value) == (value if is_kept else "(hidden)")
    assert hidden.mask(value) == "(hidden)"
