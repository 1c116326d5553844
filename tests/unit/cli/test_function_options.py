"""The options that `deploy`, `run` and `dev` share, and the config fields that they set."""

from __future__ import annotations

import os
import threading

import pytest
import typer

from funker.cli.command_tree import parser
from funker.cli.function_options import FunctionOptions
from funker.spec import FunctionConfig
from funker.spec.export import with_implied_defaults
from funker.spec.settings_table import SETTINGS


def options_of(command):
    click_command = typer.main.get_command(parser(command)).commands[command]
    return {option for parameter in click_command.params for option in parameter.opts}


@pytest.mark.parametrize("command", ["run", "dev"])
def test_run_and_dev_accept_all_function_options_of_deploy(command):
    deploy_only = {
        "--image",
        "--reset",
        "--unset",
        "--subnet",
        "--update",
        "-u",
        "-o",
        "--output",
        "--json",
    }
    deploy_only |= {
        "-f",
        "--file",
        "--environment",
        "--dry-run",
        "--show-secrets",
        "--prune",
        "-m",
        "--message",
        "--canary",
        "--check",
        "--key",
        "--verbose",
    }
    assert options_of("deploy") - deploy_only - {"path"} <= options_of(command) | {"name"}


def test_every_option_maps_to_a_config_field():
    """Otherwise commands would silently ignore the flag."""
    sections = {"scale", "calls", "triggers"}
    for name, setting in SETTINGS.items():
        field, _, subfield = setting.field.partition(".")
        assert field in FunctionConfig.model_fields or name == "env_file", name
        assert bool(subfield) == (field in sections), name


def test_options_become_the_fields_of_a_config(tmp_path):
    (tmp_path / "env").write_text("A=file\nB=file\n")
    options = FunctionOptions(
        env=["B=flag"], env_file=[tmp_path / "env"], secret=["db"], min=0, max=3, retries=2,
        schedule=["@daily"], label=["team=blue"], isolation="process",
    )  # fmt: skip
    config = FunctionConfig(image="x", name="x", **with_implied_defaults(options.settings()))
    assert config.env == {"A": "file", "B": "flag"}
    assert config.secrets[0].source == "db"
    assert (config.scale.min, config.scale.max, config.calls.retries) == (0, 3, 2)
    assert (config.triggers.schedule, config.labels) == ("@daily", {"team": "blue"})
    assert config.isolation == "process"


def test_a_file_of_variables_is_read_once_since_it_may_be_a_pipe(run_cli, fake_backend, tmp_path):
    """A deploy may select its functions twice, and may not read the file twice."""
    assert run_cli("deploy", "--image", "add:1", "add", "-e", "OLD=1")[0] == 0
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    writer = threading.Thread(target=pipe.write_text, args=["NEW=2\n"])
    writer.start()
    code, _, err = run_cli("deploy", "--image", "add:1", "add", "--env-file", str(pipe))
    writer.join()
    assert code == 0, err
    assert fake_backend.inspect("add")["settings"]["env"] == {"OLD": "1", "NEW": "2"}


def test_a_deploy_prints_the_url_and_whether_it_is_public(run_cli, fake_backend):
    deploy = ("deploy", "--public", "--image", "add:1", "add")
    assert "funker up --http" in run_cli(*deploy)[2]
    fake_backend.address = "10.0.0.1:80"
    assert "http://10.0.0.1:80/function/add   # public\n" in run_cli(*deploy)[2]
    private = run_cli("deploy", "--no-public", "--image", "add:1", "add")[2]
    assert "http://10.0.0.1:80/function/add   # private, needs a token\n" in private
