"""The check of functions' runtimes before `funker up`."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.errors import BackendError, ImageMissing, RuntimeTooOld
from funker.backends.release_check import release_numbers
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service
from funker.backends.swarm.images.function_images import is_too_old
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import container_of, stack_of

#: The first release whose controller runs the workflows of the current runtime.
_OLDEST_SUPPORTED_RELEASE = "0.3.0"
#: Works in the controller's image of any release.
_PRINT_RELEASE = "import funker; print(funker.__version__)"


def check_functions(engine: Engine, *, pull: bool) -> dict[str, str]:
    """See `ControllerManager.check_runtimes`."""
    too_old = []
    unknown = {}
    for service in Services(engine).functions():
        try:
            if is_too_old(engine, container_of(service)["Image"], pull=pull):
                too_old.append(service)
        except ImageMissing as error:
            unknown[service["Spec"]["Name"]] = error.message
    if too_old:
        raise _refusal(too_old, needs_down=not _may_rebuild_now(engine))
    return unknown


def _may_rebuild_now(engine: Engine) -> bool:
    """Whether there is no controller, or one that is known to work with the current runtime."""
    if components.release(engine) != "":
        return True
    try:
        release = components.run_in_anchor(engine, "python3", "-c", _PRINT_RELEASE).decode()
    except BackendError:
        return False
    return release_numbers(release) >= release_numbers(_OLDEST_SUPPORTED_RELEASE)


def _refusal(services: Sequence[Service], *, needs_down: bool) -> RuntimeTooOld:
    names = sorted(service["Spec"]["Name"] for service in services)
    rebuild = f"`funker rebuild {' '.join(names)}`"
    hint = f"Run {rebuild}, and repeat this command."
    if needs_down:
        hint = (
            f"Run `funker down`, then {rebuild}, and repeat this command. The running controller "
            "has to stop first, because it may not work with the new runtime."
        )
    if any(map(stack_of, services)):
        hint += " For a stack's function, the rebuild prints the image to deploy with the stack."
    return RuntimeTooOld(
        f"nothing was changed, because the runtime of these functions is too old: "
        f"{', '.join(names)}",
        hint=hint,
    )
