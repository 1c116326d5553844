"""The options that `-h` shows if a command's complete help doesn't fit on one screen."""

from funker.spec.settings_table import SETTINGS

#: The function settings that `-h` shows for each command that has them.
COMMON_SETTINGS = tuple(setting.flag for setting in SETTINGS.values() if setting.is_common)
#: By command, in the order in which `-h` lists them. Commands that aren't listed show all options.
COMMON_OPTIONS: dict[str, tuple[str, ...]] = {
    "dev": ("--http", "--name", "--environment"),
    "up": (
        *("--backend", "--http", "--https", "--email", "--with-registry", "--notify", "--backup"),
        *("--reset", "--dry-run"),
    ),
    "deploy": ("--image", "--environment", "--unset", "--dry-run"),
    "update": ("--unset", "--dry-run"),
    "call": (
        *("--data", "--content-type", "--stream", "--repeat", "--concurrency"),
        *("--verbose", "--output"),
    ),
    "logs": ("--follow", "--tail", "--since", "--timestamps", "--call", "--environment", "--json"),
    "run": ("--call", "--restart", "--name"),
    "build": ("--name", "--tag", "--image", "--dockerfile", "--target", "--base", "--output"),
    "submit": (
        *("--data", "--delay", "--at", "--priority", "--idempotency-key", "--callback"),
        *("--retries", "--output"),
    ),
}
