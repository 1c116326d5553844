"""Every request that a typed client builds is valid for the built-in function that receives it."""

import inspect

import pytest

from funker.admin import dashboard_api, fleet_api, jobs_admin_api
from funker.client import jobs_api
from funker.jobs.api import jobs_function
from funker.jobs.dashboard import dashboard_function
from funker.jobs.dashboard.sign_in import SignIn
from funker.jobs.dashboard.signatures import ListSignatures
from funker.protocol.key_permissions import (
    DASHBOARD_FUNCTION,
    DEPLOY,
    FLEET,
    JOBS,
    SIGN_IN,
    SIGNATURES,
)
from funker.reconciler.api import fleet_function
from funker.service.builtin_request import read_request

SERVERS = {
    JOBS: jobs_function.REQUESTS,
    DASHBOARD_FUNCTION: dashboard_function.REQUESTS,
    SIGN_IN: {SignIn.do: SignIn},
    SIGNATURES: {ListSignatures.do: ListSignatures},
    FLEET: fleet_function.REQUESTS,
    **fleet_function.SCOPES,
}
CONFIG = {"name": "add", "image": "add:1"}
ENTRY = {"config": CONFIG, "built": {}, "settings": {}, "hidden": [], "options": {}}
#: Arguments by parameter name. Other parameters get a value of their type.
ARGUMENTS = {
    "after": "1d" * 16,
    "at": "2026-01-01T00:00:00Z",
    "begin": [{"name": "charge"}],
    "config": CONFIG,
    "credential": "1d" * 32,
    "ended": [{"name": "call pay", "kind": "step", "begun_after": 0, "sequence": 1}],
    "ended_after": (1.0, 0),
    "environment": "shop/preview/1",
    "events": [{"type": "orders.created"}],
    "failure": {"message": "boom"},
    "entries": [ENTRY],
    "id": "1d" * 16,
    "patches": {"fraud check": True},
    "requests": [{"function": "add"}],
    "scope": DEPLOY,
    "seen": [("charge", 1, False)],
    "state": "done",
}
BY_TYPE = {"bool": True, "bytes": b"{}", "float": 1.0, "int": 1, "str": "add"}
BUILDERS = [
    function
    for module in (jobs_api, jobs_admin_api, dashboard_api, fleet_api)
    for function in vars(module).values()
    if inspect.isfunction(function) and function.__module__ == module.__name__
]


def argument(parameter):
    if (parameter.name, parameter.annotation) == ("since", "str"):
        return ARGUMENTS["at"]
    by_type = BY_TYPE.get(parameter.annotation.split(" | ")[0], ["add"])
    return ARGUMENTS.get(parameter.name, by_type)


@pytest.mark.parametrize("with_options", [False, True], ids=["required", "all"])
@pytest.mark.parametrize("build", BUILDERS, ids=lambda f: f"{f.__module__}.{f.__name__}")
def test_the_server_accepts_the_request(build, with_options):
    arguments = {
        name: argument(parameter)
        for name, parameter in inspect.signature(build).parameters.items()
        if parameter.kind is not parameter.VAR_KEYWORD
        and (with_options or parameter.default is parameter.empty)
    }
    call = build(**arguments).call()

    kind, fields = read_request(call, SERVERS[call.function])

    assert kind(**fields).model_fields_set == fields.keys()
