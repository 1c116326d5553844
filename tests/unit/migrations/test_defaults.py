"""A new default changes no stored function. If a test here fails after one, add a migration."""

import json

import pytest

from funker.backends.swarm.images.image_renewal import set_image
from funker.backends.swarm.services.service_reader import spec_of
from funker.backends.swarm.services.service_settings import SwarmContext
from funker.backends.swarm.services.service_spec import service_spec
from funker.migrations import defaults
from funker.spec import FunctionSpec, canary
from funker.spec.labels import write_all_policies, write_policies
from funker.spec.versions import has_same_code

IMAGE = "registry.test/app@sha256:" + "a" * 64
#: All that the oldest stored specs have in common.
SPARSE = {"name": "app", "image": IMAGE, "image_name": "app:1", "scale": {"min": 0}}


def test_a_completed_spec_takes_no_value_from_a_default():
    completed = defaults.complete_spec(SPARSE)
    spec = FunctionSpec.from_stored(completed)
    for value in (spec, spec.scale, spec.calls, spec.triggers):
        assert value.model_fields_set == {*type(value).model_fields}
    assert spec.scale.min == 0


def test_what_is_stored_today_needs_no_completion():
    stored = FunctionSpec(**SPARSE).model_dump(mode="json")
    assert defaults.complete_spec(stored) == stored


def test_a_migrated_service_has_the_labels_and_the_settings_of_a_new_deploy():
    spec = FunctionSpec.from_stored(defaults.complete_spec(SPARSE))
    service = service_spec(spec, SwarmContext(networks={"funker": "n0"}))
    omitted = write_all_policies(spec).keys() - write_policies(spec).keys()
    old = {name: text for name, text in service["Labels"].items() if name not in omitted}

    assert omitted
    assert defaults.complete_labels(old, isolation="container") == service["Labels"]
    assert spec_of({"Spec": service}, {"n0": "funker"}) == spec


def test_a_service_has_no_variable_for_these_defaults_so_they_must_stay():
    """A migration can't add a variable without restarting the replicas."""
    old, new = FunctionSpec.from_stored(defaults.complete_spec(SPARSE)), FunctionSpec(**SPARSE)
    for field in ("isolation", "stop_timeout", "internet", "worker"):
        assert getattr(new, field) == getattr(old, field)


def test_a_function_with_a_process_for_each_call_goes_on_preloading_after_a_rebuild():
    spec = FunctionSpec.from_stored(
        defaults.complete_spec(SPARSE | {"isolation": "process", "slots": 4})
    )
    service = service_spec(spec, SwarmContext(networks={"funker": "n0"}))
    service["TaskTemplate"]["ContainerSpec"]["Env"].remove("FUNKER_PRELOAD=True")
    service["Labels"] = defaults.complete_labels(service["Labels"], isolation="process")
    assert spec_of({"Spec": service}, {"n0": "funker"}) == spec

    set_image(service, IMAGE, "app:1")
    assert "FUNKER_PRELOAD=True" in service["TaskTemplate"]["ContainerSpec"]["Env"]


def test_a_function_without_a_digest_of_its_source_has_the_same_code_after_each_new_runtime():
    spec = FunctionSpec(**SPARSE)
    service = service_spec(spec, SwarmContext(networks={"funker": "n0"}))
    for digit in "12":
        set_image(service, f"sha256:{digit * 64}", f"app:{digit}")
        assert has_same_code(spec_of({"Spec": service}, {"n0": "funker"}), spec)


def test_a_label_that_a_function_has_stays():
    labels = defaults.complete_labels({"funker.http.public": "true"}, isolation="none")
    assert (labels["funker.http.public"], labels["funker.isolation"]) == ("true", "none")


def test_the_spec_that_a_canary_would_promote_is_completed():
    label = json.dumps({"share": 0.1, "spec": SPARSE, "about": {}, "at": 1.0})
    completed = defaults.complete_spec(SPARSE | {"labels": {canary.LABEL: label}})
    stored = json.loads(completed["labels"][canary.LABEL])
    assert stored == json.loads(label) | {"spec": defaults.complete_spec(SPARSE)}
    assert defaults.complete_spec(completed) == completed


@pytest.mark.parametrize(("mode", "is_checked"), [("warn", True), ("error", True), ("off", False)])
def test_a_canary_s_replay_check_becomes_a_switch(mode, is_checked):
    label = json.dumps({"share": 0.1, "spec": SPARSE, "about": {}, "replay_check": mode})
    labels = defaults.complete_canary({canary.LABEL: label})
    assert canary.read_canary(labels).replay_check is is_checked
    assert defaults.complete_canary(labels) == labels


@pytest.mark.parametrize("holder", [None, [], {}, {"spec": None}, {"spec": {"calls": 7}}])
def test_what_no_release_can_read_stays_as_it_is(holder):
    assert defaults.complete_holder(holder) == holder
