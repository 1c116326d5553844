"""The checks that keep a preview's function and a key from getting the same name."""

from __future__ import annotations

import os
import signal
from contextlib import contextmanager

import pytest

from funker.backends.errors import ControllerFailed, NameTaken
from funker.deploy import deployed_environment
from funker.deploy.keys import create_key
from funker.names.canaries import canary_of
from funker.spec.environments import EnvironmentLabel
from tests.waiting import until


@contextmanager
def stopped_job_service(machine):
    jobs = machine.controller()["jobs"]
    os.kill(jobs, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(jobs, signal.SIGCONT)


def test_a_name_is_refused_while_the_job_service_does_not_respond(running_machine, monkeypatch):
    backend = running_machine.backend
    with stopped_job_service(running_machine), monkeypatch.context() as patch:
        patch.setattr(deployed_environment, "_JOBS_TIMEOUT_S", 0.5)
        with pytest.raises(ControllerFailed, match="can't check whether jobs remain"):
            deployed_environment.claim_preview_name(backend, "pay-6", "shop")
    deployed_environment.claim_preview_name(backend, "pay-6", "shop")


def test_a_name_is_refused_while_a_removed_function_serves_its_first_call(running_machine):
    machine = running_machine
    started, released = machine.sources / "started", machine.sources / "released"
    handler = f"""
        import os, time
        def handle():
            open("{started}", "w").close()
            while not os.path.exists("{released}"):
                time.sleep(0.01)
    """
    machine.deploy(handler, "pay-7")
    result = machine.call_in_background("pay-7")
    until(started.exists, "the call")
    machine.backend.remove("pay-7", wait=False)
    try:
        with pytest.raises(NameTaken, match="jobs or calls"):
            deployed_environment.claim_preview_name(machine.backend, "pay-7", "shop")
    finally:
        released.touch()
    assert result() is None


def test_a_key_cannot_take_the_name_of_a_preview_that_has_only_a_canary(running_machine):
    preview = EnvironmentLabel("shop", "preview/6", "-6", ("pay",), branch="6")
    source = running_machine.write("def handle(): pass", "pay")
    running_machine.deploy_source(source, canary_of("pay-6"), labels=preview.label())
    with pytest.raises(NameTaken, match="pay-6 is the function of a preview"):
        create_key(running_machine.backend, "pay-6", call=["mail"], serve=[])
