"""The checks that keep a preview's function and a key from getting the same name."""

from __future__ import annotations

import os
import signal

import pytest

from funker.backends.errors import ControllerFailed, NameTaken
from funker.deploy import deployed_environment
from funker.deploy.keys import create_key
from funker.names.canaries import canary_of
from funker.spec.environments import EnvironmentLabel


def test_a_name_is_refused_while_the_job_service_does_not_respond(running_machine, monkeypatch):
    backend, jobs = running_machine.backend, running_machine.controller()["jobs"]
    os.kill(jobs, signal.SIGSTOP)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(deployed_environment, "_JOBS_TIMEOUT_S", 0.5)
            with pytest.raises(ControllerFailed, match="can't check whether jobs remain"):
                deployed_environment.claim_preview_name(backend, "pay-6", "shop")
    finally:
        os.kill(jobs, signal.SIGCONT)
    deployed_environment.claim_preview_name(backend, "pay-6", "shop")


def test_a_key_cannot_take_the_name_of_a_preview_that_has_only_a_canary(running_machine):
    preview = EnvironmentLabel("shop", "preview/6", "-6", ("pay",), branch="6")
    source = running_machine.write("def handle(): pass", "pay")
    running_machine.deploy_source(source, canary_of("pay-6"), labels=preview.label())
    with pytest.raises(NameTaken, match="pay-6 is the function of a preview"):
        create_key(running_machine.backend, "pay-6", call=["mail"], serve=[])
