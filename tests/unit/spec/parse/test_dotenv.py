"""Parsing `.env` files with the same results as Docker Compose."""

from __future__ import annotations

import re

import pytest

from funker.spec import SpecError, parse_env_file
from funker.spec.parse.dotenv import parse_dotenv
from funker.spec.parse.unset_variables import Truncated, defect_of, unset_names


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("V=plain", "plain"),
        ("V = spaces around  ", "spaces around"),
        ("V=", ""),
        ("V=a # comment", "a"),
        ("V=a#b", "a#b"),
        (r"V=a\tb", r"a\tb"),
        ("V: as in YAML", "as in YAML"),
        ("  export V=1", "1"),
        ("export=2\nV=$export", "2"),
        ("# first\n\nA=1\nV=${A}$A", "11"),
        ("V=${NONE:-default}/${HOST}", "default/here"),
        ("V=pa$$word", "pa$word"),
        ('V="a # b" # comment', "a # b"),
        (r'V="{\"id\": 7}"', '{"id": 7}'),
        (r'V="one\ntwo\\n\x\0101"', "one\ntwo\\n\\xA"),
        ('V="one\n\ttwo"\nW=1', "one\n\ttwo"),
        (r'V="\$HOST ${HOST}"', "$HOST here"),
        ('V=\'{"id": "$HOST\\n"}\'', '{"id": "$HOST\\n"}'),
        (r"V='it\'s'", "it's"),
        ("HOST=there\nV=$HOST", "here"),
        ("V=1\nV=2", "2"),
    ],
)
def test_a_value_is_what_compose_makes_of_it(text: str, value: str) -> None:
    assert parse_dotenv(text, {"HOST": "here"}, where=".env")["V"] == value


def test_a_name_without_a_value_defines_nothing() -> None:
    assert parse_dotenv("HOST\nA=1\nHOST", {"HOST": "here"}, where=".env") == {"A": "1"}


@pytest.mark.parametrize(
    "text",
    [
        "V=pa$word",
        'V="pa$word"',
        "export V: pa$word # comment",
        "V=$2b$12$word/x",
        "V=pa${NONE:-$word}",
        "V=pa$word\nV=${V}again",
        "V=pa$word\nW=$V\nV=<${W}>",
    ],
)
def test_an_unset_variable_without_braces_truncates_the_value_and_is_not_named(text) -> None:
    value = parse_dotenv(f"A='1\n'\n{text}", {}, where=".env")["V"]
    assert isinstance(value, Truncated)
    assert value.problem.startswith(".env:3: V loses a part of its value")
    assert "word" not in value.problem + value.hint


@pytest.mark.parametrize(
    "text",
    ["V='pa$word'", "V=pa$$word", r'V="pa\$word"', "V=pa$", "V=$1", "V=$HOST", "V=$none\nV=whole"],
)
def test_other_dollar_signs_truncate_nothing(text) -> None:
    assert not isinstance(parse_dotenv(text, {"HOST": "here"}, where=".env")["V"], Truncated)


def test_an_unset_variable_in_braces_marks_the_value_with_its_name() -> None:
    value = parse_dotenv("V=pa${WORD}", {}, where=".env")["V"]
    assert (value, unset_names([value])) == ("pa", ["WORD"])


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("A=1\n\nV='open\nB=2\n", "p/.env:3: .*the closing quote is missing"),
        ('A=1\nV="{"id": 7}"\n', "p/.env:2: V: the value continues after its closing quote"),
        ("V='cut'off", "p/.env:1: V: the value continues after its closing quote"),
        ("V=pa${s s}", "p/.env:1: V: unknown expression"),
        ("A=1\nV=${A", "p/.env:2: .*the closing } is missing"),
    ],
)
def test_an_invalid_value_is_marked(text, problem):
    value = parse_dotenv(text, {}, where="p/.env")["V"]
    assert isinstance(value, Truncated)
    assert re.match(problem, value.problem)


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("V=${A:?ask Ann}", "p/.env:1: V: A: ask Ann"),
        ("two words=1", "p/.env:1: expected a variable"),
    ],
)
def test_an_invalid_line_is_refused_with_its_number(text: str, problem: str) -> None:
    with pytest.raises(SpecError, match=problem):
        parse_dotenv(text, {}, where="p/.env")


FULL_LINE = "Zq7a" * 16


@pytest.mark.parametrize(
    "value",
    [
        "-----BEGIN PRIVATE KEY-----\nMIIEvZq7abcdef\nZq7last==",
        "-----BEGIN PRIVATE KEY-----\r\nZq7a\r\nZq7last=\r\n",
        "\nMIIEvZq7abcdef\nZq7lastline9Qw==",
        "\nMIIEvZq7abcdef\nZQ7==",
        f"{FULL_LINE}\nZq7last=",
        f"{FULL_LINE}\n{FULL_LINE}\nZq7a",
        "short\nZq7last==",
    ],
)
def test_a_key_of_several_lines_without_quotes_is_reported_and_not_quoted(tmp_path, value) -> None:
    text = f"V={value}\nNEXT=\n"
    variables = parse_dotenv(text, {}, where=".env")
    assert variables["V"].problem == ".env:1: V gets only the first line of its value"
    (file := tmp_path / "env").write_text(text)
    with pytest.raises(SpecError, match=r"env:1: V gets only the first line of its value$"):
        parse_env_file(file, {})
    assert "in quotes" in variables["V"].hint


@pytest.mark.parametrize(
    "text",
    [
        f"V={FULL_LINE}\nDEBUG=\nhttp_proxy=\nHOST",
        f"V={FULL_LINE}\nLogging__Level=",
        "V=1\nSEPARATOR==\nmyLongOptionName=\nmyName",
        "V=1\nnameFromTheShell",
        "V=c2VjcmV0Zq==\nW=c2VjcmV0Zq==",
        "V='-----BEGIN KEY-----\nMIIEvZq7abcdef\nZq7last=='",
        r"V=-----BEGIN KEY-----\nZq7last==\n-----END KEY-----",
    ],
)
def test_ordinary_lines_do_not_continue_a_value(text) -> None:
    assert defect_of(parse_dotenv(text, {"nameFromTheShell": "1"}, where=".env").values()) is None


@pytest.mark.parametrize(
    ("entry", "value"),
    [
        ("KEY = abc", "abc"),
        ("export KEY = 'a b' # c", "a b"),
        ("KEY: abc", "abc"),
        ('KEY="a\nb c"', "a\nb c"),
        ("KEY='$a' # b", "$a"),
        ("KEY=${QUOTED}$$", "a$"),
        ("a/b=1\nKEY=1", "1"),
    ],
)
def test_both_settings_read_the_same_values(tmp_path, entry, value):
    file = tmp_path / ".env"
    file.write_text(f"QUOTED='a'\n{entry}\n")
    as_env_file = parse_env_file(file, {})
    assert parse_dotenv(file.read_text(), {}, where=file)["KEY"] == as_env_file["KEY"] == value
    assert as_env_file["QUOTED"] == "a"


@pytest.mark.parametrize("value", ["pa$zq7", '"zq7', '"a"zq7', "zq7${"])
def test_an_env_file_refuses_a_value_that_may_arrive_changed(tmp_path, value):
    (file := tmp_path / "env").write_text(f"A=1\nKEY={value}\n")
    with pytest.raises(SpecError, match="env:2: KEY") as caught:
        parse_env_file(file, {})
    assert caught.value.hint
    assert "zq7" not in f"{caught.value.message} {caught.value.hint}"


@pytest.mark.parametrize("text", ["A=1\nnot a variable", 'A=1\nKEY="a\nb c'])
def test_both_settings_report_the_same_error(tmp_path, text):
    file = tmp_path / ".env"
    file.write_text(text)
    with pytest.raises(SpecError, match=r"\.env:2") as of_dotenv:
        parse_dotenv(text, {}, where=file)
    with pytest.raises(SpecError) as of_env_file:
        parse_env_file(file, {})
    assert of_env_file.value.problem == of_dotenv.value.message
