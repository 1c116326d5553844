"""Hands adopted services back to the swarm and their proxies, for `funker down`.

The controller does this best, because it holds requests until a service is up, and can withdraw its
routes from Traefik. Whatever count it hasn't restored is written directly once it is gone, unless
the service could start without its data.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

from funker.adoption.dependencies import all_needs
from funker.adoption.settings import Adoption, read_adoptions
from funker.adoption.traefik.instances import is_traefik
from funker.backends.errors import BackendError
from funker.backends.proxy_setup import UPSTREAM
from funker.backends.swarm.adopted.leaving import HAND_BACK_LABEL, START_TIMEOUT_S, owner_s_count
from funker.backends.swarm.adopted.listing import list_swarm, list_tasks
from funker.backends.swarm.adopted.reader import describe
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, Task
from funker.backends.swarm.relay.process import open_controller
from funker.backends.swarm.services.adoption_records import load_ownerships
from funker.backends.swarm.services.components import component_of, is_adopted_service
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.service_reader import desired_replicas, is_update_paused
from funker.backends.swarm.services.tasks import TERMINAL_STATES, is_running, state_of
from funker.progress_log import report_progress, report_warning
from funker.protocol.errors import FunkerError
from funker.protocol.status import RouterStatus

#: Timeout for the controller to wake all services and withdraw their routes.
HAND_BACK_TIMEOUT_S = START_TIMEOUT_S + 30.0
#: Timeout for companions to start, or for old tasks to exit, before a service is woken regardless.
WAKE_TIMEOUT_S = 60.0
#: A reconciler or gateway that has been silent for this long is down. Both report every 5 s.
_MAX_SILENCE_S = 15.0
#: A new router has seen every Traefik after this long. Traefik polls every 5 s by default.
_PROVIDER_POLL_S = 10.0
_POLL_INTERVAL_S = 0.5
#: Stands for the settings of a service that no longer has its labels.
_JUST_REMOVED = Adoption(has_data=True, has_local_data=True)


@contextlib.contextmanager
def handed_back(
    engine: Engine, services: Iterable[Service], *, has_proxy_network: bool
) -> Iterator[list[str]]:
    """Hand back the adopted ones among `services`, around a block that removes the controller.

    Yields a list that has lines for the user after the block.
    """
    lines: list[str] = []
    # A proxy may still have the routes of a service whose labels were just removed.
    if not (has_proxy_network or any(map(is_adopted_service, services)) or load_ownerships(engine)):
        yield lines
        return
    hand_back = _HandBack(engine)
    hand_back.ask_reconciler()
    try:
        yield lines
    finally:
        # Not earlier, because the reconciler could put them to sleep again.
        hand_back.restore_remaining()
    lines += hand_back.summary()


def wake_order(adoptions: Mapping[str, Adoption], names: Collection[str]) -> Iterator[list[str]]:
    """Yield `names` in groups, so that each service comes after its companions."""
    pending = sorted(names)
    while pending:
        group = [name for name in pending if set(adoptions[name].companions).isdisjoint(pending)]
        group = group or pending  # they need each other
        yield group
        pending = [name for name in pending if name not in group]


class _HandBack:
    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._services = Services(engine)
        services, self._layout = list_swarm(engine)
        self._gateway = next((s for s in services.values() if component_of(s) == "gateway"), None)
        descriptions = [describe(service, self._layout) for service in services.values()]
        # After `docker stack rm funker`, it is unknown which networks the gateway was on.
        networks = self._layout.gateway_networks(services.values()) or {
            network for description in descriptions for network in description.networks
        }
        # Read only once, because no web service may sleep once the gateway is gone.
        adoptions = read_adoptions(descriptions, networks)
        recorded = (name for name in services if services[name]["ID"] in self._layout.ownerships)
        self._adoptions = dict.fromkeys(recorded, _JUST_REMOVED) | adoptions
        self._traefiks = [service.name for service in descriptions if is_traefik(service)]
        #: Why each service must stay asleep. Read only once: nodes rarely join during a command.
        self._blocked = dict(self._find_blocked(services))
        self._were_wakeable = [
            name
            for name, adoption in sorted(adoptions.items())
            if adoption.may_sleep and self._layout.ownership(services[name]).count == 0
        ]
        self._failures: dict[str, str] = {}
        #: The owners' counts of the services that have had another one, by name.
        self._restored: dict[str, int] = {}
        self._unrestored()
        self._has_routes = any(
            adoption.web and adoption.web.routes for adoption in self._adoptions.values()
        )
        self._are_routes_withdrawn = False

    def _find_blocked(self, services: Mapping[str, Service]) -> Iterator[tuple[str, str]]:
        stopped = {
            name: services[name]
            for name in self._adoptions
            if _has_no_replicas(services[name])
            and self._layout.ownership(services[name]).count != 0
        }
        obstacles = {
            name: self._layout.homes.for_adopted(service["Spec"]).obstacle
            for name, service in stopped.items()
            if self._adoptions[name].has_local_data
        }
        companions = {name: adoption.companions for name, adoption in self._adoptions.items()}
        for name in stopped:
            if obstacle := obstacles.get(name):
                yield name, str(obstacle)
            elif needed := next(filter(obstacles.get, sorted(all_needs(companions, name))), ""):
                yield name, f"it needs {needed}. Start that one first"

    def ask_reconciler(self) -> None:
        """Have the controller wake the services and withdraw their routes, as far as it can."""
        if self._gateway is None:
            return
        with self._engine.errors():
            self._services.set_label(self._gateway, HAND_BACK_LABEL, "true")
        try:
            self._wait_for_controller()
        except BaseException:
            # The controller stays up, so it must resume scaling.
            with contextlib.suppress(BackendError), self._engine.errors():
                self._services.set_label(self._gateway, HAND_BACK_LABEL, None)
            raise

    def _wait_for_controller(self) -> None:
        deadline = time.monotonic() + HAND_BACK_TIMEOUT_S
        last_message = ""
        try:
            with contextlib.closing(open_controller(self._engine)) as controller:
                while message := self._pending(RouterStatus.from_json(controller.query("status"))):
                    if time.monotonic() > deadline:
                        report_warning(f"gave up {message}")
                        return
                    if message != last_message:
                        report_progress(message)
                    last_message = message
                    time.sleep(_POLL_INTERVAL_S)
        except FunkerError as error:
            report_warning(f"the controller can't hand back the adopted services: {error.message}")

    def _pending(self, status: RouterStatus) -> str:
        """Describe what the controller has yet to do. Empty if it is done, or can do no more."""
        gateway_age_s = status.uptime_s if status.gateway_age_s is None else status.gateway_age_s
        has_gateway = gateway_age_s < _MAX_SILENCE_S
        has_seen_proxies = has_gateway and status.uptime_s > _PROVIDER_POLL_S
        self._are_routes_withdrawn = has_seen_proxies and not status.provided
        if status.report_age_s > _MAX_SILENCE_S:
            return ""
        if names := sorted(self._unrestored()):
            return f"waiting for the replica count of {', '.join(names)}"
        if has_gateway and status.provided:
            return f"waiting for Traefik to take over {', '.join(sorted(status.provided))}"
        if has_gateway and self._has_routes and not has_seen_proxies:
            return "waiting for Traefik"
        return ""

    def restore_remaining(self) -> None:
        """Give each service its owner's count, companions first."""
        services = self._unrestored()
        for group in wake_order(self._adoptions, services):
            companions = {name for each in group for name in self._adoptions[each].companions}
            asleep = (name for name in group if _has_no_replicas(services[name]))
            with_data = {name for name in asleep if self._adoptions[name].has_data}
            self._wait_until(_has_started, companions - {*group}, "to start")
            self._wait_until(_has_exited, with_data, "to stop")
            for name in group:
                count = self._restored[name]
                report_progress(f"scaling {name} to {count}")
                try:
                    with self._engine.errors():
                        self._services.set_replicas_if(services[name], count, lambda _: True)
                except BackendError as error:  # the others must still get theirs
                    self._failures[name] = error.message

    def _wait_until(
        self, is_done: Callable[[Service, Sequence[Task]], bool], names: Collection[str], goal: str
    ) -> None:
        deadline = time.monotonic() + WAKE_TIMEOUT_S
        last_names: Collection[str] = ()
        while names and time.monotonic() < deadline:
            listed = list_swarm(self._engine, self._layout).services
            services = [service for name, service in listed.items() if name in names]
            tasks = list_tasks(self._engine, services, self._layout)
            names = sorted(s["Spec"]["Name"] for s in services if not is_done(s, tasks[s["ID"]]))
            if names:
                if names != last_names:
                    report_progress(f"waiting for {', '.join(names)} {goal}")
                last_names = names
                time.sleep(_POLL_INTERVAL_S)

    def summary(self) -> Iterator[str]:
        if names := sorted(self._restored.keys() - self._failures.keys()):
            counts = ", ".join(f"{name}={self._restored[name]}" for name in names)
            yield f"restored the replica counts {counts}"
        for name in self._were_wakeable:
            yield f"nothing wakes {name} now, because you have given it 0 replicas. Scale it up"
        for name, reason in self._blocked.items():
            yield f"{name} is still asleep, because {reason}. Then scale it up"
        for name, reason in self._failures.items():
            command = f"docker service scale {name}={self._restored[name]}"
            yield f"{name} doesn't have its replica count ({reason}): run `{command}`"
        if self._gateway is None:
            return
        if self._has_routes and not self._are_routes_withdrawn:
            traefik = self._traefiks[0] if len(self._traefiks) == 1 else "NAME"
            yield (
                "Traefik may still have Funker's copies of routes, which would outrank later "
                f"label changes: restart it with `docker service update --force {traefik}`"
            )
        if names := sorted(
            name
            for name, adoption in self._adoptions.items()
            if adoption.web and adoption.web.is_routed_by_host
        ):
            yield (
                f"the proxy still sends requests for {', '.join(names)} to {UPSTREAM}: change its "
                "upstream, or they fail until `funker up`"
            )

    def _unrestored(self) -> dict[str, Service]:
        """Return the services that are to get their owner's count, and note that count."""
        services, layout = list_swarm(self._engine, self._layout)
        unrestored = {}
        for name in services.keys() & self._adoptions.keys() - self._blocked.keys():
            service = services[name]
            current = desired_replicas(service["Spec"]) or 0
            if (count := owner_s_count(layout.ownership(service).count, current)) != current:
                self._restored[name] = count
                if current and is_update_paused(service):
                    self._failures[name] = "a write would resume its paused update"
                else:
                    unrestored[name] = service
        return unrestored


def _has_no_replicas(service: Service) -> bool:
    return desired_replicas(service["Spec"]) == 0


def _has_started(service: Service, tasks: Sequence[Task]) -> bool:
    """Whether a task runs. Also true for a service that its user has stopped."""
    return any(map(is_running, tasks)) or _has_no_replicas(service)


def _has_exited(_service: Service, tasks: Sequence[Task]) -> bool:
    return all(state_of(task) in TERMINAL_STATES for task in tasks)
