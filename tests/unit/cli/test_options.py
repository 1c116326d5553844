"""The flags of `deploy` for scaling and calls, and `funker scale`."""

from __future__ import annotations

import pytest

from funker.spec import CallPolicy, ScalePolicy


@pytest.fixture
def deploy(typed, memory):
    """Deploy `add` with these flags."""
    return lambda *flags: typed("deploy", "--image", "add:1", "add", *flags)


@pytest.mark.parametrize(
    ("flags", "scale", "wanted"),
    [
        ([], ScalePolicy(), 1),
        (["--min", "3"], ScalePolicy(min=3), 3),
        (["--min", "0", "--idle", "90s"], ScalePolicy(min=0, idle=90), 1),
        (["--max", "5", "--headroom", "0.5"], ScalePolicy(max=5, headroom=0.5), 1),
        (["--replicas", "4"], None, 4),
    ],
)
def test_a_deploy_says_how_a_function_scales(deploy, memory, flags, scale, wanted):
    code, _, err = deploy(*flags)
    assert code == 0, err
    function = memory.find("add")
    assert (function.spec.scale, function.wanted) == (scale, wanted)
    told = f" (scales from {scale.min} to {scale.max})" if scale else ""
    assert f"{wanted} replica{'' if wanted == 1 else 's'} of add:1{told}. Call it:" in err


def test_a_deploy_says_what_may_be_done_with_calls(deploy, memory):
    assert deploy("--retries", "3", "--retry-backoff", "1s", "--idempotent")[0] == 0
    assert memory.find("add").spec.calls == CallPolicy(idempotent=True, retries=3, backoff=1.0)
    assert deploy("--max-inflight", "2")[0] == 0
    assert memory.find("add").spec.calls == CallPolicy(max_inflight=2)


def test_a_deploy_says_what_is_fresh_for_each_call(deploy, memory):
    flags = ["--slots", "4", "--ulimit", "as=64m", "--writable", "/srv/ledger"]
    assert deploy("--isolation", "process", *flags)[0] == 0
    assert memory.find("add").spec.isolation == "process"
    settings = memory.inspect("add")["settings"]
    assert (settings["slots"], settings["ulimits"]) == (4, {"as": 64 << 20})
    assert settings["writable"] == ["/srv/ledger"]


def test_a_function_s_process_may_stay(deploy, memory):
    flags = ["--slots", "8", "--max-calls", "1000", "--max-memory", "1g"]
    assert deploy("--isolation", "none", *flags)[0] == 0
    settings = memory.inspect("add")["settings"]
    kept = (settings["slots"], settings["max_calls"], settings["max_memory"])
    assert kept == (8, 1000, 1 << 30)


@pytest.mark.parametrize(
    ("flags", "error", "hint"),
    [
        (["--replicas", "2", "--max", "5"], "--replicas and --max exclude", "--min 2"),
        (["--replicas", "2", "--min", "0", "--idle", "1m"], "--min and --idle exclude", ""),
        (["--min", "30"], "min: 30 is more than the maximum of 20", "larger maximum"),
        (["--idle", "soon"], 'idle: "soon" isn\'t a duration', "`90`"),
        (["--max", "0"], "--max", ""),
        (["--retry-backoff", "0"], "retry-backoff: must be more than zero", ""),
        (["--slots", "2"], "slots: with isolation `container`", "--isolation process"),
        (
            ["--writable", "/srv"],
            "writable: with isolation `container`",
            "--isolation process",
        ),
        (["--writable", "srv", "--isolation", "process"], '"srv" isn\'t an absolute path', ""),
        (
            ["--isolation", "none", "--max-memory", "1k"],
            "max-memory: 1024 bytes is below the minimum",
            "6m",
        ),
        (
            ["--writable", "/srv", "--isolation", "none"],
            "writable: with isolation `none`",
            "",
        ),
        (["--max-calls", "9"], "max-calls: with isolation `container`", "--isolation none"),
        (["--max-memory", "1g", "--isolation", "process"], "max-memory: ", "--isolation none"),
        (
            ["--ulimit", "cpu=1", "--isolation", "none"],
            "ulimit: with isolation `none`",
            "--timeout",
        ),
        (["--generic-resource", "gpu"], 'generic-resource: "gpu" isn\'t NAME=VALUE', "NAME=VALUE"),
        (["--generic-resource", "gpu=0"], 'gpu: "0" isn\'t a number of units', "gpu=1"),
        (["--isolation", "vm"], "--isolation", ""),
        (["--ulimit", "core=1"], 'ulimit: there is no limit "core"', "nofile"),
        (["--label", "funker.scale.min=1"], "label: funker.scale.min is reserved", "--min"),
    ],
)
def test_flags_that_don_t_fit_are_refused_by_name(deploy, memory, flags, error, hint):
    before = memory.find("add")
    code, _, err = deploy(*flags)
    assert code == 2
    assert error in err
    assert hint in err
    assert memory.find("add") == before


def test_a_number_pins_and_auto_lets_go(typed, deploy, memory):
    deploy("--max", "5")
    code, out, err = typed("scale", "add=8")
    assert (code, out) == (0, "add\n")
    assert "scaled to 8 replicas, and pinned there; `funker scale add=auto` unpins it" in err
    assert (memory.find("add").pinned, memory.find("add").wanted) == (True, 8)

    code, _, err = typed("scale", "add", "auto")
    assert code == 0
    assert "add scales with the load, between 1 and 5 replicas" in err
    assert not memory.find("add").pinned


def test_a_deploy_lets_go_and_says_so(typed, deploy, memory):
    deploy()
    typed("scale", "add=8")
    code, _, err = deploy()
    assert code == 0
    assert "add was pinned to a number of replicas, and is autoscaled again" in err
    assert (memory.find("add").pinned, memory.find("add").wanted) == (False, 8)


def test_nothing_is_changed_if_one_of_them_has_no_policy(typed, deploy, memory):
    deploy()
    code, _, err = typed("scale", "add=3", "echo=auto")
    assert code == 2
    assert "echo has a fixed number of replicas, and no scaling policy" in err
    assert "Deploy it without `--replicas`" in err
    assert memory.find("add").wanted == 1
