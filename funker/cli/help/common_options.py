"""The options that `--help` shows if a command's complete help doesn't fit on one screen."""

#: By command, in the order in which `--help` lists them. Other commands show all their options.
COMMON_OPTIONS: dict[str, tuple[str, ...]] = {
    "dev": (
        *("--http", "--name", "--environment", "--env", "--env-file", "--port", "--isolation"),
        "--timeout",
    ),
    "up": (
        *("--backend", "--http", "--https", "--email", "--with-registry", "--notify", "--backup"),
        *("--reset", "--dry-run"),
    ),
    "deploy": (
        *("--image", "--port", "--public", "--http-host", "--env", "--secret", "--min", "--max"),
        *("--isolation", "--timeout", "--schedule", "--environment", "--dry-run"),
    ),
    "update": (
        *("--env", "--secret", "--public", "--http-host", "--min", "--max", "--timeout"),
        *("--schedule", "--unset", "--dry-run"),
    ),
    "call": (
        *("--data", "--content-type", "--stream", "--timeout", "--deadline", "--verbose"),
        "--output",
    ),
    "logs": ("--follow", "--tail", "--since", "--timestamps", "--call", "--environment", "--json"),
    "run": (
        *("--call", "--restart", "--name", "--env", "--env-file", "--port", "--isolation"),
        "--timeout",
    ),
    "build": (
        *("--name", "--tag", "--image", "--port", "--dockerfile", "--target", "--base"),
        "--output",
    ),
    "submit": (
        *("--data", "--delay", "--at", "--priority", "--idempotency-key", "--callback"),
        *("--retries", "--timeout", "--output"),
    ),
}
