"""Lists the modules that contain the reference's texts. If one moves, only this file changes.

Modules are given by their import names.
"""

from __future__ import annotations

from funker.adoption import labels as adoption_labels
from funker.backends.controller_settings import CONTROLLER_SETTINGS
from funker.cli import command_tree, exit_codes
from funker.cli.help import formatting
from funker.protocol import errors as call_errors
from funker.spec import labels
from funker.spec.settings_table import SETTINGS

__all__ = ["adoption_labels", "call_errors", "command_tree", "exit_codes", "labels"]

#: By reader, the modules whose docstrings have variables as `NAME  meaning (default)`.
VARIABLES: dict[str, tuple[str, ...]] = {
    "Command line": ("funker.backends.local.paths",),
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
    "All processes of the controller": ("funker.util.process_log",),
}

#: The variables of replicas that only Funker sets. Their module describes them.
SET_BY_FUNKER = {
    *("FUNKER_SECRET_FILES", "FUNKER_EXEC", "FUNKER_MASK_OUTPUT", "FUNKER_LOOPBACK_ONLY"),
    *("FUNKER_RUN_ONCE", "FUNKER_URL_CHECK", "FUNKER_JAVASCRIPT", "FUNKER_FUNCTION_IMAGE"),
    *("FUNKER_HASH_SEED", "FUNKER_REPLICA", "FUNKER_OWN_NAMES"),
}
#: The labels that users set on a function, beside those of its settings.
USER_LABELS = (labels.FUNCTION_LABEL, labels.PORT_LABEL, labels.PINNED_LABEL)

#: Global options.
ANYWHERE = tuple(command_tree.GLOBAL_OPTIONS)
#: Option groups, in the order of `--help`.
GROUPS = formatting.GROUPS
#: Options of many commands.
COMMON = (
    *("--output", "--json", "--router", "--file", "--environment", "--yes", "--data"),
    *("--content-type", "--update", "--message", "--show-secrets"),
)
#: The commands that take the options for functions.
SETTING_COMMANDS = {"funker dev", "funker deploy", "funker run", "funker build", "funker update"}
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
NO_CONSTRUCTOR = {"ChildJob", "Request"}
INTERNAL = {
    *("File.reference", "Function.request", "Function.upload", "Response.encoded"),
    "Response.received",
}
#: Parameters for internal use.
INTERNAL_PARAMETERS = {"ask"}
