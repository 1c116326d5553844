"""`funker ls`, `inspect` and `rm`."""

from __future__ import annotations

import json

import pytest

from funker.backends.errors import NameTaken
from funker.cli.commands import functions, rebuild
from funker.images import runtime
from tests.unit.cli.fake_backend import BACKEND


def test_ls_prints_a_table_json_yaml_or_names(typed, memory):
    code, out, err = typed("ls")
    assert (code, err) == (0, "backend: memory (this process)\n")
    header, first, second = out.splitlines()
    assert header.split() == ["NAME", "REPLICAS", "STATUS", "IMAGE", "AGE"]
    assert first.split()[:3] == ["add", "1/1", "ok"]
    assert second.split()[:2] == ["echo", "1/1"]
    assert typed("ls", "-q")[1] == typed("ls", "-o", "name")[1] == "add\necho\n"
    assert [item["name"] for item in json.loads(typed("ls", "--json")[1])] == ["add", "echo"]
    assert typed("ls", "-o", "yaml")[1].startswith("- name: add\n")


def test_a_wide_table_and_json_have_the_functions_urls(typed, up):
    assert typed("ls", "-o", "wide")[1].splitlines()[1].split()[5] == "-", "there is no gateway"
    up.address = "127.0.0.1:8080"
    up.specs["echo"] = up.specs["echo"].changed(http_host="shop.localhost", http_path="/cart")
    urls = ["http://add.localhost:8080", "http://shop.localhost:8080/cart"]
    header, *rows = (line.split() for line in typed("ls", "-o", "wide")[1].splitlines())
    assert " ".join(header) == "NAME REPLICAS CALLS/5MIN P50 P95 URL IMAGE AGE STATUS"
    assert [row[5] for row in rows] == urls
    everywhere = "http://127.0.0.1:8080/function/"
    assert [item["urls"] for item in json.loads(typed("ls", "--json")[1])] == [
        [urls[0], f"{everywhere}add"],
        [urls[1], f"{everywhere}echo"],
    ]
    up.https_port = 443
    assert "https://shop.localhost/cart" in typed("ls", "-o", "wide")[1]
    up.https_port = 0
    up.specs["echo"] = up.specs["echo"].changed(http_host="add.localhost", http_path="")
    assert f" {everywhere}add " in typed("ls", "-o", "wide")[1]
    assert typed("keys", "ls", "-o", "wide")[:2] == typed("keys", "ls")[:2]


def test_inspect_prints_a_list_and_nothing_if_one_is_missing(typed, memory):
    code, out, _ = typed("inspect", "add", "echo")
    assert code == 0
    assert [item["name"] for item in json.loads(out)] == ["add", "echo"]
    assert typed("inspect", "add", "-o", "name")[1] == "add\n"
    code, out, err = typed("inspect", "add", "eco")
    assert (code, out) == (127, "")
    assert err.splitlines()[1] == "hint: Did you mean echo?"


def test_advice_is_shown_once_with_the_lines_to_paste():
    item = {
        "warnings": ["grace is short", "no network"],
        "advice": [
            {"problem": "grace is short", "lines": "a:\n  b: 1", "serious": True},
            {"problem": "no key", "lines": "docker service update add", "serious": False},
        ],
    }
    assert functions.advice_lines(item) == [
        "no network",
        "grace is short; in its stack file:\n    a:\n      b: 1",
        "no key; run:\n    docker service update add",
    ]


def test_rm_removes_all_or_nothing_and_never_without_a_yes(typed, memory):
    assert typed("rm", "add")[0] == 2
    assert typed("rm", "add", "eco", "-y")[0] == 127
    assert [function.name for function in memory.functions()] == ["add", "echo"]
    code, out, _ = typed("rm", "add", "echo", "--yes")
    assert (code, out) == (0, "add\necho\n")
    assert memory.functions() == []


def test_ls_shows_live_state_where_a_controller_is_up(typed, up):
    typed("call", "add", "x=1", "y=2")
    typed("call", "add", "x=1")
    code, out, err = typed("ls")
    assert code == 0
    warning = err.removeprefix(BACKEND + "warning: add: 1 of 2 calls failed: TypeError: ")
    assert warning.endswith("; `funker calls add --failed` lists them\n")
    header, add, echo = (line.split() for line in out.splitlines())
    assert header == ["NAME", "REPLICAS", "CALLS/5MIN", "P50", "P95", "STATUS"]
    assert add[:5] == ["add", "1/1", "2", "4ms", "1.5s"]
    assert " ".join(add[5:]).startswith("1 of 2 calls failed: TypeError: ")
    assert echo == ["echo", "1/1", "0", "-", "-", "ok"]
    (added, _) = json.loads(typed("ls", "--json")[1])
    assert (added["free"], added["calls"], added["errors"]) == (1, 2, 1)
    assert (added["recent"]["errors"], added["recent"]["p95_s"]) == (1, 1.5)
    assert (added["routed"], added["failing"], added["outdated"]) == (True, None, False)


def test_ls_without_a_controller_says_nothing_of_it(typed, memory):
    code, out, err = typed("ls")
    assert (code, err) == (0, BACKEND)
    assert "P50" not in out
    (added, _) = json.loads(typed("ls", "--json")[1])
    assert (added["calls"], added["routed"], added["running"]) == (None, None, 1)


def test_ls_marks_what_needs_attention_and_warns_once(typed, tell):
    tell(
        {
            "add": {
                "queued": 7,
                "waiting_s": 2.5,
                "failing": "ModuleNotFoundError: No module named 'a_module_with_a_long_name'\nmore",
                "replicas": [],
            },
            "echo": {
                "routed": False,
                "problem": "its grace is short",
                "replicas": [],
            },
        }
    )
    code, out, err = typed("ls")
    assert code == 0
    _, add, echo = out.splitlines()
    assert "Can't start: ModuleNotFoundError: No module named" in add
    assert len(add) == 100
    assert add.endswith("…")
    assert echo.endswith("   called directly")
    assert err.splitlines() == [
        BACKEND.strip(),
        "warning: echo: its grace is short",
        (
            "warning: echo: its replicas don't join the controller, so callers reach them "
            "directly; `funker inspect echo` shows details"
        ),
    ]


def test_ls_tells_how_a_function_scales(typed, memory, tell):
    typed("deploy", "--image", "add:1", "add")
    typed("scale", "add=3")
    told = "the engine starts no more than 3.5 replicas a second: see `--isolation process`"
    scaling = {"min": 1, "max": 20, "wanted": 3, "reason": "load 2.1", "saturated": told}
    state = {"free": 1, "busy": 2, "starting": 4, "arrivals": 2.51, "scaling": scaling}
    tell({"add": state | {"service_s": 0.5, "recycle_s": 0.3}})
    _, out, err = typed("ls")
    assert "   pinned at 3\n" in out
    assert f"warning: add: {told}" in err
    (shown, echo) = json.loads(typed("ls", "--json")[1])
    assert (shown["arrivals"], shown["service_s"], shown["recycle_s"]) == (2.51, 0.5, 0.3)
    assert (shown["scaling"], shown["scale"]["max"], shown["pinned"]) == (scaling, 20, True)
    assert (echo["arrivals"], echo["scale"], echo["pinned"]) == (None, None, False)

    _, out, err = typed("inspect", "add")
    (item,) = json.loads(out)
    assert (item["scale"]["idle"], item["pinned"], item["isolation"]) == (300.0, True, "container")
    assert item["live"]["scaling"]["reason"] == "load 2.1"
    assert f"warning: add: {told}" in err


@pytest.mark.parametrize("words", [["ls"], ["inspect", "add"]])
def test_ls_and_inspect_tell_of_a_crash_loop_and_of_a_rollback(typed, tell, words):
    loop = {"crashes": 3, "how": "was killed by SIGSEGV", "uptime_s": 5.0}
    tell({"add": {"crash_loop": loop, "rolled_back": "Rolled back from version 2 to 1: why"}})
    _, _, err = typed(*words)
    assert "add: crash loop: the process was killed by SIGSEGV after 5 s, 3 times in a row" in err
    assert "add: Rolled back from version 2 to 1: why" in err


def test_the_image_decides_whether_a_function_without_replicas_is_outdated(typed, tell, memory):
    memory.runtimes = {"add": "old", "echo": runtime.current_version()}
    tell({"add": {"wanted": 0}, "echo": {"wanted": 0}})
    assert [item["outdated"] for item in json.loads(typed("ls", "--json")[1])] == [True, False]


@pytest.mark.parametrize("version", ["old", None], ids=["outdated", "image elsewhere"])
def test_rebuild_outdated_includes_functions_without_replicas(
    typed, tell, memory, monkeypatch, version
):
    renewed = []
    monkeypatch.setattr(rebuild, "renew_runtime", lambda _, name, **__: renewed.append(name))
    memory.runtimes = {"add": version, "echo": runtime.current_version()}
    tell({"add": {"wanted": 0}, "echo": {"wanted": 0}})
    assert (typed("rebuild", "--outdated")[0], renewed) == (0, ["add"])


def test_ls_tells_which_functions_have_an_outdated_runtime(typed, tell, monkeypatch):
    monkeypatch.setattr(runtime, "current_version", lambda *_: "new")
    replica = {"replica": "r", "version": "old", "protocol": 1}
    current = replica | {"version": "new"}
    tell({"add": {"replicas": [current, replica]}, "echo": {"replicas": [current]}})
    code, out, err = typed("ls")
    assert code == 0
    assert ["outdated" in line for line in out.splitlines()[1:]] == [True, False]
    warning = "warning: outdated runtime: add; deploy these functions again\n"
    assert err == BACKEND + warning
    assert [item["outdated"] for item in json.loads(typed("ls", "--json")[1])] == [True, False]


@pytest.mark.parametrize(
    "words", [["ls", "-q"], ["ls", "-o", "name"], ["inspect", "add", "-oname"]]
)
def test_names_are_had_without_the_controller(typed, memory, monkeypatch, words):
    monkeypatch.setattr(memory, "controller", lambda: pytest.fail("it was asked"))
    assert typed(*words)[1].splitlines()[0] == "add"


def test_inspect_has_what_the_router_knows(typed, up):
    typed("call", "add", "x=1", "y=2")
    code, out, err = typed("inspect", "add")
    assert (code, err) == (0, "")
    (item,) = json.loads(out)
    assert item["settings"]["replicas"] == 1
    assert (item["live"]["calls"], item["live"]["queued"]) == (1, 0)
    (replica,) = item["live"]["replicas"]
    assert (replica["state"], replica["calls"], replica["protocol"]) == ("free", [], 1)
    up.down()
    assert json.loads(typed("inspect", "add")[1])[0]["live"] is None


def test_inspect_warns_of_what_is_wrong(typed, tell, monkeypatch):
    monkeypatch.setattr(runtime, "current_version", lambda *_: "new")
    replica = {"replica": "r", "version": "old", "protocol": 1}
    tell({"add": {"failing": "no module x\nmore", "problem": "short", "replicas": [replica]}})
    code, out, err = typed("inspect", "add")
    assert code == 0
    assert err.splitlines() == [
        "warning: add: the function can't serve calls: no module x",
        "warning: add: short",
        "warning: add: the runtime is outdated: deploy the function again",
    ]
    (item,) = json.loads(out)
    assert item["outdated"] is True
    assert len(item["warnings"]) == 3


def test_removing_many_goes_on_after_one_that_can_t_be(typed, memory, monkeypatch):
    for name in ("add", "mul", "sub"):
        assert typed("deploy", "--image", "add:1", name)[0] == 0
    remove = memory.remove

    def refuse(name, **options):
        if name == "mul":
            raise NameTaken("mul belongs to the stack shop")
        remove(name, **options)

    monkeypatch.setattr(memory, "remove", refuse)
    code, out, err = typed("rm", "-y", "add", "mul", "sub", "add")
    assert (code, out) == (2, "add\nsub\n")
    assert "mul belongs to the stack shop" in err


def test_nodes_are_listed_with_what_runs_there(typed, memory):
    code, out, _ = typed("nodes")
    assert code == 0
    header, node = out.splitlines()
    columns = ["NAME", "STATE", "ROLE", "FUNCTIONS", "CONTROLLER", "MISSING"]
    assert header.split(maxsplit=6) == [*columns, "ITS LOSS TAKES DOWN"]
    assert node.split()[:3] == ["node1", "ready", "leader"]
    told = typed("nodes", "-o", "json")[1]
    assert json.loads(told)[0]["functions"] == dict.fromkeys(memory.specs, 1)
