"""Files between real clients, replicas and the gateway, and who can read them."""

from __future__ import annotations

import contextlib
import hashlib
import io
import json
import os
import random
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest

import funker
from funker.client import file_transfer
from funker.client.file_transfer import MAX_REQUEST_BYTES
from funker.client.transport import pool
from funker.client.transport.ticketed import Ticketed
from funker.protocol.file_references import handle_of
from funker.protocol.messages import Call, Error, Result
from tests.integration.local.conftest import Machine, kill
from tests.ports import free_port
from tests.waiting import WAIT_TIMEOUT_S, until

HANDLER = """
import hashlib, pathlib, tempfile
import funker

def handle(photo: funker.File, reply: str = "digest"):
    with open(photo, "rb") as stream:
        digest = hashlib.file_digest(stream, "sha256").hexdigest()
    if reply == "digest":
        return [photo.name, photo.content_type, photo.size, digest]
    with tempfile.TemporaryDirectory() as directory:
        copy = funker.File(photo.save(pathlib.Path(directory, "copy.html")))
    return copy if reply == "file" else {"copies": [copy]}
"""
TYPED = HANDLER.replace("def handle", "@funker.typed\ndef handle")
#: More than a call's body may have.
LARGE = random.Random(1).randbytes(17_000_000)
SMALL = b"<script>alert(1)</script>"
STORES = ("sqlite", "postgresql")
JOIN = """
import funker

def handle(parts: list[funker.File]):
    return {"whole": funker.File(b"".join(part.read_bytes() for part in parts), name="whole")}
"""


class Site(Machine):
    url: str

    def curl(self, url: str, *options: str, token: str = "") -> tuple[int, bytes]:
        url = url if "://" in url else self.url + url
        header = ["-H", f"Authorization: Bearer {token}"] if token else []
        command = ["curl", "-s", "--noproxy", "*", "-w", "%{http_code}", *header, *options, url]
        output = subprocess.run(command, capture_output=True, check=True).stdout
        return int(output[-3:]), output[:-3]

    def post(self, function: str, token: str, /, **fields: object) -> tuple[int, bytes]:
        return self.curl(f"/function/{function}", "--json", json.dumps(fields), token=token)

    def token(self, name: str, grants: str) -> str:
        options = ("--call", grants, "--token", "--key-file", self.sources / f"{name}.key")
        return self.funker.ok("keys", "create", name, *options).stdout.strip()

    def become_caller(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setenv("FUNKER_STATE_DIR", str(self.root))
        monkeypatch.setenv("FUNKER_ROUTER", self.state.router_endpoint)


@contextlib.contextmanager
def running_site(request: pytest.FixtureRequest) -> Iterator[Site]:
    """Yield a local controller with a gateway, and the kind of job store that the request names."""
    variables = {}
    if request.param == "postgresql":
        variables["FUNKER_STORE"] = request.getfixturevalue("postgres").database()
    with tempfile.TemporaryDirectory() as directory:
        site = Site(Path(directory, "state"), Path(directory))
        site.url = f"http://127.0.0.1:{(port := free_port())}"
        try:
            site.funker.ok("up", "--backend", "local", "--http", str(port), env=variables)
            yield site
        finally:
            site.down()


@pytest.fixture(scope="module", params=STORES)
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    with running_site(request) as site:
        site.funker.ok("deploy", site.write(HANDLER, "look"), "--public", "--isolation=process")
        # It may call nothing but `look`, and yet reads and returns files.
        options = ("--isolation=none", "--may-call=look", "--public")
        site.funker.ok("deploy", site.write(TYPED, "typed"), *options)
        yield site


@pytest.fixture(autouse=True)
def _caller_of_site(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    site.become_caller(monkeypatch)


def facts(data: bytes, name: str = "a.png", content_type: str = "image/png") -> list[object]:
    return [name, content_type, len(data), hashlib.sha256(data).hexdigest()]


@pytest.mark.parametrize("function", ["look", "typed"])
def test_a_file_is_the_argument_and_the_result_of_calls_and_jobs(function: str) -> None:
    photo = funker.File(LARGE, name="a.png")
    assert funker.call(function, photo=photo) == facts(LARGE)
    result = funker.submit(function, photo=photo, reply="nested").result(WAIT_TIMEOUT_S)
    assert result["copies"][0].read_bytes() == LARGE


def test_a_subscriber_reads_the_file_of_an_event(site: Site) -> None:
    source = site.write("def handle(scan): return scan.read_text()", "reader")
    site.funker.ok("deploy", source, "--isolation=none", "--subscribe=scanned")
    funker.publish("scanned", {"scan": funker.File(b"page")})
    id = site.funker.ok("jobs", "ls", "reader", "-o", "name").stdout.strip()
    assert funker.Job(id).result(WAIT_TIMEOUT_S) == "page"


def test_a_large_body_of_a_job_travels_as_bytes(site: Site) -> None:
    site.deploy("def handle(data): return data", "echo", isolation="none")
    job = funker.function("echo").submit(LARGE[:1_000_000])
    assert job.result(WAIT_TIMEOUT_S) == LARGE[:1_000_000]
    old_reply = funker.call("funker.jobs", do="result", id=job.id)  # as earlier releases ask
    assert type(old_reply["body"]) is str
    texts = {"texts": ("a" * 100_000,)}
    assert funker.submit("echo", data=texts).result(WAIT_TIMEOUT_S) == texts


@pytest.mark.smoke
def test_the_command_line_uploads_a_file_and_prints_one(site: Site, tmp_path: Path) -> None:
    (path := tmp_path / "a.png").write_bytes(SMALL)
    for function in ("look", "typed"):
        assert json.loads(site.funker.ok("call", function, f"photo=@{path}").stdout) == facts(SMALL)
    site.token("uploader", "look")
    routed = ("call", "look", f"photo=@{path}", "--router", site.state.router_endpoint)
    key = {"FUNKER_KEY_FILE": str(site.sources / "uploader.key")}
    assert json.loads(site.funker.ok(*routed, env=key).stdout) == facts(SMALL)
    words = ("look", f"photo=@{path}", "reply=file")
    assert site.funker.ok("call", *words).stdout == SMALL.decode()
    job = site.funker.ok("submit", *words).stdout.strip()
    assert site.funker.ok("jobs", "result", job).stdout == SMALL.decode()


@pytest.mark.parametrize("decorator", ["", "@funker.typed\n"], ids=["plain", "typed"])
def test_the_command_line_passes_several_files_and_saves_those_of_a_result(
    site: Site, decorator: str, tmp_path: Path
) -> None:
    source = site.write(JOIN.replace("def ", f"{decorator}def "), "join")
    site.funker.ok("deploy", source, "--isolation=none")
    for name in "ab":
        (tmp_path / name).write_text(name)

    def saved(*words: str) -> tuple[str, int]:
        done = site.funker(*words, "--save-to", "out", cwd=tmp_path)
        assert ("exists with other content" in done.stderr) == bool(done.code), done
        return (tmp_path / done.json["whole"]).read_text(), done.code

    assert [saved("call", "join", "parts=@b", "parts=@a") for _ in range(2)] == [("ba", 0)] * 2
    assert saved("call", "join", "parts=@a") == ("a", 2)
    job = site.funker.ok("submit", "join", "parts=@a", "parts=@b", cwd=tmp_path).stdout.strip()
    assert saved("jobs", "result", job) == saved("jobs", "result", job) == ("ab", 2)
    assert sorted(path.read_text() for path in (tmp_path / "out").iterdir()) == ["a", "ab", "ba"]
    refused = site.funker("call", "look", "photo=@a", "photo=@b", cwd=tmp_path)
    assert "'photo' is given twice, but takes one file" in refused.stderr


@pytest.mark.parametrize("function", ["look", "typed"])
@pytest.mark.parametrize("data", [SMALL, LARGE], ids=["small", "large"])
def test_http_clients_upload_and_download(site: Site, function: str, data: bytes, tmp_path: Path):
    (path := tmp_path / "a.png").write_bytes(data)
    url, form = f"/function/{function}", ("-F", f"photo=@{path}")
    assert json.loads(site.curl(url, *form)[1]) == facts(data)
    raw = ("-H", "Content-Type: image/png", "--data-binary", f"@{path}")
    assert json.loads(site.curl(url, *raw)[1]) == facts(data, name="")
    assert site.curl(f"{url}?reply=file", *raw, "-D", str(tmp_path / "head")) == (200, data)
    assert "attachment; filename*=UTF-8''copy.html" in (tmp_path / "head").read_text()
    (copy,) = json.loads(site.curl(url, *form, "-F", "reply=nested")[1])["copies"]
    assert site.curl(copy["url"]) == (200, data)


@pytest.mark.parametrize("function", ["look", "typed"])
def test_two_uploads_for_one_file_are_refused(site: Site, function: str, tmp_path: Path) -> None:
    (path := tmp_path / "a.png").write_bytes(SMALL)
    assert site.curl(f"/function/{function}", *["-F", f"photo=@{path}"] * 2)[0] == 400


@pytest.mark.parametrize("function", ["look", "typed"])
@pytest.mark.parametrize(
    "form", ["-F file=@{small}", "-F file=@{large}", "-F reply=digest", "-d reply=digest"]
)
def test_a_form_without_the_file_is_refused(site: Site, function: str, form: str, tmp_path: Path):
    (small := tmp_path / "small").write_bytes(SMALL)
    (large := tmp_path / "large").write_bytes(LARGE)
    options = form.format(small=small, large=large).split()
    assert site.curl(f"/function/{function}", *options)[0] in (400, 413)


def test_a_file_that_resembles_a_form_is_a_file(site: Site) -> None:
    reply = site.curl("/function/look", "--data-binary", "a=1&b=2")[1]
    assert json.loads(reply)[2:] == facts(b"a=1&b=2")[2:]


def test_a_repeated_upload_with_an_idempotency_key_is_one_job(site: Site, tmp_path: Path) -> None:
    def submit(data: bytes) -> tuple[int, str]:
        (path := tmp_path / "a.png").write_bytes(data)
        options = ("-i", "-F", f"photo=@{path}", "-H", "Idempotency-Key: upload")
        status, head = site.curl("/async-function/look", *options)
        return status, head.decode().partition("location: ")[2].partition("\r")[0]

    first = submit(SMALL)
    assert (first[0], submit(SMALL), submit(b"other")[0]) == (202, first, 422)


def test_an_upload_that_announces_too_much_is_refused_before_its_end(site: Site, tmp_path: Path):
    (path := tmp_path / "a.png").write_bytes(LARGE)
    options = ("-H", f"Content-Length: {2**40}", "-m", str(WAIT_TIMEOUT_S))
    assert site.curl("/function/look", *options, "--data-binary", f"@{path}")[0] == 413


def test_the_result_of_an_asynchronous_request_has_its_files(site: Site, tmp_path: Path) -> None:
    (path := tmp_path / "a.png").write_bytes(SMALL)

    def result(reply: str) -> bytes:
        head = site.curl("/async-function/look", "-i", "-F", f"photo=@{path}", "-F", reply)[1]
        location = head.decode().partition("location: ")[2].split()[0]
        return site.curl(f"{location}/result?wait=30s")[1]

    assert result("reply=file") == SMALL
    assert site.curl(json.loads(result("reply=nested"))["copies"][0]["url"]) == (200, SMALL)


def test_only_those_who_were_given_a_file_can_read_it(site: Site) -> None:
    """Each entrance is tried by each caller, with all that the caller could have found out."""
    owner = site.token("owner", "look,funker.jobs")
    callers = {
        "nobody": "",
        "invalid token": "funker_" + "x" * 40,
        "metrics": site.token("scraper", "funker.metrics"),
        "other key": site.token("other", "*,funker.jobs"),
        "owner": owner,
    }
    content = b"for the owner only"
    photo = funker.File(content, name="a.png").reference()
    arguments = {"photo": photo, "reply": "nested"}
    submitted = site.post("funker.jobs", owner, do="submit", function="look", value=arguments)
    job = json.loads(submitted[1])["id"]
    reply = site.curl(f"/async-function/{job}/result?wait=30s", token=owner)
    (copy,) = json.loads(reply[1])["copies"]
    url, _, query = copy["url"].partition("?")
    signed = dict(field.split("=") for field in query.split("&"))
    handle = handle_of(copy["$file"])
    assert copy["$file"] not in copy["url"]
    forged = {"photo": {**copy, "$file": handle}, "reply": "file"}
    download = {"file": handle, "start": 1, **signed, "expires": int(signed["expires"])}
    everybody, any_key = set(callers), {"other key", "owner"}
    entrances = {
        "the URL": (lambda token: site.curl(copy["url"], token=token), everybody),
        "no signature": (lambda token: site.curl(url, token=token), set()),
        "a later expiry": (
            lambda token: site.curl(copy["url"].replace("expires=", "expires=9"), token=token),
            set(),
        ),
        "past the expiry check": (
            lambda token: site.post("funker.download", token, do="download", **download),
            set(),
        ),
        "the secret": (
            lambda token: site.post("funker.files", token, do="read", file=copy["$file"]),
            any_key,
        ),
        "the URL's handle": (
            lambda token: site.post("funker.files", token, do="read", file=handle),
            set(),
        ),
        "the handle, through a function": (lambda token: site.post("look", token, **forged), set()),
        "the job over HTTP": (
            lambda token: site.curl(f"/async-function/{job}/result", token=token),
            {"owner"},
        ),
        **{
            f"the job's {do}": (
                lambda token, do=do: site.post("funker.jobs", token, do=do, id=job),
                {"owner"},
            )
            for do in ("inspect", "result")
        },
        "the list of jobs": (lambda token: site.post("funker.jobs", token, do="ls"), {"owner"}),
        "the call history": (lambda token: site.post("funker.jobs", token, do="calls"), set()),
        "the metrics": (lambda token: site.curl("/metrics", token=token), set()),
    }
    private = (content[1:], photo["$file"].encode(), copy["$file"].encode())
    readers = {
        entrance: {
            caller
            for caller, token in callers.items()
            for _, body in [enter(token)]
            if any(part in body for part in private)
        }
        for entrance, (enter, _) in entrances.items()
    }
    assert readers == {entrance: expected for entrance, (_, expected) in entrances.items()}
    upload = {"do": "write", "upload": "1" * 32, "start": 0, "body": ""}
    writers = {
        caller
        for caller, token in callers.items()
        if site.post("funker.files", token, **upload)[0] == 200
    }
    assert writers == any_key


def test_a_transfer_outlasts_the_job_service(site: Site) -> None:
    def restart_job_service() -> None:
        kill(pid := site.controller()["jobs"])
        until(lambda: site.controller()["jobs"] not in (None, pid), "a new job service")

    reader, writer = os.pipe()

    def write() -> None:
        with open(writer, "wb") as pipe:
            pipe.write(LARGE[:8_000_000])
            restart_job_service()
            pipe.write(LARGE[8_000_000:])

    (thread := threading.Thread(target=write)).start()
    with open(reader, "rb") as pipe, pytest.MonkeyPatch.context() as patch:
        patch.setenv("FUNKER_CALL_ID", "1" * 32)  # a handler uploads while it reads
        file = funker.File(pipe)
    thread.join()
    with file.open() as stream:
        start = stream.read(3_000_000)
        restart_job_service()
        assert start + stream.read() == LARGE


def test_the_chunks_of_a_large_file_bypass_the_router(site: Site) -> None:
    routed = []

    def route(call: Call) -> Result | Error:
        routed.append(call)
        return pool.transport().run(call)

    run = partial(Ticketed(site.state.router_endpoint, MAX_REQUEST_BYTES).run, routed=route)

    def has_bypassed() -> bool:
        routed.clear()
        reference = funker.File(LARGE).reference(run)
        uploads = len(routed)
        assert funker.File._restore(reference, run).read_bytes() == LARGE
        return uploads < 8 and len(routed) - uploads < 8  # of 17 chunks each

    until(has_bypassed)


def test_jobs_finish_while_a_file_is_uploaded_as_fast_as_possible(site: Site) -> None:
    site.deploy("def handle(x): return x", "quick", isolation="none")
    has_begun, may_end = threading.Event(), threading.Event()

    class Endless(io.RawIOBase):
        def read(self, size: int = -1) -> bytes:
            has_begun.set()
            return b"" if may_end.is_set() else LARGE[:size]

    facts = {"name": "", "content_type": "a/b", "size": 0}
    with ThreadPoolExecutor() as threads:
        upload = threads.submit(
            file_transfer.upload, file_transfer.default_run(), Endless(), **facts
        )
        try:
            assert has_begun.wait(WAIT_TIMEOUT_S)
            for x in range(10):
                assert funker.submit("quick", x=x).result(WAIT_TIMEOUT_S) == x
            assert not upload.done()
        finally:
            may_end.set()
    assert upload.result()["size"] >= 2**20
