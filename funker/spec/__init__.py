"""Parses and validates function settings, independently of any backend.

function            `FunctionConfig` and `FunctionSpec`: all settings of a function
settings_table      one row per setting: flag, help text, field, variable and label
policies            autoscaling, retries, schedules and event subscriptions
attachments         secrets, configs, mounts and networks
resource_limits     ulimits and generic resources
web_defaults        the defaults that `--port` implies
route               custom domains, path prefixes, public paths and CORS origins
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
environments        the label that assigns a function to an environment
previews            names, hosts and expiry of preview environments
content             revisions of a project's secrets and configs
signature           a handler's parameters, for forms and MCP tools
signature_schema    converts type annotations to JSON Schema
startup_hints       options to suggest when replicas fail to start
"""

from funker.spec.attachments import Config, Mount, Network, Secret
from funker.spec.function import FunctionConfig, FunctionSpec
from funker.spec.parse.values import SpecError, check_name, parse_duration, parse_pair, parse_size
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
