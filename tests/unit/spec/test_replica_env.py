"""Converting a spec to the environment variables of its replicas."""

from __future__ import annotations

from funker.spec import FunctionSpec, Network
from funker.spec.function import FunctionSettings
from funker.spec.replica_env import environment

ID = "sha256:" + "a" * 64


def test_a_replica_gets_its_timeout_and_the_user_s_variables() -> None:
    spec = FunctionSpec(name="add", image=ID, env={"COLOUR": "red"})
    assert environment(spec) == {"COLOUR": "red", "FUNKER_TIMEOUT": "60"}


def test_each_non_default_setting_adds_one_variable() -> None:
    spec = FunctionSpec(
        name="add",
        image=ID,
        timeout="500ms",
        handler="app:run",
        max_body="1k",
        isolation="process",
        preload=True,
        slots=4,
        ulimits={"nproc": 64, "as": 1 << 20},
        writable=("/srv/b", "/srv/a"),
        networks=(Network(name="shop", aliases=("prices", "cost")),),
    )
    assert environment(spec) == {
        "FUNKER_TIMEOUT": "0.5",
        "FUNKER_ALIASES": "cost,prices",
        "FUNKER_HANDLER": "app:run",
        "FUNKER_MAX_BODY": "1024",
        "FUNKER_ISOLATION": "process",
        "FUNKER_PRELOAD": "True",
        "FUNKER_SLOTS": "4",
        "FUNKER_ULIMITS": "as=1048576,nproc=64",
        "FUNKER_WRITABLE": "/srv/a:/srv/b",
    }


def test_a_named_volume_s_path_is_in_a_variable_unless_its_name_is_ambiguous():
    mounts = ["source=a,target=/var/my-db/", "source=b,target=/x/y", "source=c,target=/x-y"]
    spec = FunctionSettings(mounts=[*mounts, "type=tmpfs,target=/t"])
    paths = {name: path for name, path in environment(spec).items() if "VOLUME" in name}
    assert paths == {"FUNKER_VOLUME_VAR_MY_DB": "/var/my-db/"}
