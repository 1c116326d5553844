"""Runs Caddy for the agent, with the command from compose.https.yaml.

This wrapper exists because Caddy itself wouldn't detect that the agent was killed.
"""

from __future__ import annotations

import signal
import subprocess
import sys

from ruamel.yaml import YAML

from funker import packaged


def command() -> list[str]:
    """Return Caddy's command line, with the stack file's `$$` unescaped to `$`."""
    services = YAML(typ="safe").load(packaged.text("compose.https.yaml"))["services"]
    return [word.replace("$$", "$") for word in services["caddy"]["entrypoint"]]


def main() -> None:
    """Run Caddy, forward SIGTERM to it, and exit with its status."""
    process = subprocess.Popen(command(), stdin=subprocess.DEVNULL)
    signal.signal(signal.SIGTERM, lambda *_: process.terminate())
    sys.exit(process.wait())


if __name__ == "__main__":
    main()
