"""No usable part of a secret stays in a text, however a program has parsed, escaped or cut it."""

import base64
import json
import random
import shlex
import time
from urllib.parse import quote, quote_plus

import pytest

from funker.util.secret_masker import SecretMasker

TOKEN = "gJMiN3xAos8x74Kq+Ezt9/ErD2"
#: Each has the credential in a place from which programs parse it.
SHAPES = {
    "alone": "{}",
    "line break": "{}\n",
    "login": "postgres://me:{}@db/shop",
    "Go DSN": "me:{}@tcp(db:3306)/shop",
    "signed URL": "https://files/a.txt?sv=2022-11-02&sig={}",
    "URL with a login and a token": "https://me:other-one@api/v1?token={}",
    "connection string": "Server=db;Pwd={};Encrypt=true",
    "account key": "AccountName=shop;AccountKey={};EndpointSuffix=example",
    "keywords": "host=db password={} dbname=shop",
    "JSON": '{{"user": "shop", "api_key": "{}"}}',
    "indented JSON": '{{\n  "user": "shop",\n  "client_secret": "{}"\n}}',
    "env file": '# billing\nexport STRIPE_KEY="{}"\nREGION=north',
    "env file with a comment": "SMTP_PASS={} # mail\nREGION=north",
    "fields with commas": "cache:6379,password={},ssl=False",
    "env file with other names": "ADMIN_PW={}\nREGION=north",
    "YAML": "user: shop\npassword: {}",
    "lines": "shop\n{}",
}
ENCODINGS = {
    "none": str,
    "JSON": json.dumps,
    "JSON without escapes": lambda value: json.dumps(value, ensure_ascii=False),
    "repr": repr,
    "bytes": lambda value: repr(value.encode()),
    "path": quote,
    "URL component": lambda value: quote(value, safe=""),
    "query": quote_plus,
    "shlex": shlex.quote,
    "set -x": lambda value: value.replace("'", r"'\''"),
}


def masker_of(*secrets):
    masker = SecretMasker("shop")
    for secret in secrets:
        masker.add(secret)
    return masker


@pytest.mark.parametrize("credential", [TOKEN, "plain-words-only"])
@pytest.mark.parametrize("shape", SHAPES)
def test_any_fragment_of_a_credential_is_masked(shape, credential):
    mask = masker_of(SHAPES[shape].format(credential)).mask
    shortest = 6 if credential == TOKEN else 8  # more than one word
    for start in range(len(credential)):
        for end in range(start + shortest, len(credential) + 1):
            assert mask(f"bad <{credential[start:end]}>") == "bad <(hidden)>"


@pytest.mark.parametrize(
    "shape", ["https://hooks/services/{}", '{{"id": "{}"}}', "A=1\nB={}", "user=me password=a {}"]
)
def test_a_random_token_is_masked_although_no_name_announces_it(shape):
    assert masker_of(shape.format(TOKEN)).mask(f"bad <{TOKEN[3:-3]}>") == "bad <(hidden)>"


@pytest.mark.parametrize("secret", [TOKEN, "Ab3'x\"Kd\\9@w/Q$z z", "Größe-Paß-77", "771:hM/s=="])
@pytest.mark.parametrize("encoding", ENCODINGS)
def test_an_escaped_secret_is_masked(encoding, secret):
    masked = masker_of(secret).mask(ENCODINGS[encoding](secret))
    assert masked.strip("b'\"") == "(hidden)"


@pytest.mark.parametrize(
    ("secret", "text"),
    [
        (
            "postgres://me:zq7marker@127.0.0.1:5432/orders",
            "postgres at 127.0.0.1:5432 lacks orders",
        ),
        ("db.internal:5432:shop:me:zq7marker", "no route to db.internal:5432"),
        ("scott/zq7marker@127.0.0.1:1521/orcl", 'server at "127.0.0.1", port 1521'),
        ("my-database-2024", "the database is down"),
        ("password1", "password authentication failed"),
        ('{"type": "service_account", "token": "zq7marker"}', "expected a service_account"),
        ("# the key of the mail server\nSTRIPE_KEY=zq7marker", "the mail server: no STRIPE_KEY"),
    ],
)
def test_the_words_and_addresses_in_a_secret_stay_readable(secret, text):
    assert masker_of(secret).mask(text) == text


def test_a_password_is_masked_although_its_field_is_named_after_its_user():
    assert masker_of('{"alice": "Wonderland1"}').mask("alice: Wonderland1") == "alice: (hidden)"


def test_a_word_is_masked_if_it_is_the_whole_secret():
    assert masker_of("swordfish").mask("bad swordfish, fish") == "bad (hidden), fish"


def test_a_fragment_of_a_large_secret_keeps_at_most_five_characters_at_each_end():
    secret = base64.b64encode(random.Random(1).randbytes(75_000)).decode()
    mask = masker_of(secret).mask
    assert mask(secret) == "(hidden)"
    for start in range(57_340, 57_352):
        before, after = mask(secret[start : start + 8192]).split("(hidden)")
        assert max(len(before), len(after)) <= 5


def test_the_time_for_a_line_does_not_grow_with_the_number_of_secrets():
    lines = [
        f"key_{number:04}={random.Random(number).randbytes(24).hex()}" for number in range(3000)
    ]

    def cpu_s(secret):
        mask = masker_of(secret).mask
        started = time.process_time()
        assert {mask(f"uses {lines[0]}") for _ in range(500)} == {"uses (hidden)"}
        return time.process_time() - started

    assert cpu_s("\n".join(lines)) < 20 * cpu_s("\n".join(lines[:2]))
