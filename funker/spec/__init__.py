"""Parses and validates function settings, independently of any backend.

function            `FunctionConfig` and `FunctionSpec`: all settings of a function
settings_table      one row per setting: flag, help text, field, variable and label
policies            autoscaling, when to sleep and wake, retries, schedules and event subscriptions
attachments         secrets, configs, mounts and networks
disposable          the label that names the data which replicas may lose
derived_labels      the internal labels that a deploy with a key sends
backup_label        the label that says which mounts belong to a backup
unsaved_databases   the databases that would be deleted with a function's replicas
resource_limits     ulimits and generic resources
web_defaults        the defaults that `--port` implies
route               custom domains, path prefixes, public paths and CORS origins
access              who may reach a function over HTTP, also while versions overlap
release_command     the syntax of release commands
function_url        the URLs of a function
parse               parsers for durations, sizes, `.env` files and other text
labels              stores settings as service labels
replica_env         passes settings to replicas as environment variables
export              formats settings for files and diffs
openfaas            translates OpenFaaS functions and stack files
reserved_names      function names, secret names and labels that users can't use
reserved_variables  environment variables that users can't set
versions            version history and rollback targets
canary              the spec and label of a canary
rollout             the stored record of a rollout, and its phases
environments        the label that assigns a function to an environment
previews            names, hosts and expiry of preview environments
content             names and digests of a project's secrets and configs
signature           a handler's parameters, for forms and MCP tools
signature_schema    converts type annotations to JSON Schema
startup_hints       options to suggest when replicas fail to start
build_variables     the variables that a build puts into an image
"""

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from funker.spec.attachments import Config, Mount, Network, Secret
    from funker.spec.function import FunctionConfig, FunctionSpec
    from funker.spec.parse.values import (
        SpecError,
        check_name,
        parse_duration,
        parse_pair,
        parse_size,
    )
    from funker.spec.policies.call_policy import CallPolicy
    from funker.spec.policies.scale_policy import ScalePolicy
    from funker.spec.policies.triggers import Triggers
    from funker.spec.replica_env import parse_env, parse_env_file
    from funker.spec.resource_limits import parse_ulimits

__all__ = [
    "CallPolicy",
    "Config",
    "FunctionConfig",
    "FunctionSpec",
    "Mount",
    "Network",
    "ScalePolicy",
    "Secret",
    "SpecError",
    "Triggers",
    "check_name",
    "parse_duration",
    "parse_env",
    "parse_env_file",
    "parse_pair",
    "parse_size",
    "parse_ulimits",
]

#: The module of each name. They are imported on first use, because every command reads
#: `settings_table`, and few need the models.
_MODULES = {
    "CallPolicy": "policies.call_policy",
    "Config": "attachments",
    "FunctionConfig": "function",
    "FunctionSpec": "function",
    "Mount": "attachments",
    "Network": "attachments",
    "ScalePolicy": "policies.scale_policy",
    "Secret": "attachments",
    "SpecError": "parse.values",
    "Triggers": "policies.triggers",
    "check_name": "parse.values",
    "parse_duration": "parse.values",
    "parse_env": "replica_env",
    "parse_env_file": "replica_env",
    "parse_pair": "parse.values",
    "parse_size": "parse.values",
    "parse_ulimits": "resource_limits",
}

if not TYPE_CHECKING:  # a type checker would accept any name

    def __getattr__(name: str) -> object:
        if name not in _MODULES:
            raise AttributeError(f"module 'funker.spec' has no attribute {name!r}")
        return getattr(importlib.import_module(f"funker.spec.{_MODULES[name]}"), name)
