"""The options that `-h` shows if a command's complete help doesn't fit on one screen."""

#: By command, in the order in which `-h` lists them. Commands that aren't listed show all options.
COMMON_OPTIONS: dict[str, tuple[str, ...]] = {
    "dev": (
        *("--name", "--port", "--env", "--env-file", "--secret", "--handler", "--isolation"),
        *("--file", "--environment"),
    ),
    "up": (
        *("--backend", "--http", "--https", "--email", "--with-registry", "--notify", "--backup"),
        "--reset",
    ),
    "deploy": (
        *("--image", "--port", "--public", "--env", "--secret", "--min", "--max", "--schedule"),
        *("--environment", "--keep", "--dry-run"),
    ),
    "call": (
        *("--data", "--content-type", "--timeout", "--stream", "--repeat", "--concurrency"),
        *("--verbose", "--output"),
    ),
    "logs": ("--follow", "--tail", "--since", "--timestamps", "--call", "--environment", "--json"),
    "run": (
        *("--call", "--restart", "--name", "--port", "--env", "--env-file", "--secret"),
        *("--handler", "--isolation", "--timeout"),
    ),
    "build": ("--name", "--tag", "--image", "--port", "--base", "--output"),
    "submit": (
        *("--data", "--delay", "--at", "--priority", "--idempotency-key", "--callback"),
        *("--retries", "--timeout", "--output"),
    ),
}
