"""The job store's part of a `funker up`: refuses to leave jobs behind, or moves them.

A store is identified by the secret with its URL (see `url_secrets`), or is the volume.
"""

from __future__ import annotations

import contextlib
import copy
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from funker.backends import job_stores
from funker.backends.errors import BackendError, ControllerFailed
from funker.backends.job_stores import DEFAULT, Action, StoreHistory, StoreReport
from funker.backends.labelled_store import Item
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Service, ServiceSpec
from funker.backends.swarm.install import component_homes, compose, saved_settings, secrets
from funker.backends.swarm.install.job_store import creation, helper, url_secrets
from funker.backends.swarm.services import components
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.network import NETWORK, STACK, funker_network_id
from funker.backends.swarm.services.placement import eligible_nodes, hostname, node_state
from funker.backends.swarm.services.service_reader import container_of
from funker.backends.swarm.services.store import SwarmStore
from funker.backends.swarm.volumes import store as volume_store
from funker.progress_log import report_progress, report_warning
from funker.spec import SpecError

#: The saved setting with the `StoreHistory`.
_SETTING = "job_stores"
#: The store's path in a container with the volume. See `funker.jobs.volume`.
_VOLUME_FILE = "/var/lib/funker/jobs.db"


class SwarmJobStores:
    """The change to the desired `stack` from the controller's services `before`.

    `url` is FUNKER_STORE, or None if that is unset.
    """

    def __init__(
        self, engine: Engine, stack: Mapping[str, Any], before: Sequence[Service], url: str | None
    ) -> None:
        self._engine = engine
        self._stack = stack
        self._specs = compose.specs_by_component(stack, STACK)
        self._url = url
        self._service = next(
            (each for each in before if components.component_of(each) == "jobs"), None
        )
        saved = saved_settings.load(engine)
        self._stored = StoreHistory.from_json(saved[_SETTING]) if _SETTING in saved else None
        self._is_first_up = not (
            self._service or self._stored or volume_store.load(engine).of_component("jobs")
        )
        self._has_switched = False

    @property
    def may_change(self) -> bool:
        """Whether the job service may get another store. Its secret can't change while it runs."""
        if self._service is None:
            return not self._is_first_up
        was_in_database = components.keeps_jobs_in_database(self._service["Spec"])
        return was_in_database != components.keeps_jobs_in_database(self._specs["jobs"])

    def give_home(self, *, new_jobs: bool) -> list[str]:
        """Give a store in the volume its home. Return a line if that is new and worth telling."""
        engine = self._engine
        if not component_homes.runs_at_home(self._specs["jobs"]):
            return []
        before = volume_store.load(engine)
        if new_jobs:
            leaves_database = self._stored is not None and self._stored.in_use != DEFAULT
            node = creation.replace_lost(engine, self._specs, keeps_jobs=leaves_database)
        else:
            node = creation.ensure(engine, self._specs)
        is_news = new_jobs or (len(before.nodes) > 1 and not before.of_component("jobs"))
        return [f"jobs are kept on {hostname(node)}"] if is_news else []

    def require_no_jobs_left(self) -> None:
        """Raises `ControllerFailed`. The network must exist."""
        history = self._stored or StoreHistory(in_use=DEFAULT)
        try:
            job_stores.require_no_jobs_left(self, history, self._store_of_secret())
        except BackendError:
            self._remove_unused_secrets()
            raise

    def warn_of_jobs_left(self) -> None:
        """Call this after the controller was updated, so that the old store no longer changes."""
        try:
            store = self._store_of_secret()
        except (BackendError, SpecError) as error:
            report_warning(f"can't tell whether the job store has changed: {error.message}")
            return
        # Without a history, jobs may remain in the volume.
        history = self._stored or StoreHistory(in_use=store if self._is_first_up else DEFAULT)
        job_stores.warn_of_jobs_left(self, history, store)

    def move_jobs(self) -> list[str]:
        """Move the jobs, and replace the secret and the job service. The network must exist."""
        try:
            of_secret = self._store_of_secret()
            history = self._stored or StoreHistory(in_use=DEFAULT)
            is_in_volume = self._service and not components.keeps_jobs_in_database(
                self._service["Spec"]
            )
            in_use = DEFAULT if is_in_volume else of_secret
            if self._service is None and self._stored:
                in_use = self._stored.in_use
            history = history.switched_to(of_secret).switched_to(in_use)
            store = of_secret
            if self._url is not None:
                store = url_secrets.add(self._engine, self._url) if self._url else DEFAULT
            if store == DEFAULT and history.switched_to(store).earlier:
                creation.ensure(self._engine, self._specs)
            lines = job_stores.move_jobs(self, history, store)
            if store != of_secret and not self._has_switched:
                self.switch(store)  # the controller is down, and its last store is the new one
            return lines
        finally:
            self._remove_unused_secrets()

    def run(self, action: Action, old: str, new: str) -> StoreReport:
        copies = url_secrets.by_name(self._engine)
        variables = [
            f"{which}_STORE_FILE={helper.SECRETS}/{store}"
            if store
            else f"{which}_STORE={_VOLUME_FILE}"
            for which, store in (("OLD", old), ("NEW", new))
        ]
        try:
            if old and old not in copies:
                raise ControllerFailed(f"the secret {old} with its URL was removed")
            output = helper.run(
                self._engine,
                self._specs["jobs"],
                ["env", *variables, "python3", "-m", job_stores.PROGRAM, action],
                node_id=self._node_id(needs_volume=DEFAULT in (old, new)),
                network_id=funker_network_id(self._engine.api.networks()),
                secrets=[copies[store] for store in (old, new) if store],
                on_line=job_stores.show_progress,
            )
        except ControllerFailed as error:
            return StoreReport(error=error.message)
        return StoreReport.parse(output)

    def save(self, history: StoreHistory) -> None:
        if history != (self._stored or StoreHistory(in_use=DEFAULT)):
            saved_settings.save(self._engine, {_SETTING: history.to_json()})
            self._stored = history
            self._remove_unused_secrets()

    @contextlib.contextmanager
    def job_service_stopped(self) -> Iterator[None]:
        """Remove the service, because the secret can't be replaced while a service has it."""
        if self._service is None:
            yield
            return
        services = Services(self._engine)
        report_progress("stopping the job service")
        try:
            services.remove(self._service, quietly=True)
            yield
        finally:
            # If the rest of `up` fails, its rollback returns to the service that is created here.
            services.create(self._new_spec() if self._has_switched else self._old_spec())

    def switch(self, store: str) -> None:
        secret = url_secrets.in_use(self._engine)
        if secret and self._store_of_secret() != store:
            SwarmStore(self._engine).remove(secret)
        self._has_switched = True
        if store != DEFAULT and self._url:
            secrets.ensure_store_secret(self._engine, self._url)

    def _old_spec(self) -> ServiceSpec:
        """Return the previous spec with the new image, because the store may have been migrated."""
        assert self._service is not None
        spec: ServiceSpec = copy.deepcopy(self._service["Spec"])
        container_of({"Spec": spec})["Image"] = container_of({"Spec": self._specs["jobs"]})["Image"]
        return spec

    def _new_spec(self) -> ServiceSpec:
        secret_ids = secrets.all_ids(self._engine)
        # The networks and secrets of other services may not exist yet.
        ids = compose.ResourceIds(
            networks=defaultdict(str, {NETWORK: funker_network_id(self._engine.api.networks())}),
            secrets=defaultdict(str, secret_ids),
        )
        specs = compose.service_specs(self._stack, STACK, ids)
        return next(spec for spec in specs if spec["Name"] == self._specs["jobs"]["Name"])

    def _store_of_secret(self) -> str:
        secret = url_secrets.in_use(self._engine)
        return DEFAULT if secret is None else url_secrets.copy_of(self._engine, secret, self._read)

    def _read(self, secret: Item) -> str:
        if self._url and secret.labels.get(secrets.STORE_LABEL) == secrets.store_digest(self._url):
            return self._url
        return helper.read_secret(self._engine, self._specs["jobs"], secret, self._local_node_id())

    def _node_id(self, *, needs_volume: bool) -> str:
        """Return the node for the helper: the volume's home, if a store is in that."""
        homes = volume_store.load(self._engine)
        if not (needs_volume and (record := homes.of_component("jobs"))):
            return self._local_node_id()
        (home,) = record.homes
        if (node := homes.node(home)) is None:
            raise ControllerFailed(f"the volume's node {home.hostname} has left the swarm")
        if not eligible_nodes({}, [node]):
            raise ControllerFailed(f"the volume's node {hostname(node)} is {node_state(node)}")
        return str(node["ID"])

    def _local_node_id(self) -> str:
        return str(self._engine.api.info()["Swarm"]["NodeID"])

    def _remove_unused_secrets(self) -> None:
        kept = [self._stored.in_use, *self._stored.earlier] if self._stored else []
        url_secrets.remove_others(self._engine, kept)
