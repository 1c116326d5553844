"""A shop has production, staging, and previews that CI deploys with a key limited to previews."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from funker.admin import fleet_api
from funker.cli.deploying.by_key import KeyTarget
from funker.cli.fleet_client import FleetClient
from funker.deploy import events
from funker.deploy.request import DeployRequest
from funker.project.reader import DesiredFunction
from funker.project.scope import ProjectScope
from funker.protocol.errors import FunkerError
from funker.protocol.key_permissions import DEPLOY, PREVIEW
from funker.spec import FunctionConfig
from funker.spec.environments import EnvironmentLabel
from tests.backend_cases import on_both_backends
from tests.journeys.conftest import Platform
from tests.journeys.hosting import lab_registry
from tests.ports import free_port
from tests.waiting import until

CI = Path(__file__).resolve().parents[2] / "examples/ci"
PROJECT = """
name: shop
defaults: {isolation: none, env: {SCHEMA: production}}
functions:
  web: {source: web, public: true, port: 3000, command: python3 app.py, http_host: shop.example.com}
  pay:
    source: pay
    secrets: [stripe]
    triggers: {subscribe: order.made, schedule: "0 3 * * *"}
  drop: {source: drop}
environments:
  staging:
    suffix: -staging
    inherit: [SCHEMA, stripe]
    functions: {web: {http_host: staging.example.com}}
  preview:
    cleanup: drop
    expires: ${LIFE:-14d}
    defaults: {env: {SCHEMA: "shop_${FUNKER_PREVIEW}"}}
    functions: {pay: {secrets: [{source: shop-preview-stripe, target: stripe}]}}
"""
WEB = """
import os
from wsgiref.simple_server import make_server

def app(_, start):
    start("200 OK", [])
    return [os.environ["SCHEMA"].encode()]

make_server("", int(os.environ["PORT"]), app).serve_forever()
"""
IN_DATABASE = """
import json, os, urllib.request

def run(sql):
    body, kind = json.dumps({"sql": sql % os.environ["SCHEMA"]}), "application/json"
    url = os.environ["FUNKER_URL"] + "/function/database"
    urllib.request.urlopen(urllib.request.Request(url, body.encode(), {"Content-Type": kind}))
"""
PAY = """
import funker

def handle(do="", name=""):
    if do == "call":
        return funker.call(name)
    if do == "job":
        return funker.submit(name, do="secret").result(60)
    if do == "event":
        events = [{"type": "order.made"}]
        (told,) = funker.call("funker.jobs", do="publish", events=events, environment=name)
        return [*told["jobs"]]
    run("CREATE TABLE IF NOT EXISTS %s (amount)")
    return open(os.environ.get("STRIPE_FILE", "/run/secrets/stripe")).read()
"""
DATABASE = """
import sqlite3

database = sqlite3.connect(":memory:", check_same_thread=False)

def handle(sql="SELECT name FROM sqlite_schema ORDER BY name"):
    return [row[0] for row in database.execute(sql)]
"""


class Shop:
    def __init__(self, platform: Platform) -> None:
        self.platform, self.directory = platform, platform.sources
        self.key = self.directory / "previews.key"
        self.registry = "127.0.0.1:1"  # the local backend needs none
        self.builder = {"FUNKER_BACKEND": platform.backend.name}

    def run(self, *words, **options):
        return self.platform.funker.ok(*words, cwd=self.directory, **options)

    def deploy(self, branch, **variables):
        words = ("--key", self.key, "--registry", self.registry)
        return self.run(
            "deploy",
            "--reset",
            *words,
            "--environment",
            f"preview/{branch}",
            env=self.builder | variables,
        )

    def names(self) -> set[str]:
        return {*self.run("ls", "-q").stdout.split()}

    def page(self, host: str) -> str:
        request = urllib.request.Request(self.platform.url, headers={"Host": host})
        with urllib.request.urlopen(request, timeout=60) as response:
            return response.read().decode()

    def shell(self, script: str, cwd: Path, **variables: str) -> str:
        environ = {**self.platform.environ, **self.builder, **variables}
        environ["PATH"] = f"{Path(sys.executable).parent}:{environ['PATH']}"
        done = subprocess.run(
            ["bash", "-ec", script], cwd=cwd, env=environ, capture_output=True, text=True
        )
        assert done.returncode == 0, done.stderr
        return done.stderr


@pytest.fixture(scope="module")
def empty_shop(platform: Platform) -> Iterator[Shop]:
    """The project's sources, secrets, database and key. No environment is deployed."""
    shop, options = Shop(platform), ["--remote-deploy", "--preview-host", "preview.example.com"]
    if platform.backend.name == "swarm":
        options += ["--publish", str(free_port())]
        shop.registry = lab_registry()
    platform.funker.ok("up", *options)
    (platform.sources / "funker.yaml").write_text(PROJECT)
    platform.write("", "web", app_py=WEB)
    platform.write(IN_DATABASE + PAY, "pay")
    platform.write(IN_DATABASE + "def handle(): run('DROP TABLE IF EXISTS %s')", "drop")
    other = ["--isolation", "none", "--public", "--replicas", "1"]
    if platform.backend.name == "swarm":  # or each function of a preview would push the base image
        other += ["--registry", shop.registry]
    platform.funker.ok("deploy", platform.write(DATABASE, "database"), *other)
    for name, value in (("stripe", b"real"), ("shop-preview-stripe", b"for tests")):
        shop.run("secret", "create", name, "-", stdin=value)
    shop.key.write_text(shop.run("keys", "create", "previews", "--call", PREVIEW).stdout)
    yield shop
    shop.run("keys", "rm", "previews")
    shop.run("rm", "-y", *shop.names())
    shop.run("secret", "rm", "-y", "stripe", "shop-preview-stripe")


@pytest.fixture(scope="module")
def shop(empty_shop: Shop) -> Shop:
    """The shop with production, staging, and a function of somebody else."""
    mail = empty_shop.platform.write("def handle(): return 'sent'", "send-mail")
    empty_shop.run("deploy", mail, "--isolation", "none", "--subscribe", "order.made")
    empty_shop.run("deploy")
    empty_shop.run("deploy", "--environment", "staging")
    return empty_shop


@on_both_backends
@pytest.mark.smoke
def test_a_preview_has_its_own_host_name_and_secret_until_ci_removes_it(empty_shop: Shop):
    shop, before = empty_shop, empty_shop.names()
    assert "http://web-5.preview.example.com:" in shop.deploy(5).stderr
    until(lambda: _page_or_none(shop, "web-5.preview.example.com") == "shop_5", "the preview")
    assert shop.run("call", "pay-5").stdout.strip() == "for tests"
    assert "shop_5" in shop.run("call", "database").json

    shop.run("rm", "--key", shop.key, "--environment", "shop/preview/5")

    assert shop.names() == before
    assert "shop_5" not in shop.run("call", "database").json


def test_previews_are_deployed_isolated_removed_and_expired_beside_production(shop: Shop, tmp_path):
    before = shop.names()
    assert before == {"database", "send-mail", "web", "pay", "web-staging", "pay-staging"}
    output = shop.deploy(1).stderr
    assert re.search(r"preview/1 is up, and expires on \d+ \w+ unless it is redeployed", output)
    assert "http://web-1.preview.example.com:" in output
    shop.deploy(2)
    until(
        lambda: _page_or_none(shop, "web-2.preview.example.com") == "shop_2",
        "the preview",
        within=60,
    )
    assert shop.page("shop.example.com") == "production"

    assert shop.run("call", "pay-1", "do=job", "name=pay").stdout.strip() == "for tests"
    assert shop.run("call", "pay-2").stdout.strip() == "for tests"
    assert shop.run("call", "pay-1", "do=event").json == ["pay-1"]
    for wrong, why in (
        (("do=call", "name=send-mail"), "may not call send-mail"),
        (("do=call", "name=pay-2"), "may not call pay-2"),
        (("do=job", "name=pay-staging"), "may not call pay-staging"),
        (("do=event", "name=staging"), "the events of preview/1 can't leave that preview"),
    ):
        assert why in shop.platform.funker("call", "pay-1", *wrong).stderr
    published = shop.run("publish", "order.made", "--environment", "shop/preview/2", "--json").json
    assert "pay-2" in str(published) and "pay-1" not in str(published)  # noqa: PT018
    schedules = shop.run("call", "funker.jobs", "do=schedules").json
    assert {schedule["function"] for schedule in schedules} == {"pay", "pay-staging"}
    lines = [line.split()[0] for line in shop.run("ls").stdout.splitlines()[1:]]
    assert lines == [*sorted(before), "shop/preview/1", "shop/preview/2"]

    job = shop.run("call", "funker.jobs", "do=submit", "function=pay-1", "delay=1h").json["id"]
    with ThreadPoolExecutor() as threads:
        third = threads.submit(shop.deploy, 3)
        words = ("rm", "--key", shop.key, "--environment", "shop/preview/1")
        assert shop.platform.funker.ok(*words, cwd=tmp_path).stdout.split() == [
            "drop-1",
            "pay-1",
            "web-1",
        ]
        third.result()
    assert shop.run("jobs", "inspect", job, "--json").stdout.count('"cancelled"')
    assert shop.run("call", "database").json == ["shop_2"]

    shop.deploy(2, LIFE="20s")
    assert "shop/preview/2 expires in" in shop.run("ls").stderr
    until(
        lambda: "web-2" not in {f.name for f in shop.platform.backend.functions()},
        "the end",
        within=60,
    )
    until(
        lambda: shop.names() == before | {"web-3", "pay-3", "drop-3"},
        "only the third preview",
        within=60,
    )
    assert shop.run("call", "database").json == []
    assert shop.page("web-3.preview.example.com") == "shop_3"
    shop.run("rm", "-y", "--environment", "preview/3")

    shop.run("deploy", "pay", "-e", "NEW=1")
    shop.run("rollback", "pay")
    assert shop.run("call", "pay").stdout.strip() == "real"


def _page_or_none(shop: Shop, host: str) -> str | None:
    try:
        return shop.page(host)
    except OSError:
        return None


def forged(name="web-9", project="shop/preview/9", own=(), **settings):
    fields = {"project": "shop", "environment": "preview/9", "suffix": "-9", "branch": "9"}
    fields |= {"names": ("web", "pay", "send"), "expires": int(time.time()) + 3600, **dict(own)}
    settings = {"may_call": (), "labels": EnvironmentLabel(**fields).label(), **settings}
    return DesiredFunction(name, FunctionConfig(name=name, image="any", **settings), {}, project)


def of_branch(branch):
    own = {"environment": f"preview/{branch}", "branch": branch, "suffix": f"-{branch}"}
    return {"project": f"shop/preview/{branch}", "own": own}


def send_apply(ci, function, **forged_scope):
    def raise_failure(event):
        if isinstance(event, events.Failed):
            raise event.error

    scope = {"path": "", "name": "", "label": function.project, "suffix": "", "owners": {}}
    scope |= {"shared": (), "keys": (), "external_volumes": (), **forged_scope}
    request = DeployRequest(functions=[function], project=ProjectScope(**scope), prune=True)
    target = KeyTarget(ci, pytest.fail)
    target.read([function.name], function.project)
    target.apply(request, raise_failure)


def test_a_preview_key_cannot_change_anything_outside_its_previews(shop: Shop):
    ci = FleetClient(str(shop.key), shop.platform.environ)
    refused = [
        (forged("web", "shop", labels={}), "isn't for previews of|only deploys previews"),
        (forged("web", own={"suffix": ""}), "web isn't a valid name in preview/9"),
        (forged("web-staging", **of_branch("staging")), "the place of web-staging of shop/staging"),
        (forged("send-mail", **of_branch("mail")), "the place of send-mail"),
        (forged("pay-mail", **of_branch("mail"), http_host="send-mail.localhost"), "the place of"),
        (forged(project="shop/staging"), "only deploys previews"),
        (forged(project="bank/preview/9", own={"project": "bank"}), "isn't for previews of bank"),
        (forged(http_host="shop.example.com", http_path="/login"), "the operator chooses"),
        (forged(http_host="web-9.preview.example.com"), "the operator chooses"),
        (forged(secrets=["stripe"]), "the secret stripe isn't available to previews"),
        (forged(mounts=["source=data,target=/data"]), "mounts: only an operator"),
        (forged(user="root"), "user: only an operator"),
        (forged(triggers={"schedule": "@daily"}), "triggers: only an operator"),
        (forged(may_call=["*"]), "calls only its own functions"),
        (forged(may_call=["*"], own={"names": ("web", "*")}), "name"),
        (forged(own={"shared": ("pay",)}), "only an operator can share"),
        (forged(own={"expires": 0}), "only an operator can keep"),
        (forged(own={"expires": 2**40}), "only an operator can keep"),
    ]
    before = shop.names()
    with closing(ci):
        for wanted, why in refused:
            with pytest.raises(FunkerError, match=why):
                send_apply(ci, wanted)
        with pytest.raises(FunkerError, match=r"may not call funker\.fleet:deploy"):
            ci.send(fleet_api.begin("1", ["web"], scope=DEPLOY))
        with pytest.raises(FunkerError, match="isn't for previews"):
            send_apply(ci, forged(), label="", owners={"web-9": "shop/preview/9", "web": "shop"})
        for full_name in ("shop", "shop/staging", "bank/preview/1"):
            with pytest.raises(FunkerError):
                ci.send(fleet_api.remove_preview(full_name))
    assert shop.names() == before


@on_both_backends
def test_a_preview_takes_back_its_own_names_but_not_those_of_removed_others(empty_shop: Shop):
    shop, before = empty_shop, empty_shop.names()
    shop.deploy(6)
    assert shop.run("call", "pay-6", "do=job", "name=pay").stdout.strip() == "for tests"
    refused = shop.platform.funker("keys", "create", "pay-6", "--call", "database")
    assert "pay-6 is the function of a preview" in refused.stderr
    shop.run("rm", "--key", shop.key, "--environment", "shop/preview/6")
    shop.deploy(6)
    shop.run("rm", "--key", shop.key, "--environment", "shop/preview/6")

    token = shop.run("keys", "create", "pay-6", "--call", "database", "--json").json["token"]
    status, _ = shop.platform.request("/async-function/database", "{}", token=token)
    assert status == 202
    shop.run("keys", "rm", "pay-6")
    shop.run("deploy", shop.platform.write("def handle(): pass", "web-8"), "--isolation", "none")
    shop.run("jobs", "result", shop.run("submit", "web-8").stdout.strip())
    shop.run("rm", "-y", "web-8")

    for branch, name in ((6, "pay-6"), (8, "web-8")):
        with pytest.raises(AssertionError, match=f"{name} would get the jobs or calls"):
            shop.deploy(branch)
    assert shop.names() == before


@pytest.mark.parametrize("forge", ["github", "forgejo", "gitlab"])
def test_the_ci_examples_deploy_and_remove_a_preview(shop: Shop, forge, tmp_path):
    """Runs the lines that need no forge."""
    jobs = YAML(typ="safe", pure=True).load(CI / f"{forge}-previews.yml")
    if forge == "gitlab":
        deploy, remove = (jobs[f"{name}-preview"]["script"] for name in ("deploy", "remove"))
    else:
        steps = (jobs["jobs"][name]["steps"] for name in ("deploy", "remove"))
        deploy, remove = ([step.get("run", "") for step in job_steps] for job_steps in steps)
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    source = json.dumps(str(shop.directory / "drop"))
    (checkout / "funker.yaml").write_text(f"name: shop\nfunctions: {{one: {{source: {source}}}}}")
    variables = {
        "NUMBER": "7",
        "FUNKER_KEY": shop.key.read_text(),
        "RUNNER_TEMP": str(tmp_path),
        "CI_ENVIRONMENT_NAME": "preview/7",
        "FUNKER_PREVIEW_KEY": str(shop.key),
        "FUNKER_REGISTRY": shop.registry,
    }
    for lines, directory, is_there in ((deploy, checkout, True), (remove, tmp_path, False)):
        shop.shell("\n".join(line for line in lines if "funker " in line), directory, **variables)
        assert ("one-7" in shop.names()) == is_there


def test_a_push_to_a_bare_repository_deploys_its_branch(shop: Shop, tmp_path):
    script = f"""
        export GIT_CONFIG_GLOBAL=$PWD/gitconfig
        git config --global safe.bareRepository explicit  # the default of Git 3
        git init -q --bare shop.git && cp {CI}/post-receive shop.git/hooks/
        git init -q -b feature/Red clone && cd clone && mkdir hi
        echo 'def handle(): return "hi"' > hi/handler.py
        printf 'name: shop\\nfunctions: {{hi: {{source: hi}}}}' > funker.yaml
        git add . && git -c user.name=a -c user.email=a@example.com commit -qm first
        git push ../shop.git feature/Red
    """
    assert "preview/feature/Red is up" in shop.shell(script, tmp_path)
    assert shop.run("call", "hi-feature-red").stdout.strip() == "hi"
    shop.shell("git push ../shop.git :feature/Red", tmp_path / "clone")
    assert "hi-feature-red" not in shop.names()
