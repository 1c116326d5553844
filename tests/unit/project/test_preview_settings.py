"""A preview's names, expiry and defaults."""

from __future__ import annotations

from pathlib import Path

import pytest

from funker.deploy.deployed_environment import expired
from funker.project.reader import full_environment_name, read_project
from funker.project.yaml_document import FileError
from funker.spec import check_name
from funker.spec.environments import EnvironmentLabel
from funker.spec.previews import expiry_time, slug

SHOP = """\
name: shop
functions:
  web: {image: web, port: 80, http_host: shop.example.com, triggers: {schedule: "@daily"}}
  api: {image: api, http_host: shop.example.com, http_path: /api, replicas: 1}
  pay: {image: pay, env: {BANK_URL: real}, scale: {min: 9, max: 20, idle: 1h}, may_call: [api, b]}
environments:
  staging: {suffix: -staging}
"""


def read(tmp_path: Path, environment: str, text: str = SHOP):
    (tmp_path / "funker.yaml").write_text(text)
    return read_project(tmp_path / "funker.yaml", {}, environment=environment)


def test_a_preview_may_signal_only_its_own_functions(tmp_path):
    text = SHOP.replace("[api, b]", "[funker.jobs, 'funker.signal:api', 'funker.signal:b']")
    _, _, pay = (function.config for function in read(tmp_path, "preview/42", text).functions)
    assert pay.may_call == ("funker.jobs", "funker.signal:api")


def test_a_preview_scales_to_zero_and_is_isolated_from_production(tmp_path):
    project = read(tmp_path, "preview/42")
    web, api, pay = (item.config for item in project.functions)
    assert (web.http_host, api.http_host, pay.http_host) == ("web-42.localhost",) * 2 + ("",)
    assert [(item.scale.min, item.scale.max) for item in (web, api, pay)] == [
        (0, 5),
        (0, 1),
        (0, 5),
    ]
    assert (pay.scale.idle, web.triggers.schedule) == (300, "")
    assert (web.may_call, pay.may_call) == (("api", "pay", "web", "funker.jobs"), ("api",))
    assert read(tmp_path, "staging/42").functions[0].name == "web-staging-42"


def test_a_preview_of_a_stop_first_app_has_one_replica(tmp_path):
    text = SHOP.replace("image: web,", "image: web, update_order: stop-first,")
    assert read(tmp_path, "preview/42", text).functions[0].config.scale.max == 1


@pytest.mark.parametrize("environment", ["preview", "preview/", "preview/ ", "staging/"])
def test_a_missing_branch_never_means_production(tmp_path, environment):
    with pytest.raises(FileError, match="which branch's"):
        read(tmp_path, environment)


def test_an_environment_with_a_slash_in_its_name_is_no_preview(tmp_path):
    project = read(tmp_path, "eu/test", SHOP + "  eu/test: {suffix: -eu}\n")
    assert (project.is_preview, project.functions[0].name) == (False, "web-eu")
    assert full_environment_name("eu/test", project.path) == ""
    assert full_environment_name("staging/1", project.path) == "shop/staging/1"
    assert full_environment_name("shop/staging", None) == "shop/staging"


@pytest.mark.parametrize("branch", ["日本", "--", "x" * 99, "dependabot/npm_and_yarn/lodash-4.17"])
def test_each_branch_has_a_name_of_its_own(branch):
    assert check_name(f"web-{slug(branch)}--next")
    assert slug(branch) != slug(f"{branch}2")


def test_all_functions_of_an_environment_expire_together_after_its_last_deploy():
    day = 86_400
    assert expiry_time(14 * day, 10 * day + 1) == expiry_time(14 * day, 11 * day) == 25 * day
    ends = {"web-1": 5, "api-1": 9, "web-2": 0}
    functions = [
        (name, EnvironmentLabel("shop", f"preview/{name[-1]}", name[-2:], (), expires=end).label())
        for name, end in ends.items()
    ]
    assert (expired(functions, 8), expired(functions, 9)) == ([], [["web-1", "api-1"]])
