"""The flags of `deploy` for scaling and calls, and `funker scale`."""

from __future__ import annotations

import pytest

from funker.spec import CallPolicy, ScalePolicy


@pytest.fixture
def deploy(run_cli, fake_backend):
    """Deploy `add` with these flags."""
    return lambda *flags: run_cli("deploy", "--image", "add:1", "add", *flags)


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
def test_scaling_flags_set_the_scale_policy(deploy, fake_backend, flags, scale, wanted):
    code, _, err = deploy("--reset", *flags)
    assert code == 0, err
    function = fake_backend.find("add")
    assert (function.spec.scale, function.wanted) == (scale, wanted)
    scaling_text = f" (scales from {scale.min} to {scale.max})" if scale else ""
    assert f"{wanted} replica{'' if wanted == 1 else 's'} of add:1{scaling_text}, private." in err


def test_call_flags_set_the_call_policy(deploy, fake_backend):
    assert deploy("--retries", "3", "--retry-backoff", "1s", "--idempotent")[0] == 0
    assert fake_backend.find("add").spec.calls == CallPolicy(
        idempotent=True, retries=3, backoff=1.0
    )
    assert deploy("--reset", "--max-inflight", "2")[0] == 0
    assert fake_backend.find("add").spec.calls == CallPolicy(max_inflight=2)


def test_isolation_flags_set_slots_ulimits_and_writable_paths(deploy, fake_backend):
    flags = ["--preload", "--slots", "4", "--ulimit", "as=64m", "--writable", "/srv/ledger"]
    assert deploy("--isolation", "process", *flags)[0] == 0
    assert fake_backend.find("add").spec.isolation == "process"
    settings = fake_backend.inspect("add")["settings"]
    assert (settings["slots"], settings["ulimits"]) == (4, {"as": 64 << 20})
    assert settings["writable"] == ["/srv/ledger"]


def test_isolation_none_accepts_slots_and_recycling_limits(deploy, fake_backend):
    flags = ["--slots", "8", "--max-calls", "1000", "--max-memory", "1g"]
    assert deploy("--isolation", "none", *flags)[0] == 0
    settings = fake_backend.inspect("add")["settings"]
    limits = (settings["slots"], settings["max_calls"], settings["max_memory"])
    assert limits == (8, 1000, 1 << 30)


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
def test_flags_that_don_t_fit_are_refused_by_name(deploy, fake_backend, flags, error, hint):
    before = fake_backend.find("add")
    code, _, err = deploy(*flags)
    assert code == 2
    assert error in err
    assert hint in err
    assert fake_backend.find("add") == before


def test_scale_pins_the_replica_count_and_auto_unpins_it(run_cli, deploy, fake_backend):
    deploy("--max", "5")
    code, out, err = run_cli("scale", "add=8")
    assert (code, out) == (0, "add\n")
    assert "scaled to 8 replicas, and pinned there; `funker scale add=auto` unpins it" in err
    assert (fake_backend.find("add").pinned, fake_backend.find("add").wanted) == (True, 8)

    code, _, err = run_cli("scale", "add", "auto")
    assert code == 0
    assert "add scales with the load, between 1 and 5 replicas" in err
    assert not fake_backend.find("add").pinned


def test_a_deploy_unpins_the_replica_count_with_a_warning(run_cli, deploy, fake_backend):
    deploy("--reset")
    run_cli("scale", "add=8")
    code, _, err = deploy()
    assert code == 0
    assert "add was pinned to a number of replicas, and is autoscaled again" in err
    assert (fake_backend.find("add").pinned, fake_backend.find("add").wanted) == (False, 8)


def test_scale_changes_nothing_if_auto_names_a_function_without_a_policy(
    run_cli, deploy, fake_backend
):
    deploy()
    code, _, err = run_cli("scale", "add=3", "echo=auto")
    assert code == 2
    assert "echo has a fixed number of replicas, and no scaling policy" in err
    assert "Deploy it without `--replicas`" in err
    assert fake_backend.find("add").wanted == 1
