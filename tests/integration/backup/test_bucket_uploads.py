"""Uploads to a server that demands checksums, as with Object Lock, or that has an outage."""

import base64
import hashlib
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from funker.backup.errors import BackupError
from funker.backup.scheduled.bucket import Bucket
from funker.backup.scheduled.settings import Login, parse_url

NO_CHECKSUM = (
    b"<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is "
    b"required for Put Part requests with Object Lock parameters</Message></Error>"
)


class LockedBucket(BaseHTTPRequestHandler):
    def respond(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"1"')
        self.end_headers()
        self.wfile.write(body)

    def read_body(self):
        return self.rfile.read(int(self.headers["Content-Length"] or 0))

    def do_POST(self):
        self.read_body()
        self.respond(200, b'<Result><UploadId>1</UploadId><ETag>"1"</ETag></Result>')

    def do_DELETE(self):
        self.respond(204)

    def do_PUT(self):
        body = self.read_body()
        checksum = base64.b64encode(hashlib.sha256(body).digest()).decode()
        if self.server.failures_left:
            self.server.failures_left -= 1
            self.respond(503)
        elif self.headers["x-amz-checksum-sha256"] != checksum:
            self.respond(400, NO_CHECKSUM)
        else:
            self.server.parts.append(body)
            self.respond(200)


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), LockedBucket) as server:
        server.parts = []
        server.failures_left = 0
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        yield server
        server.shutdown()


def upload(server, query="?checksum=sha256", **options):
    url = parse_url(f"http://127.0.0.1:{server.server_port}/backups{query}")
    with Bucket(url, Login.parse("id:secret"), **options).writing("shop.age") as file:
        file.write(b"archive")


def test_the_error_for_a_bucket_with_object_lock_suggests_the_checksum_option(server):
    with pytest.raises(BackupError, match=r"400 \(InvalidRequest\)") as refused:
        upload(server, query="")
    assert "?checksum=sha256" in refused.value.hint
    upload(server)
    assert server.parts == [b"archive"]


def test_a_fail_fast_upload_does_not_wait_for_an_outage_to_end(server):
    server.failures_left = 4
    with pytest.raises(BackupError, match="503"):
        upload(server, fail_fast=True)


def test_an_upload_continues_after_an_outage(server):
    server.failures_left = 8
    upload(server)
    assert server.parts == [b"archive"]
