"""Lists the modules that contain the reference's texts. If one moves, only this file changes.

Modules are given by their import names.
"""

from __future__ import annotations

from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.cli import command_tree, exit_codes
from funker.cli.help import formatting
from funker.protocol import errors as call_errors
from funker.spec import labels
from funker.spec.adoption import labels as adoption_labels
from funker.spec.settings_table import SETTINGS

__all__ = ["adoption_labels", "call_errors", "command_tree", "exit_codes", "labels"]

#: By reader, the modules whose docstrings have variables as `NAME  meaning (default)`.
VARIABLES: dict[str, tuple[str, ...]] = {
    "Programs that call functions": ("funker.client.caller_settings",),
    "Replicas": ("funker_runtime.settings",),
    "Programs that are run for a call": ("funker_runtime.handlers.program_handler",),
    "Router": ("funker.router.settings",),
    "Gateway": (
        "funker.gateway.server",
        "funker.gateway.api.openfaas",
        "funker.gateway.api.metrics",
    ),
    "Jobs": ("funker.jobs.server", "funker.jobs.retention", "funker.jobs.files.quota"),
    "Reconciler": (
        "funker.reconciler.api.fleet_function",
        "funker.reconciler.router_link",
        "funker.reconciler.adopted.prometheus",
    ),
    "Local controller": ("funker.backends.local.paths",),
    "All processes of the controller": ("funker.util.process_log",),
}

#: Global options.
ANYWHERE = tuple(command_tree.GLOBAL_OPTIONS)
#: Option groups, in the order of `--help`.
GROUPS = formatting.GROUPS
#: Options of many commands.
COMMON = ("--output", "--json", "--router")
#: By command, other options that the local backend refuses or ignores; and such commands.
SWARM_OPTIONS = {
    "funker build": {"tag"},
    "funker deploy": {"subnet"},
    "funker up": {
        row.option
        for row in CONTROLLER_SETTINGS.values()
        if row.only == "swarm" and row.option not in SETTINGS and "Swarm only" not in row.help
    },
}
SWARM_COMMANDS = {"funker push"}

#: The public names of `funker.testing`.
TESTING = ("functions", "job")
#: Classes without public constructors, and public methods for internal use.
NO_CONSTRUCTOR = {"Request"}
INTERNAL = {"Function.request", "Function.upload", "Response.encoded", "Response.received"}
