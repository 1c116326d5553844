"""Human-readable output: tables, YAML and times."""

from __future__ import annotations

import io
import json
import sys

import pytest
from ruamel.yaml import YAML

from funker.cli import output
from funker.cli.call_body import for_terminal


def test_a_table_has_aligned_columns_and_no_trailing_spaces():
    assert output.as_table(["NAME", "REPLICAS"], [["add", "1/1"], ["wordcount", "2/2"]]) == (
        "NAME        REPLICAS\nadd         1/1\nwordcount   2/2\n"
    )


def test_a_table_with_a_width_has_the_end_of_its_last_column_cut_off():
    rows = [["add", "x" * 60], ["sub", "ok"]]
    lines = output.as_table(["NAME", "STATUS"], rows, width=60).splitlines()
    assert lines[1] == f"add    {'x' * 52}…"
    assert len(lines[1]) == 60
    long = output.as_table(["NAME", "STATUS"], [["n" * 63, "x" * 60]], width=60).splitlines()
    assert long[1].count("x") == 39  # a long name leaves room for the status


def test_a_cell_with_several_lines_stays_in_its_row():
    assert output.as_table(["ID", "ERROR"], [["1", "no module\nList it"], ["2", ""]]) == (
        "ID   ERROR\n1    no module List it\n2\n"
    )


def test_yaml_shows_what_json_shows():
    assert output.as_yaml({"a": [1, None], "b": "x"}) == "a:\n- 1\n- \nb: x\n"
    assert output.as_yaml("text") == "text\n"


@pytest.mark.parametrize(
    ("seconds", "shown"),
    [(-1, "0s"), (0, "0s"), (59.9, "59s"), (200, "3m20s"), (18000, "5h"), (187_300, "2d4h")],
)
def test_an_age_has_two_units_at_most(seconds, shown):
    assert output.age(seconds) == shown


def test_funker_output_sets_the_format_unless_a_flag_overrides_it(
    run_cli, fake_backend, monkeypatch
):
    monkeypatch.setenv("FUNKER_OUTPUT", "name")
    assert run_cli("ls")[1] == "add\necho\n"
    assert run_cli("ls", "--output", "json")[1].startswith("[")


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (None, "-"),
        (0, "0ms"),
        (999, "999ms"),
        (1500, "1.5s"),
        (59_949, "59.9s"),
        (200_000, "3m20s"),
    ],
)
def test_times_of_calls_are_short(value, shown):
    assert output.milliseconds(value) == shown


class FakeTerminal(io.StringIO):
    """A stderr that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


def fake_terminal(monkeypatch, *, no_colour: str = "") -> FakeTerminal:
    terminal = FakeTerminal()
    monkeypatch.setattr("sys.stderr", terminal)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setenv("NO_COLOR", no_colour)
    monkeypatch.setenv("COLUMNS", "40")
    return terminal


def test_data_goes_to_stdout_and_progress_to_stderr(monkeypatch, capsys):
    terminal = fake_terminal(monkeypatch)
    with output.progress() as show:
        show("removing add")
        output.data("add\n")
    assert "removing add" in terminal.getvalue()
    assert capsys.readouterr().out == "add\n"


def test_a_long_progress_message_is_truncated_to_one_line(monkeypatch):
    terminal = fake_terminal(monkeypatch)
    with output.progress() as show:
        show("  step 3/7: RUN pip install one-more one-more")
    assert " step 3/7: RUN pip install one-more on…\n" in terminal.getvalue()


@pytest.mark.parametrize(("no_colour", "coloured"), [("", True), ("1", False)])
def test_warnings_are_coloured_on_a_terminal_unless_no_color_is_set(
    run_cli, set_status, monkeypatch, no_colour, coloured
):
    terminal = fake_terminal(monkeypatch, no_colour=no_colour)
    set_status({}, snapshot_age_s=99.0)
    assert run_cli("ls")[0] == 0
    assert "the reconciler isn't responding" in terminal.getvalue()
    assert ("\x1b[" in terminal.getvalue()) is coloured


@pytest.mark.parametrize("encoding", ["ascii", "latin-1", "utf-8"])
@pytest.mark.parametrize(
    ("write", "load"),
    [
        (lambda value: output.data(output.as_json(value)), json.loads),
        (lambda value: output.data(output.as_yaml(value)), YAML().load),
        (
            lambda value: output.data(for_terminal(json.dumps(value).encode(), "application/json")),
            json.loads,
        ),
    ],
    ids=["json", "yaml", "response"],
)
def test_json_and_yaml_are_valid_in_any_locale(monkeypatch, encoding, write, load):
    stdout = io.TextIOWrapper(io.BytesIO(), encoding)
    monkeypatch.setattr(sys, "stdout", stdout)
    value = {"Zoë": "Zoë 日本 🎉"}
    write(value)
    text = stdout.buffer.getvalue().decode()
    assert load(text) == value
    assert "Zoë 日本" in text
