"""The advice for replicas that are too few, or that mostly wait."""

import pytest

from funker.adoption.settings import Adoption
from funker.backends.models import AdoptedService
from funker.protocol.status import FunctionStatus, RecentCalls
from funker.reconciler.autoscaling.autoscaler import churn_hint, preload_hint, slots_hint
from funker.reconciler.autoscaling.recommender import ScaleHistory, Stats, decide
from funker.reconciler.autoscaling.saturation import describe_saturation
from funker.reconciler.autoscaling.usage import Load
from funker.spec import ScalePolicy
from tests.deployed import deployed

APP = deployed(port=80, isolation="none", scale=ScalePolicy(), cores=4)
ADOPTED = {"adopted": AdoptedService(settings=Adoption())}
#: Twelve clients of a server that takes half a second for one request at a time.
QUEUEING = FunctionStatus(inflight=12, arrivals=2, recent=RecentCalls(median_s=6))
QUIET = FunctionStatus()


@pytest.mark.parametrize(
    ("fields", "status", "cores", "expected"),
    [
        ({}, QUIET, 1, "keeps a core busy. Nothing scales it by CPU: set `--scale-cpu` to 70%"),
        ({"port": None, "worker": True, "scale": None}, QUIET, 1, "`--scale-cpu`"),
        ({**ADOPTED, "limit_cpu": 0.2}, QUIET, 0.2, "set the label funker.scale.cpu"),
        ({"scale": {"cpu": "70%", "max": 1}}, QUIET, 1, "raise `--max`"),
        ({"scale": {"cpu": "70%"}, "pinned": True}, QUIET, 1, "it is pinned"),
        ({}, QUIET, 3.8, "More replicas wouldn't help"),
        (ADOPTED, QUEUEING, 0, "set the label funker.slots"),
        ({"scale": {"cpu": "70%"}}, QUEUEING, 0, "set `--slots`"),
    ],
)
def test_saturated_replicas_get_the_advice_that_fits(fields, status, cores, expected):
    assert expected in describe_saturation(deployed(APP, **fields), status, Load([cores], ""))


@pytest.mark.parametrize(
    ("fields", "status", "load"),
    [
        ({}, QUIET, Load([0.7], "")),
        ({}, QUIET, Load([2], "")),
        ({}, QUIET, Load([1], "a replica is starting")),
        ({"scale": {"cpu": "70%"}}, QUEUEING, Load([1], "")),
        ({"port": None}, QUEUEING, Load([1], "")),
        ({"slots": 50}, QUEUEING, Load([0], "")),
        ({}, FunctionStatus(inflight=90, arrivals=0.1, recent=RecentCalls(median_s=2)), Load()),
        ({}, FunctionStatus(inflight=50, arrivals=500, recent=RecentCalls(median_s=0.1)), Load()),
    ],
)
def test_replicas_that_suffice_or_are_being_scaled_are_not_saturated(fields, status, load):
    assert describe_saturation(deployed(APP, **fields), status, load) == ""


@pytest.mark.parametrize("scale", [None, {}, {"max": 1}, {"max": 1, "cpu": "70%"}])
@pytest.mark.parametrize("cores", [0, 1])
@pytest.mark.parametrize(
    "data",
    [
        {"mounts": ["source=db,target=/data"]},
        {"mounts": ["type=bind,source=/srv/db,target=/data"]},
        {"adopted": AdoptedService(settings=Adoption(has_local_data=True))},
    ],
)
def test_local_data_rules_out_advice_for_more_replicas(data, cores, scale):
    text = describe_saturation(deployed(APP, scale=scale, **data), QUEUEING, Load([cores], ""))
    assert text.partition(". ")[2].startswith("It has local data")


def at_the_maximum(**fields):
    stats = Stats(**{"wanted": 1, "ready": 1, "waiting": 2, "inflight": 1, "cores": 8, **fields})
    history = ScaleHistory(since=0)
    return [decide(stats, ScalePolicy(max=1), history, now) for now in range(8)][-1].saturated


@pytest.mark.parametrize("has_data", [False, True])
def test_queued_calls_lead_to_advice_for_more_replicas_only_without_local_data(has_data):
    assert ("raise the maximum" in at_the_maximum(has_local_data=has_data)) != has_data
    draining = at_the_maximum(has_local_data=has_data, awaits_replacement=True)
    assert ("more replicas" in draining) != has_data


def test_a_slow_start_is_not_blamed_on_the_maximum():
    assert at_the_maximum(adopted=True, inflight=0) == ""


@pytest.mark.parametrize(
    ("fields", "option"),
    [
        ({}, "deploy --slots 32"),
        ({"one_shot": True}, "deploy --isolation process --preload --slots 32"),
        ({"cpu_share": 0.9}, ""),
        ({"cpu_share": 0}, ""),
        ({"slots": 4}, ""),
        ({"arrivals": 10}, ""),
    ],
)
def test_many_replicas_whose_only_call_mostly_waits_are_advised_slots(fields, option):
    waiting = {"arrivals": 160, "service_s": 0.05, "cpu_share": 0.02, "one_shot": False}
    hint = slots_hint(Stats(wanted=9, ready=9, **waiting | fields))
    assert option in hint
    assert bool(hint) == bool(option)


@pytest.mark.parametrize(
    ("fields", "is_advised"),
    [
        ({}, True),
        ({"waiting_s": None, "arrivals": 4}, True),  # they take all the starts
        ({"waiting_s": None}, False),
        ({"service_s": 60}, False),
        ({"ready": 2}, False),  # they wait for other calls
        ({"one_shot": False}, False),
    ],
)
def test_calls_that_mainly_wait_for_containers_are_advised_a_process(fields, is_advised):
    waiting = {"ready": 0, "waiting_s": 5, "service_s": 0.05, "recycle_s": 8, "arrivals": 0.1}
    hint = churn_hint(Stats(wanted=2, cores=2, **waiting | fields))
    assert ("--isolation process" in hint) == is_advised


@pytest.mark.parametrize(
    ("preload", "start_s", "whole_s", "is_advised"),
    [(False, 1, 1.1, True), (False, 1, 5, False), (False, 0.01, 0.01, False), (True, 1, 1, False)],
)
def test_an_import_that_takes_most_of_a_call_is_advised_preload(
    preload, start_s, whole_s, is_advised
):
    status = FunctionStatus(process_start_s=start_s, uncontended_s=whole_s)
    spec = deployed(isolation="process", preload=preload).spec
    assert ("--preload" in preload_hint(spec, status)) == is_advised
