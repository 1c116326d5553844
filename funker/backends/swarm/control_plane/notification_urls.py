"""The URLs of `funker up --notify` and `--heartbeat`, as secrets of the reconciler's service."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

from funker.backends.errors import ControllerFailed
from funker.backends.swarm.control_plane import optional_secret
from funker.backends.swarm.control_plane.optional_secret import OptionalSecret
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ContainerSpec, ServiceSpec, Task
from funker.backends.swarm.services import logs, temporary_service
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.network import NETWORK, STACK, STACK_LABEL, find_network
from funker.backends.swarm.services.tasks import TERMINAL_STATES, error_of, state_of
from funker.notifications import urls
from funker.notifications.urls import UrlOption
from funker.progress_log import report_progress
from funker.protocol.pause import is_paused

_TEST_SERVICE = "funker-notification-test"
#: Timeout for the test, which may have to pull the controller's image first.
_TEST_TIMEOUT_S = 600.0


def take_new_urls(settings: dict[str, str]) -> dict[UrlOption, list[str]]:
    """Remove the URLs from the settings, and return them by option. Raises `InvalidUrl`."""
    values = {option: settings.pop(option.variable, "") for option in urls.OPTIONS}
    return {option: urls.parse(option, value) for option, value in values.items() if value}


class UrlSecrets:
    """The secrets that the reconciler has after this `funker up`."""

    def __init__(
        self, secrets: Mapping[UrlOption, OptionalSecret], new: Sequence[UrlOption]
    ) -> None:
        self._secrets = secrets
        self._new = new
        #: Maps the secrets' names to their IDs.
        self.ids = {name: id for secret in secrets.values() for name, id in secret.ids.items()}

    @property
    def changes(self) -> list[str]:
        return [line for secret in self._secrets.values() for line in secret.changes]

    def added_to(self, stack: Mapping[str, Any]) -> dict[str, Any]:
        """Return the stack with the secrets mounted in the reconciler."""
        for option, secret in self._secrets.items():
            variables = {option.file_variable: f"/run/secrets/{_target(option)}"}
            stack = secret.added_to(stack, "reconciler", _target(option), variables)
        return dict(stack)

    def test(
        self, engine: Engine, reconciler: ServiceSpec, settings: Mapping[str, str]
    ) -> list[str]:
        """Test the new URLs with the image, placement and network of the reconciler's spec.

        Returns a line for each URL. Raises `DeliveryFailed` or `ControllerFailed`.
        """
        if not self._new:
            return []
        from funker.notifications import check

        if is_paused(settings):
            return [check.PAUSED_NOTE]

        def has_ended(tasks: Sequence[Task]) -> bool:
            return any(state_of(task) in TERMINAL_STATES for task in tasks)

        report_progress("testing the notification URLs")
        with temporary_service.running(engine, self._test_spec(engine, reconciler)) as service:
            tasks = temporary_service.poll_tasks(engine, service, has_ended, _TEST_TIMEOUT_S)
            lines = [*logs.read(engine, service, follow=False, tail=None, since=None)]
        if not lines:
            reason = next(filter(None, map(error_of, tasks)), "the test has no result")
            raise ControllerFailed(
                f"the notification URLs can't be tested: {reason}",
                hint="Check that a manager can run the controller's image, and try again.",
            )
        return check.parse_output(lines[-1].text)

    def _test_spec(self, engine: Engine, reconciler: ServiceSpec) -> ServiceSpec:
        template = reconciler["TaskTemplate"]
        network = find_network(engine.api.networks(), NETWORK)  # missing before the first `up`
        container: ContainerSpec = {
            "Image": template["ContainerSpec"]["Image"],
            "Command": ["python3", "-m", "funker.notifications.check"],
            "Env": [
                f"{option.file_variable}=/run/secrets/{_target(option)}" for option in self._new
            ],
            "Secrets": [
                {
                    "SecretID": id,
                    "SecretName": name,
                    "File": {"Name": _target(option), "UID": "0", "GID": "0", "Mode": 0o444},
                }
                for option in self._new
                for name, id in self._secrets[option].ids.items()
            ],
        }
        return {
            "Name": _TEST_SERVICE,
            "Labels": {STACK_LABEL: STACK},
            "TaskTemplate": {
                "ContainerSpec": container,
                "Placement": template["Placement"],
                "Networks": [{"Target": network["Id"]}] if network else [],
                "Resources": temporary_service.ONE_OFF_RESOURCES,
                "RestartPolicy": {"Condition": "none"},
                # The output must be readable, whatever the engine's default log driver is.
                "LogDriver": LOG_DRIVER,
            },
            "Mode": {"Replicated": {"Replicas": 1}},
            "EndpointSpec": {"Mode": "dnsrr"},
        }


@contextlib.contextmanager
def updated(
    engine: Engine, new_urls: Mapping[UrlOption, Sequence[str]], *, reset: bool
) -> Iterator[UrlSecrets]:
    """Yield the secrets to use in a block that updates the reconciler.

    An option without URLs is turned off. One that isn't in `new_urls` keeps its secret, unless
    `reset` is set.
    """
    with contextlib.ExitStack() as contexts:
        secrets = {}
        for option in urls.OPTIONS:
            label = f"funker.{option.name}"
            content = urls.encode(new_urls.get(option, ()))
            create = partial(optional_secret.store, engine, label, content, "true")
            secrets[option] = contexts.enter_context(
                optional_secret.updated(
                    engine,
                    label,
                    create if new_urls.get(option) else None,
                    keep=not (option in new_urls or reset),
                    description=option.description,
                )
            )
        yield UrlSecrets(secrets, [option for option, values in new_urls.items() if values])


def _target(option: UrlOption) -> str:
    return f"funker-{option.name}"
