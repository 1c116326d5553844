"""Deploys an image that was made for OpenFaaS."""

from __future__ import annotations

import os
from pathlib import Path

from docker import DockerClient

from funker.images import builder
from funker.images.languages.language_versions import DEFAULT_BASE
from tests.image_names import local_image
from tests.swarm.conftest import Names

BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE

#: Serves calls like `of-watchdog`.
WATCHDOG = """\
#!/usr/bin/env python3
from http.server import BaseHTTPRequestHandler, HTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        self.do_GET()
        self.wfile.write(b"Hello, " + body + b"!")


HTTPServer(("", 8080), Handler).serve_forever()
"""


def watchdog_image(engine: DockerClient, name: str) -> str:
    """Build an image for OpenFaaS that greets, and return its name."""
    dockerfile = (
        f"FROM {BASE}\nCOPY watchdog /usr/bin/fwatchdog\nRUN chmod 755 /usr/bin/fwatchdog\n"
        'ENTRYPOINT []\nCMD ["fwatchdog"]\n'
    )
    image = local_image(name)
    builder.run(engine, dockerfile=dockerfile, extra={"watchdog": WATCHDOG.encode()}, tag=image)
    return image


def test_an_openfaas_image_is_imported_deployed_and_called(
    funker, engine: DockerClient, names: Names, tmp_path: Path
) -> None:
    name = names("greet")
    image = watchdog_image(engine, name)

    stack = tmp_path / "stack.yaml"
    stack.write_text(f"functions: {{{name}: {{image: '{image}'}}}}")
    imported = funker.ok("import", stack).stdout
    assert f"image: funker/{name}:" in imported

    for isolation in ("container", "none"):
        funker.ok("deploy", "--image", image, "--isolation", isolation, name)
        assert funker.ok("call", name, "--data", "Ada").stdout.strip() == "Hello, Ada!"
