"""`funker replay`: runs a job's call again on this machine, in the job's image."""

from __future__ import annotations

import secrets
from base64 import b64decode
from typing import TYPE_CHECKING, Annotated, Any

import typer

from funker.admin import jobs_admin_api
from funker.cli import options, output
from funker.cli.commands.jobs.group import send_request
from funker.cli.foreground import group
from funker.cli.foreground.function import Foreground
from funker.cli.output import Format
from funker.cli.views.results import check_status, print_result
from funker.names.canaries import function_of_canary
from funker.protocol.errors import FunctionNotFound

if TYPE_CHECKING:
    from funker.backends.interfaces.function_reader import FunctionReader
    from funker.backends.models import DeployedFunction
    from funker.spec import FunctionConfig

#: Default timeout of a replay. It is long because the user is watching and can press Ctrl-C.
_DEFAULT_TIMEOUT = "1h"
#: The function's settings that also apply to a replay: how its code starts, and what restricts it.
_KEPT_FIELDS = (
    *("handler", "secrets", "port", "user", "cap_add", "isolation", "read_only", "writable"),
    *("internet", "may_call", "constraints", "limit_cpu", "limit_memory", "limit_pids", "ulimits"),
)
#: What the function's code may need, but a replay doesn't get.
_OMITTED_FIELDS = ("mounts", "networks", "configs")


def replay(
    ctx: typer.Context,
    id: Annotated[
        str,
        typer.Argument(
            metavar="ID", help="The id of the job or of its call, as in `funker calls`."
        ),
    ],
    env: options.Environment = None,
    timeout: options.Timeout = _DEFAULT_TIMEOUT,
    format: options.BareOutput = None,
    json: options.Json = False,
) -> None:
    """Replay a job's call in the foreground, for debugging.

    The call runs in the image that the job used, with the function's current environment variables,
    limits, permissions and secrets, but without its mounts, networks and configs. Logs go to stderr
    and the result to stdout. The job itself doesn't change.
    """
    from funker.client.call_encoding import request, result_of

    output_format = options.resolve_format(format, json, default=Format.TABLE)
    job = send_request(ctx, None, jobs_admin_api.replay(id))
    backend = ctx.obj.backend()
    config = config_of(backend, job, env or [], timeout or _DEFAULT_TIMEOUT)
    with group.temporary_functions(ctx.obj, join=True) as functions:
        function = functions.add(config.name)
        _deploy(function, config, job)
        call = request(
            function.name,
            b64decode(job["body"]),
            job["content_type"],
            timeout=config.timeout,
        )
        with function.backend.transport(function.name) as transport:
            result = result_of(transport.run(call.replace(http=job["http"])))
    print_result(result.body or b"", result.content_type, output_format)
    check_status(result, job["function"])


def config_of(
    backend: FunctionReader, job: jobs_admin_api.ReplayInput, env: list[str], timeout: str
) -> FunctionConfig:
    """Return the job's function config under a new name. Raises `SpecError` or `ImageMissing`."""
    from funker.backends.errors import ImageMissing
    from funker.spec import FunctionConfig, environments, parse_env

    name = job["function"]
    image = job["image"]
    settings: dict[str, Any] = {"timeout": timeout}
    try:
        deployed = _deployed(backend, name)
    except FunctionNotFound:
        output.warn(
            f"{name} was removed: the call runs without its variables, secrets and restrictions "
            "(set variables with -e)"
        )
        variables = parse_env(env)
    else:
        variables = {**deployed.spec.env, **parse_env(env)}
        variables.pop("FUNKER_KEY_FILE", None)  # a deploy gives the function a key of its own
        settings |= {field: getattr(deployed.spec, field) for field in _KEPT_FIELDS}
        if environment := environments.read(deployed.labels):  # or its calls would reach production
            settings["labels"] = environment.label()
        if omitted := [field for field in _OMITTED_FIELDS if getattr(deployed.spec, field)]:
            output.note(f"The call runs without the {' and '.join(omitted)} of {name}.")
    if not image:
        raise ImageMissing(
            f"the image of the job {job['id']} isn't on record",
            hint=f"`funker jobs retry {job['id']}` runs the job in the current version.",
        )
    return FunctionConfig(
        name=f"{name[:40]}-replay-{secrets.token_hex(3)}",
        image=image,
        env=variables,
        **settings,
    )


def _deployed(backend: FunctionReader, name: str) -> DeployedFunction:
    """Return the function, or the one whose canary it was. Raises `FunctionNotFound`."""
    try:
        return backend.find(name)
    except FunctionNotFound:
        if not (function := function_of_canary(name)):
            raise
        return backend.find(function)


def _deploy(function: Foreground, config: FunctionConfig, job: jobs_admin_api.ReplayInput) -> None:
    """Deploy the job's image. Raises `ImageMissing` if it no longer exists."""
    from funker.backends.errors import ImageMissing, Unsupported
    from funker.project.reader import DesiredFunction

    desired = DesiredFunction(config.name, config, {})
    try:
        with output.progress():
            # Logs go to stderr, because stdout is reserved for the result.
            function.deploy(desired, None, show=lambda line: output.note(line.text))
    except (ImageMissing, Unsupported) as error:
        raise ImageMissing(
            f"the image of the job {job['id']} is gone: {job['image']}",
            hint=f"`funker jobs retry {job['id']}` runs the job in the current version.",
        ) from error
