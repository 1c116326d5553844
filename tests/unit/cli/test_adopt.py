"""`funker adopt`: its arguments, its output, and pasting that output."""

from __future__ import annotations

import io
import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from funker.adoption.inventory import Inventory, InventoryItem
from funker.adoption.service import ServiceDescription
from funker.backends.proxy_setup import ENDPOINT
from funker.project.stack_files import read_stack_files
from tests.stack_files import WIKI

ADVICE = """\
SERVICE   SLEEPS   MEMORY     DETAILS
web       yes      512.0MiB   wakes on request
db        yes      1.0GiB     wakes with web

2 of 2 services can sleep, which frees 512.0MiB of memory limits and 1.0GiB of memory reservations.
Sleep stops a service's processes, so it loses what it has only in memory.
Files outside of volumes keep a service awake. Try it with `funker sleep NAME`.
First keep db with its data, even on one node:
- add the placement constraint node.hostname==NODE
- or add the label funker.shared-volumes=true, if all nodes have the data

Add these labels to the file, and deploy it:

  web:
    deploy:
      labels:
        - funker.enable=true
        - funker.scale.min=0
        - funker.needs=db
  db:
    deploy:
      labels:
        - funker.enable=true

Once for the swarm, connect Traefik to Funker's gateway, by the name of its service:
    funker up --traefik SERVICE
"""
AS_MAPPING = re.sub(r"- (traefik.*?)=", r"\1: ", WIKI)


@pytest.fixture(autouse=True)
def stack_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("IMAGE", raising=False)
    path = Path("wiki.yml")
    path.write_text(WIKI)
    return path


@pytest.fixture
def swarm(fake_backend):
    """A swarm with the stack `STACK`, a function, and a service without a stack."""
    web, db = read_stack_files(["wiki.yml"], {}).inventory.items
    labels = {
        name.replace("wiki", "solo"): value.replace("wiki", "solo")
        for name, value in web.description.labels.items()
    }
    solo = ServiceDescription(name="solo", labels=labels, networks=("proxy",))
    function = InventoryItem(description=ServiceDescription(name="add"), is_adoptable=False)
    fake_backend.services = Inventory((web, db, InventoryItem(description=solo), function))
    return fake_backend


def paste(text, out):
    """Copy the printed lines below the last of their keys that the file has, as a person would."""
    lines = text.splitlines()
    snippet = out.split("deploy it:\n\n")[1].split("\n\n")[0].splitlines()
    at = 0
    for line in snippet:
        if not line.endswith(":"):
            lines.insert(at := at + 1, line)
        elif line.strip() in ("web:", "db:"):
            at = lines.index(line)
        elif line in lines[at:]:
            at = lines.index(line, at)
        else:
            lines.insert(at := at + 1, line)
    return "\n".join(lines)


def test_a_file_gets_a_table_the_lines_to_paste_and_the_setup(run_cli):
    code, out, err = run_cli("adopt", "wiki.yml")
    assert (code, err) == (0, "")
    assert out.startswith(ADVICE)
    assert "funker keys create traefik --call funker.traefik" in out
    assert f"--providers.http.endpoint=http://{ENDPOINT}" in out
    assert out.endswith("    funker up --proxy-network proxy\n")


@pytest.mark.parametrize(
    "text",
    [
        pytest.param(WIKI, id="list"),
        pytest.param(AS_MAPPING, id="mapping"),
        pytest.param(re.sub(r"(?m)^ +", r"\g<0>\g<0>", WIKI), id="four spaces"),
        pytest.param(WIKI.replace("  - ", "- "), id="unindented list"),
        pytest.param(re.sub(r"    deploy:\n.*\n.*reserv.*\n.*\n", "", WIKI), id="no deploy"),
    ],
)
def test_pasting_the_printed_lines_adopts_the_services(run_cli, stack_file, text):
    stack_file.write_text(text)
    stack_file.write_text(paste(text, run_cli("adopt", "wiki.yml")[1]))
    out = run_cli("adopt", "wiki.yml")[1]
    assert "already adopted; wakes on request" in out
    assert "already adopted; wakes with web" in out
    assert "Add these labels" not in out


@pytest.mark.parametrize(
    "text",
    [
        WIKI.replace("deploy:", "deploy: &shared", 1),
        "x-a: &a\n  deploy:\n    replicas: 1\n"
        + re.sub(r"    deploy:\n.*\n.*reserv.*\n.*\n", "    <<: *a\n", WIKI),
    ],
)
def test_a_block_that_may_be_shared_is_pointed_out(run_cli, stack_file, text):
    stack_file.write_text(text)
    assert run_cli("adopt", "wiki.yml")[1].count("# first write out its anchors") == 1


@pytest.mark.parametrize("options", [[], ["--json"], ["-o", "yaml"]])
def test_no_output_has_the_value_of_a_variable(run_cli, options):
    _, out, err = run_cli("adopt", "wiki.yml", *options)
    assert "s3cret" not in out + err


def test_json_has_the_labels_and_the_memory(run_cli, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(WIKI.encode())))
    advice = json.loads(run_cli("adopt", "-", "--json")[1])
    assert advice["freed_memory"] == {"limits": 512 << 20, "reservations": 1 << 30}
    assert advice["proxy_networks"] == ["proxy"]
    db = advice["services"][1]
    assert (db["name"], db["labels"], db["needed_by"]) == ("db", {"funker.enable": "true"}, ["web"])


@pytest.mark.usefixtures("swarm")
@pytest.mark.parametrize(
    ("arguments", "names"),
    [([], "STACK_web STACK_db solo"), (["STACK"], "STACK_web STACK_db"), (["wiki.yml"], "web db")],
)
def test_the_argument_selects_the_services(run_cli, arguments, names):
    Path("STACK").mkdir()
    assert run_cli("adopt", *arguments, "-o", "name")[1].split() == names.split()


@pytest.mark.usefixtures("swarm")
def test_a_service_without_a_stack_gets_a_command(run_cli):
    flags = "--label-add funker.enable=true --label-add funker.scale.min=0"
    assert f"docker service update {flags} solo\n" in run_cli("adopt")[1]


POLLS = f"--providers.http.endpoint=http://{ENDPOINT}"


def add_traefik(swarm, *arguments, named_by_up="", joined=("proxy",)):
    services = (
        ServiceDescription(
            name="traefik", arguments=("--providers.swarm", *arguments), networks=("proxy",)
        ),
        ServiceDescription(name="funker_reconciler", environment={"FUNKER_TRAEFIK": named_by_up}),
    )
    items = (*swarm.services.items, *(InventoryItem(description=each) for each in services))
    swarm.services = replace(swarm.services, items=items, gateway_networks=frozenset(joined))


@pytest.mark.parametrize(
    ("arguments", "named_by_up"),
    [([POLLS], "other,traefik"), ([POLLS, "--providers.http.headers.Authorization=Bearer x"], "")],
)
def test_a_swarm_that_is_set_up_gets_no_instructions(run_cli, swarm, arguments, named_by_up):
    add_traefik(swarm, *arguments, named_by_up=named_by_up)
    assert run_cli("adopt", "STACK")[1].endswith("- funker.enable=true\n")


FILES = "--providers.file.directory=/dynamic"


@pytest.mark.parametrize(
    ("arguments", "is_mentioned"),
    [
        ([], False),
        ([FILES], True),
        ([FILES, "--api"], True),
        ([FILES, "--api", "--entrypoints.traefik.address=:8080"], False),
    ],
)
def test_another_provider_needs_traefik_s_api(run_cli, swarm, arguments, is_mentioned):
    add_traefik(swarm, POLLS, *arguments, named_by_up="traefik")
    assert ("traefik has a file provider, and no API" in run_cli("adopt")[1]) == is_mentioned
    assert json.loads(run_cli("adopt", "--json")[1])["needs_traefik_api"] == is_mentioned


def test_the_constraint_names_the_only_node_of_a_swarm(run_cli, swarm):
    items = tuple(replace(item, only_node="node1") for item in swarm.services.items)
    swarm.services = replace(swarm.services, items=items)
    assert "node.hostname==node1\n" in run_cli("adopt")[1]


@pytest.mark.parametrize(("arguments", "named_by_up"), [([], ""), ([POLLS], ""), ([], "traefik")])
def test_a_traefik_in_the_swarm_needs_one_command(run_cli, swarm, arguments, named_by_up):
    add_traefik(swarm, *arguments, named_by_up=named_by_up, joined=())
    commands = re.findall(r"(?m)^    funker .*", run_cli("adopt", "STACK")[1])
    assert commands == ["    funker up --traefik traefik"]


@pytest.mark.usefixtures("swarm")
@pytest.mark.parametrize(
    ("argument", "error"),
    [
        ("shop", "no stack or file named shop\nhint: The swarm's stacks are: STACK."),
        ("shop.yml", "can't read shop.yml"),
    ],
)
def test_an_unknown_stack_or_file_is_a_usage_error(run_cli, argument, error):
    code, _, err = run_cli("adopt", argument)
    assert code == 2
    assert error in err


def test_the_local_backend_refuses_all_but_files(run_cli, tmp_path, monkeypatch):
    monkeypatch.setenv("FUNKER_STATE", str(tmp_path))
    assert "no stacks or services to adopt" in run_cli("--backend", "local", "adopt")[2]
    assert run_cli("--backend", "local", "adopt", "wiki.yml")[0] == 0
