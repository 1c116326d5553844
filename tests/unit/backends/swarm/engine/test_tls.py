"""Connecting to an engine over TLS, with certificates created as in Docker's guide."""

from __future__ import annotations

import http.server
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from funker.backends.errors import EngineUnavailable
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.docker_context import endpoint

#: Like those of Docker's guide, the certificate authorities have no `keyUsage`.
MAKE_CERTIFICATES = """
new="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
openssl req -x509 $new -subj /CN=ca -keyout ca-key.pem -out ca.pem
openssl req -x509 $new -subj /CN=other -keyout other-key.pem -out other.pem
echo subjectAltName=IP:127.0.0.1 > extensions
openssl req $new -subj /CN=engine -keyout key.pem |
    openssl x509 -req -CA ca.pem -CAkey ca-key.pem -extfile extensions -out cert.pem
"""


class Version(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'{"ApiVersion": "1.45"}')


@pytest.fixture
def environ(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, str]]:
    """The variables for an engine that demands a client certificate."""
    # urllib3 verifies strictly from Python 3.13 on.
    version = max(sys.version_info[:3], (3, 13, 0))
    monkeypatch.setattr("urllib3.util.ssl_.sys", SimpleNamespace(version_info=version))
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("no_proxy", "*")
    subprocess.run(["sh", "-ec", MAKE_CERTIFICATES], cwd=tmp_path, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    tls.load_verify_locations(tmp_path / "ca.pem")
    tls.verify_mode = ssl.CERT_REQUIRED
    with http.server.HTTPServer(("127.0.0.1", 0), Version) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield {
            "DOCKER_HOST": f"tcp://127.0.0.1:{server.server_port}",
            "DOCKER_TLS_VERIFY": "1",
            "DOCKER_CERT_PATH": str(tmp_path),
        }
        server.shutdown()


def test_an_authority_without_key_usage_is_accepted(environ: dict[str, str]) -> None:
    with closing(Engine(endpoint(None, environ))) as engine:
        assert engine.api.api_version == "1.45"


@pytest.mark.parametrize("wrong", ["authority", "host name"])
def test_a_wrong_certificate_is_refused(
    environ: dict[str, str], tmp_path: Path, wrong: str
) -> None:
    if wrong == "authority":
        (tmp_path / "other.pem").replace(tmp_path / "ca.pem")
    else:
        environ["DOCKER_HOST"] = environ["DOCKER_HOST"].replace("127.0.0.1", "localhost")
    with closing(Engine(endpoint(None, environ))) as engine:
        with pytest.raises(EngineUnavailable, match="certificate") as refused:
            engine.require_manager()
        assert "DOCKER_CERT_PATH" in refused.value.hint
