"""The tests of a plan that run as temporary services, where the controller will run."""

from __future__ import annotations

from collections.abc import Sequence

from funker.backends.errors import ControllerFailed
from funker.backends.swarm import temporary_service
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import ServiceSpec, Task
from funker.backends.swarm.install import backup_service, secrets
from funker.backends.swarm.install.service_writer import check_port
from funker.backends.swarm.install.up.plan import Plan
from funker.backends.swarm.services import components, logs
from funker.backends.swarm.services.function_services import Services
from funker.backends.swarm.services.log_rotation import LOG_DRIVER
from funker.backends.swarm.services.network import NETWORK, find_network
from funker.backends.swarm.services.service_reader import desired_replicas, variables_of
from funker.backends.swarm.services.tasks import TERMINAL_STATES, error_of, state_of
from funker.notifications import swarm_name
from funker.progress_log import report_progress
from funker.protocol.pause import is_paused

_URL_TEST_SERVICE = "funker-notification-test"
#: Timeout for the test of the URLs, which may have to pull the controller's image first.
_URL_TEST_TIMEOUT_S = 600.0


def check_ports(engine: Engine, plan: Plan) -> dict[str, set[str]]:
    """Check the ports that Caddy or an already running component would newly publish.

    Returns the IDs of the nodes on which such a port is in use, by component. Raises
    `ControllerFailed` if too few nodes remain.
    """
    port_conflicts = {}
    for component, spec in plan.specs.items():
        ports = components.ports({"Spec": spec})
        service = plan.state.by_component.get(component)
        if not ports or (service is None and component != "caddy"):
            continue
        if service is None or ports != components.ports(service):
            port_conflicts[component] = check_port(engine, spec)
        elif (desired_replicas(spec) or 0) > (desired_replicas(service["Spec"]) or 0):
            tasks = Services(engine).tasks(service)
            current_nodes = {task["NodeID"] for task in tasks if state_of(task) == "running"}
            port_conflicts[component] = check_port(engine, spec, current_nodes)
    return port_conflicts


def test_backups(engine: Engine, plan: Plan) -> list[str]:
    """Test a given destination or a new login. Raises `BackupError`."""
    config = plan.options.config
    if not (config.backups and plan.options.tests_backups):
        return []
    destination = config.backups.destination
    report_progress(f"testing {destination}")
    backup_service.check_access(engine, plan.specs["reconciler"], secrets.all_ids(engine))
    placement = config.settings.get(backup_service.PLACEMENT)
    return [f"backups go to {destination}" + (f" on {placement}" if placement else "")]


def test_urls(engine: Engine, plan: Plan) -> list[str]:
    """Test the given notification URLs. Raises `DeliveryFailed` or `ControllerFailed`."""
    if not plan.options.config.notification_urls:
        return []
    from funker.notifications import check

    if is_paused(plan.options.config.settings):
        return [check.PAUSED_NOTE]

    def has_ended(tasks: Sequence[Task]) -> bool:
        return any(state_of(task) in TERMINAL_STATES for task in tasks)

    report_progress("testing the notification URLs")
    with temporary_service.running(engine, _url_test_spec(engine, plan)) as service:
        tasks = temporary_service.poll_tasks(engine, service, has_ended, _URL_TEST_TIMEOUT_S)
        lines = [*logs.read(engine, service, follow=False, tail=None, since=None)]
    if not lines:
        reason = next(filter(None, map(error_of, tasks)), "the test has no result")
        raise ControllerFailed(
            f"the notification URLs can't be tested: {reason}",
            hint="Check that a manager can run the controller's image, and try again.",
        )
    return check.parse_output(lines[-1].text)


def _url_test_spec(engine: Engine, plan: Plan) -> ServiceSpec:
    """Return a spec like the reconciler's, whose only secrets are the given URLs."""
    reconciler = plan.specs["reconciler"]
    template = reconciler["TaskTemplate"]
    given = [
        plan.options.secrets[option.variable] for option in plan.options.config.notification_urls
    ]
    names = {secret.after.name for secret in given if secret.after}
    variables = {*swarm_name.VARIABLES, *(secret.file.variable for secret in given)}
    ids = secrets.all_ids(engine)
    network = find_network(engine.api.networks(), NETWORK)  # missing before the first `up`
    return temporary_service.single_task_spec(
        _URL_TEST_SERVICE,
        ContainerSpec={
            "Image": template["ContainerSpec"]["Image"],
            "Command": ["python3", "-m", "funker.notifications.check"],
            "Env": [
                f"{name}={value}"
                for name, value in variables_of(reconciler).items()
                if name in variables
            ],
            "Secrets": [
                {**reference, "SecretID": ids[reference["SecretName"]]}
                for reference in template["ContainerSpec"]["Secrets"]
                if reference["SecretName"] in names
            ],
        },
        Placement=template["Placement"],
        Networks=[{"Target": network["Id"]}] if network else [],
        Resources=temporary_service.ONE_OFF_RESOURCES,
        LogDriver=LOG_DRIVER,  # the output must be readable
    )
