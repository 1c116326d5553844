"""What a user may ask of a function, read and checked. Knows no backend."""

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
