"""`funker ls`, `inspect` and `rm`."""

from __future__ import annotations

import json

import pytest

from funker.backends.errors import NameTaken
from funker.cli.commands import functions, rebuild
from funker.images import runtime
from tests.conditions import reported
from tests.unit.cli.fake_backend import BACKEND_LINE


def test_ls_prints_a_table_json_yaml_or_names(run_cli, fake_backend):
    code, out, err = run_cli("ls")
    assert (code, err) == (0, "backend: memory (this process)\n")
    header, first, second = out.splitlines()
    assert header.split() == ["NAME", "REPLICAS", "STATUS", "IMAGE", "AGE"]
    assert first.split()[:3] == ["add", "1/1", "ok"]
    assert second.split()[:2] == ["echo", "1/1"]
    assert run_cli("ls", "-q")[1] == run_cli("ls", "-o", "name")[1] == "add\necho\n"
    assert [item["name"] for item in json.loads(run_cli("ls", "--json")[1])] == ["add", "echo"]
    assert run_cli("ls", "-o", "yaml")[1].startswith("- name: add\n")


def test_a_wide_table_and_json_have_the_functions_urls(run_cli, running_backend):
    assert run_cli("ls", "-o", "wide")[1].splitlines()[1].split()[5] == "-", "there is no gateway"
    running_backend.address = "127.0.0.1:8080"
    running_backend.specs["echo"] = running_backend.specs["echo"].changed(
        http_host="shop.localhost", http_path="/cart"
    )
    urls = ["http://add.localhost:8080", "http://shop.localhost:8080/cart"]
    header, *rows = (line.split() for line in run_cli("ls", "-o", "wide")[1].splitlines())
    assert " ".join(header) == "NAME REPLICAS CALLS/5MIN P50 P95 URL IMAGE AGE STATUS"
    assert [row[5] for row in rows] == urls
    everywhere = "http://127.0.0.1:8080/function/"
    assert [item["urls"] for item in json.loads(run_cli("ls", "--json")[1])] == [
        [urls[0], f"{everywhere}add"],
        [urls[1], f"{everywhere}echo"],
    ]
    running_backend.https_port = 443
    assert "https://shop.localhost/cart" in run_cli("ls", "-o", "wide")[1]
    running_backend.https_port = 0
    running_backend.specs["echo"] = running_backend.specs["echo"].changed(
        http_host="add.localhost", http_path=""
    )
    assert f" {everywhere}add " in run_cli("ls", "-o", "wide")[1]
    assert run_cli("keys", "ls", "-o", "wide")[:2] == run_cli("keys", "ls")[:2]


def test_inspect_prints_a_list_and_nothing_if_one_is_missing(run_cli, fake_backend):
    code, out, _ = run_cli("inspect", "add", "echo")
    assert code == 0
    assert [item["name"] for item in json.loads(out)] == ["add", "echo"]
    assert run_cli("inspect", "add", "-o", "name")[1] == "add\n"
    code, out, err = run_cli("inspect", "add", "eco")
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


def test_rm_removes_all_or_nothing_and_never_without_a_yes(run_cli, fake_backend):
    assert run_cli("rm", "add")[0] == 2
    assert run_cli("rm", "add", "eco", "-y")[0] == 127
    assert [function.name for function in fake_backend.functions()] == ["add", "echo"]
    code, out, _ = run_cli("rm", "add", "echo", "--yes")
    assert (code, out) == (0, "add\necho\n")
    assert fake_backend.functions() == []


def test_ls_shows_live_state_where_a_controller_is_up(run_cli, running_backend):
    run_cli("call", "add", "x=1", "y=2")
    run_cli("call", "add", "x=1")
    code, out, err = run_cli("ls")
    assert code == 0
    warning = err.removeprefix(BACKEND_LINE + "warning: add: 1 of 2 calls failed: TypeError: ")
    assert warning.endswith("; `funker calls add --failed` lists them\n")
    header, add, echo = (line.split() for line in out.splitlines())
    assert header == ["NAME", "REPLICAS", "CALLS/5MIN", "P50", "P95", "STATUS"]
    assert add[:5] == ["add", "1/1", "2", "4ms", "1.5s"]
    assert " ".join(add[5:]).startswith("1 of 2 calls failed: TypeError: ")
    assert echo == ["echo", "1/1", "0", "-", "-", "ok"]
    (added, _) = json.loads(run_cli("ls", "--json")[1])
    assert (added["free"], added["calls"], added["errors"]) == (1, 2, 1)
    assert (added["recent"]["errors"], added["recent"]["p95_s"]) == (1, 1.5)
    assert (added["routed"], added["failing"], added["outdated"]) == (True, None, False)


def test_ls_without_a_controller_omits_live_state_without_a_warning(run_cli, fake_backend):
    code, out, err = run_cli("ls")
    assert (code, err) == (0, BACKEND_LINE)
    assert "P50" not in out
    (added, _) = json.loads(run_cli("ls", "--json")[1])
    assert (added["calls"], added["routed"], added["running"]) == (None, None, 1)


def test_ls_marks_what_needs_attention_and_warns_once(run_cli, set_status):
    set_status(
        {
            "add": {
                "queued": 7,
                "waiting_s": 2.5,
                "failing": "ModuleNotFoundError: No module named 'a_module_with_a_long_name'\nmore",
                "replicas": [],
            },
            "echo": {
                "routed": False,
                **reported(advisory="its grace is short"),
                "replicas": [],
            },
        }
    )
    code, out, err = run_cli("ls")
    assert code == 0
    _, add, echo = out.splitlines()
    assert "Can't start: ModuleNotFoundError: No module named" in add
    assert len(add) == 100
    assert add.endswith("…")
    assert echo.endswith("   called directly; Warning: its grace is short")
    assert err.splitlines() == [
        BACKEND_LINE.strip(),
        "warning: echo: its grace is short",
        (
            "warning: echo: it has no key, so any container on its networks can call it "
            "without one; `funker inspect echo` shows details"
        ),
    ]


def test_ls_and_inspect_show_the_scaling_state(run_cli, fake_backend, set_status):
    run_cli("deploy", "--reset", "--image", "add:1", "add")
    run_cli("scale", "add=3")
    saturation = "the engine starts no more than 3.5 replicas a second: see `--isolation process`"
    scaling = {"min": 1, "max": 20, "wanted": 3, "reason": "load 2.1", "saturated": saturation}
    state = {"free": 1, "busy": 2, "starting": 4, "arrivals": 2.51, "scaling": scaling}
    set_status({"add": state | {"service_s": 0.5, "recycle_s": 0.3}})
    _, out, err = run_cli("ls")
    assert "   pinned at 3\n" in out
    assert f"warning: add: {saturation}" in err
    (shown, echo) = json.loads(run_cli("ls", "--json")[1])
    assert (shown["arrivals"], shown["service_s"], shown["recycle_s"]) == (2.51, 0.5, 0.3)
    assert (shown["scaling"], shown["scale"]["max"], shown["pinned"]) == (scaling, 20, True)
    assert (echo["arrivals"], echo["scale"], echo["pinned"]) == (None, None, False)

    _, out, err = run_cli("inspect", "add")
    (item,) = json.loads(out)
    assert (item["scale"]["idle"], item["pinned"], item["isolation"]) == (300.0, True, "container")
    assert item["live"]["scaling"]["reason"] == "load 2.1"
    assert f"warning: add: {saturation}" in err


@pytest.mark.parametrize("words", [["ls"], ["inspect", "add"]])
def test_ls_and_inspect_report_a_crash_loop_and_a_rollback(run_cli, set_status, words):
    loop = {"crashes": 3, "how": "was killed by SIGSEGV", "uptime_s": 5.0}
    set_status({"add": {"crash_loop": loop, "rolled_back": "Rolled back from version 2 to 1: why"}})
    _, _, err = run_cli(*words)
    assert "loop: the process was killed by SIGSEGV; 3 times in a row, the last after 5 s" in err
    assert "add: Rolled back from version 2 to 1: why" in err


def test_the_image_decides_whether_a_function_without_replicas_is_outdated(
    run_cli, set_status, fake_backend
):
    fake_backend.runtimes = {"add": "old", "echo": runtime.current_version()}
    set_status({"add": {"wanted": 0}, "echo": {"wanted": 0}})
    assert [item["outdated"] for item in json.loads(run_cli("ls", "--json")[1])] == [True, False]


@pytest.mark.parametrize("version", ["old", None], ids=["outdated", "image elsewhere"])
def test_rebuild_outdated_includes_functions_without_replicas(
    run_cli, set_status, fake_backend, monkeypatch, version
):
    renewed = []
    monkeypatch.setattr(rebuild, "renew_runtime", lambda _, name, **__: renewed.append(name))
    fake_backend.runtimes = {"add": version, "echo": runtime.current_version()}
    set_status({"add": {"wanted": 0}, "echo": {"wanted": 0}})
    assert (run_cli("rebuild", "--outdated")[0], renewed) == (0, ["add"])


def test_ls_marks_functions_with_an_outdated_runtime(run_cli, set_status, monkeypatch):
    monkeypatch.setattr(runtime, "current_version", lambda *_: "new")
    replica = {"replica": "r", "version": "old", "protocol": 1}
    current = replica | {"version": "new"}
    set_status({"add": {"replicas": [current, replica]}, "echo": {"replicas": [current]}})
    code, out, err = run_cli("ls")
    assert code == 0
    assert ["outdated" in line for line in out.splitlines()[1:]] == [True, False]
    warning = "warning: outdated runtime: add; run `funker rebuild --outdated`\n"
    assert err == BACKEND_LINE + warning
    assert [item["outdated"] for item in json.loads(run_cli("ls", "--json")[1])] == [True, False]


@pytest.mark.parametrize(
    "words", [["ls", "-q"], ["ls", "-o", "name"], ["inspect", "add", "-oname"]]
)
def test_listing_names_does_not_query_the_controller(run_cli, fake_backend, monkeypatch, words):
    monkeypatch.setattr(
        fake_backend, "controller", lambda: pytest.fail("the controller was queried")
    )
    assert run_cli(*words)[1].splitlines()[0] == "add"


def test_inspect_includes_the_router_s_live_state(run_cli, running_backend):
    run_cli("call", "add", "x=1", "y=2")
    code, out, err = run_cli("inspect", "add")
    assert (code, err) == (0, "")
    (item,) = json.loads(out)
    assert item["settings"]["replicas"] == 1
    assert (item["live"]["calls"], item["live"]["queued"]) == (1, 0)
    (replica,) = item["live"]["replicas"]
    assert (replica["state"], replica["calls"], replica["protocol"]) == ("free", [], 1)
    running_backend.down()
    assert json.loads(run_cli("inspect", "add")[1])[0]["live"] is None


def test_inspect_warns_of_what_is_wrong(run_cli, set_status, monkeypatch):
    monkeypatch.setattr(runtime, "current_version", lambda *_: "new")
    replica = {"replica": "r", "version": "old", "protocol": 1}
    set_status(
        {
            "add": {
                "failing": "no module x\nmore",
                **reported(advisory="short"),
                "replicas": [replica],
            }
        }
    )
    code, out, err = run_cli("inspect", "add")
    assert code == 0
    assert err.splitlines() == [
        "warning: add: the function can't serve calls: no module x",
        "warning: add: short",
        "warning: add: the runtime is outdated: run `funker rebuild add`",
    ]
    (item,) = json.loads(out)
    assert item["outdated"] is True
    assert len(item["warnings"]) == 3


def test_rm_continues_after_a_function_that_cannot_be_removed(run_cli, fake_backend, monkeypatch):
    for name in ("add", "mul", "sub"):
        assert run_cli("deploy", "--image", "add:1", name)[0] == 0
    remove = fake_backend.remove

    def refuse(name, **options):
        if name == "mul":
            raise NameTaken("mul belongs to the stack shop")
        remove(name, **options)

    monkeypatch.setattr(fake_backend, "remove", refuse)
    code, out, err = run_cli("rm", "-y", "add", "mul", "sub", "add")
    assert (code, out) == (2, "add\nsub\n")
    assert "mul belongs to the stack shop" in err


def test_nodes_are_listed_with_what_runs_there(run_cli, fake_backend):
    code, out, _ = run_cli("nodes")
    assert code == 0
    header, node = out.splitlines()
    columns = ["NAME", "STATE", "ROLE", "FUNCTIONS", "CONTROLLER", "MISSING"]
    assert header.split(maxsplit=6) == [*columns, "ITS LOSS TAKES DOWN"]
    assert node.split()[:3] == ["node1", "ready", "leader"]
    output = run_cli("nodes", "-o", "json")[1]
    assert json.loads(output)[0]["functions"] == dict.fromkeys(fake_backend.specs, 1)
