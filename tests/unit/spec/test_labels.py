"""Converting policies to service labels and back."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from funker.spec import CallPolicy, FunctionSpec, ScalePolicy, SpecError, Triggers
from funker.spec.labels import Policies, read_http, read_policies, write_policies

ID = "sha256:" + "a" * 64
CORE = 1_000_000_000


def spec(**fields) -> FunctionSpec:
    return FunctionSpec(**{"name": "add", "image": ID, **fields})


def seconds(top: float) -> st.SearchStrategy[float]:
    return st.integers(1, int(top * 1000)).map(lambda milliseconds: milliseconds / 1000)


SCALES = st.builds(
    lambda low, more, idle, headroom: ScalePolicy(
        min=low, max=max(1, low + more), idle=idle, headroom=headroom / 100
    ),
    st.integers(0, 100),
    st.integers(0, 100),
    seconds(1e6),
    st.integers(0, 10_000),
)
CALLS = st.builds(
    CallPolicy,
    idempotent=st.booleans(),
    retries=st.integers(0, 100),
    backoff=seconds(60),
    max_inflight=st.none() | st.integers(1, 10_000),
)
TRIGGERS = st.builds(
    Triggers,
    schedule=st.sampled_from(["", "*/5 * * * *", "CRON_TZ=Europe/Berlin @daily; @every 30s"]),
    overlap=st.booleans(),
    missed=st.sampled_from(["one", "all", "none"]),
    subscribe=st.sampled_from([(), ("orders.*",), ("orders.*", "users.created")]),
)


@given(scale=st.none() | SCALES, calls=CALLS, triggers=TRIGGERS)
def test_policies_survive_the_round_trip_through_labels(
    scale: ScalePolicy | None, calls: CallPolicy, triggers: Triggers
) -> None:
    labels = write_policies(spec(scale=scale, calls=calls, triggers=triggers))
    expected = Policies(scale=scale, calls=calls, triggers=triggers)
    assert read_policies({**labels, "team": "blue"}) == expected


def test_labels_of_a_later_format_are_read_with_a_problem() -> None:
    policies = read_policies({"funker.format": "2", "funker.retries": "3"})
    assert "needs a later release" in policies.problems[0]
    assert policies.calls.retries == 3


def test_a_swarm_cronjob_schedule_applies_unless_funker_schedule_is_set() -> None:
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@hourly"}
    assert read_policies(labels).triggers == Triggers(schedule="@hourly")
    ours = {**labels, "funker.schedule": "@daily"}
    assert read_policies(ours).triggers == Triggers(schedule="@daily")
    disabled = {**labels, "swarm.cronjob.enable": "false"}
    assert read_policies(disabled).triggers == Triggers()


def test_an_invalid_schedule_label_is_a_problem() -> None:
    (problem,) = read_policies({"funker.schedule": "sometimes"}).problems
    assert problem.startswith("label funker.schedule: ")


def test_a_function_without_policies_has_no_labels_of_them() -> None:
    assert write_policies(spec()) == {}
    assert read_policies({"funker.function": "true"}) == Policies()


def test_labels_are_written_as_people_write_them() -> None:
    scale = ScalePolicy(min=0, idle="5m")
    calls = CallPolicy(idempotent=True, retries=2, backoff="1.5s", max_inflight=8)
    assert write_policies(spec(scale=scale, calls=calls, isolation="process")) == {
        "funker.scale.min": "0",
        "funker.scale.max": "20",
        "funker.scale.idle": "300s",
        "funker.scale.headroom": "1",
        "funker.idempotent": "true",
        "funker.retries": "2",
        "funker.retry-backoff": "1.5s",
        "funker.max-inflight": "8",
        "funker.isolation": "process",
    }


def test_one_label_of_scaling_is_enough_and_the_rest_has_defaults() -> None:
    assert read_policies({"funker.scale.max": "5"}).active_scale == ScalePolicy(max=5)


@pytest.mark.parametrize("word", ["true", "True", "1", "yes"])
def test_a_pinned_function_has_a_policy_that_isn_t_followed(word: str) -> None:
    policies = read_policies({"funker.scale.max": "5", "funker.scale.pinned": word})
    assert (policies.scale, policies.pinned, policies.active_scale) == (
        ScalePolicy(max=5),
        True,
        None,
    )


def test_a_pin_alone_is_no_policy() -> None:
    assert read_policies({"funker.scale.pinned": "true"}) == Policies()


@pytest.mark.parametrize(
    ("labels", "phrases"),
    [
        ({"funker.scale.min": "two"}, ("label funker.scale.min: ", "expected an integer")),
        ({"funker.scale.min": "5", "funker.scale.max": "2"}, ("funker.scale.min: 5 is more",)),
        ({"funker.scale.max": "-1"}, ("label funker.scale.max: ", "greater than or equal to 1")),
        ({"funker.scale.idle": "soon"}, ('label funker.scale.idle: "soon"', "Write seconds")),
        ({"funker.scale.idle": "0"}, ("label funker.scale.idle: ", "more than zero")),
        ({"funker.scale.headroom": "x"}, ("label funker.scale.headroom: ",)),
        (
            {"funker.scale.maximum": "5"},
            ("scale.maximum: no such", "Did you mean `max`"),
        ),
        ({"funker.retries": "many"}, ("label funker.retries: ",)),
        ({"funker.retry-backoff": "0s"}, ("label funker.retry-backoff: ",)),
        ({"funker.retry-backoff": "1h"}, ("label funker.retry-backoff: ", "60")),
        ({"funker.idempotent": "perhaps"}, ("label funker.idempotent: ", "perhaps")),
    ],
)
def test_a_wrong_label_is_named_and_counts_as_no_policy(
    labels: dict[str, str], phrases: tuple[str, ...]
) -> None:
    read = read_policies(labels)
    assert (read.scale, read.calls) == (None, CallPolicy())
    (problem,) = read.problems
    assert all(phrase in problem for phrase in phrases), problem


def test_a_wrong_label_of_scaling_leaves_those_of_calls_alone() -> None:
    read = read_policies({"funker.scale.min": "x", "funker.retries": "3"})
    assert (read.scale, read.calls.retries, len(read.problems)) == (None, 3, 1)


def test_users_cannot_set_funker_s_own_labels() -> None:
    with pytest.raises(SpecError, match=r"funker\.scale\.min is reserved"):
        spec(labels={"funker.scale.min": "2"})


def test_http_settings_survive_the_round_trip_through_labels() -> None:
    http = {"public": True, "host": "shop.example.com", "path": "/cart"}
    labels = write_policies(spec(public=True, http_host=http["host"], http_path=http["path"]))
    assert labels["funker.http.public"] == "true"
    assert read_http(labels).to_json() == http
    for defaults in ({"funker.http.public": "false"}, write_policies(spec())):
        assert read_http(defaults).to_json() == {}


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"http_host": "Shop.example.com:80"}, "http-host"),
        ({"http_host": "a.example.com", "http_path": "cart"}, "http-path"),
        ({"http_host": "a.example.com", "http_path": "/"}, "http-path"),
        ({"http_path": "/cart"}, "http-path"),
    ],
)
def test_an_invalid_http_host_or_path_is_refused(fields: dict[str, str], field: str) -> None:
    with pytest.raises(SpecError) as refused:
        spec(**fields)
    assert refused.value.field == field
