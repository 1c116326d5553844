"""A session of the sandbox keeps files, which people upload and download through URLs."""

from __future__ import annotations

import json
import os
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.backend_cases import on_both_backends
from tests.journeys.conftest import LocalPlatform, Platform
from tests.journeys.hosting import until_status
from tests.journeys.sandbox import Sandbox, send

LIST = "import os\nsorted(os.listdir())"
DAY_S = 24 * 3600


@pytest.fixture(scope="module")
def sandbox(platform: Platform) -> Iterator[Sandbox]:
    with Sandbox(platform, "analyst", "--replicas=2", "--slots=2", with_sessions=True) as deployed:
        yield deployed


def test_a_session_keeps_uploads_and_new_files_but_no_variables(sandbox):
    handle, url = sandbox.new_session()
    assert send("PUT", f"{url}in.txt", b"hello").status == 201
    code = "text = open('in.txt').read()\nopen('out.txt', 'w').write(text.upper())"
    assert sandbox.run(code, session=handle) == {
        "output": "",
        "value": "5",
        "downloads": {"out.txt": f"{url}out.txt"},
        "session": handle,
        "upload_url": url,
        "session_files": ["in.txt (5 bytes)", "out.txt (5 bytes)"],
    }
    assert send("GET", f"{url}out.txt").body == b"HELLO"
    assert "NameError" in sandbox.run("text", session=handle)["error"]
    assert sandbox.run(LIST, session="new")["value"] == sandbox.run(LIST)["value"] == "[]"


def test_a_session_follows_renames_deletions_and_directories(sandbox):
    handle, _ = sandbox.new_session()
    steps = {
        "os.makedirs('a/b'); os.mkdir('empty'); os.rename('given', 'a/b/c')": ["a/b/c"],
        "open('empty/d', 'w').close(); os.symlink('a', 'link'); os.mkfifo('pipe')": [
            "a/b/c",
            "empty/d",
        ],
        "shutil.rmtree('a'); open('a', 'w').close(); os.remove('empty/d')": ["a"],
        "os.remove('a'); os.mkdir('a'); open('a/e', 'w').close(); 1 / 0": ["a/e"],
    }
    sandbox.run("", session=handle, files={"given": "text"})
    for code, names in steps.items():
        result = sandbox.run(f"import os, shutil\n{code}", session=handle)
        assert [line.split()[0] for line in result["session_files"]] == names, result
    assert sandbox.run(LIST, session=handle)["value"] == "['a', 'empty']"


def test_a_run_that_is_stopped_changes_nothing(sandbox):
    handle, url = sandbox.new_session()
    send("PUT", f"{url}a", b"kept")
    code = "import os\nos.remove('a')\nfor i in range(9999): os.mkdir(str(i))"
    result = sandbox.run(code, session=handle)
    assert "The session's files are unchanged" in result["error"]
    assert sandbox.run(LIST, session=handle)["value"] == "['a']"


def test_a_run_that_is_cancelled_changes_nothing(sandbox, platform: Platform):
    handle, _ = sandbox.new_session()
    code = "code=import time; open('a', 'w').close(); time.sleep(15)"
    assert platform.funker("call", "analyst", code, f"session={handle}", "--deadline=2s").code
    until_status(platform, "analyst", lambda status: not status.inflight)
    assert sandbox.run(LIST, session=handle)["value"] == "[]"


def test_concurrent_runs_and_uploads_on_all_replicas_keep_their_files(sandbox):
    handle, url = sandbox.new_session()

    def write(number: int) -> None:
        if number % 2:
            assert send("PUT", f"{url}{number}", b"a").status == 201
        else:
            code = f"import time\ntime.sleep(0.3); open('{number}', 'w').write('a')"
            assert "error" not in sandbox.run(code, session=handle)

    with ThreadPoolExecutor(10) as pool:
        list(pool.map(write, range(10)))
    assert sandbox.run(LIST, session=handle)["value"] == str([*"0123456789"])


@pytest.mark.parametrize(
    ("name", "body", "content_type"),
    [
        ("a.bin", bytes(range(256)) * 9000, "application/octet-stream"),
        ("a.csv", b"code=1&files=2\n\xff", "application/x-www-form-urlencoded"),
        ("a.json", b'{"code": "1", "session": "new", "request": 1}', "application/json"),
        ("a.json", b"[1, 2", "application/json"),
        ("a.json", b"[" * 100_000, "application/json"),
        ("caf%C3%A9%20%23%3F/%FF.html", b"<script>", "text/html"),
        ("empty", b"", ""),
    ],
    ids=["binary", "form", "arguments", "invalid JSON", "deep JSON", "name", "empty"],
)
def test_a_download_is_the_same_as_the_upload(sandbox, name, body, content_type):
    _, url = sandbox.new_session()
    assert send("PUT", url + name, body, content_type).status == 201
    download = send("GET", url + name)
    assert (download.status, download.body) == (200, body)
    assert download.headers["content-disposition"].startswith("attachment")
    assert f'href="./{name}"'.encode() in send("GET", url).body


def test_a_download_may_be_larger_than_an_upload(sandbox):
    result = sandbox.run("open('large', 'wb').write(bytes(40 << 20))", session="new")
    assert len(send("GET", result["downloads"]["large"]).body) == 40 << 20


def test_a_person_uploads_and_downloads_in_a_browser(sandbox, page, tmp_path):
    handle, url = sandbox.new_session()
    files = [tmp_path / "sales 2027.csv", tmp_path / "<b>.txt"]
    for file in files:
        file.write_text(file.name)
    page.goto(url.removesuffix("/"))
    page.get_by_label("Add files").set_input_files(files)
    page.get_by_role("button", name="Upload").click()
    with page.expect_download() as download:
        page.get_by_role("link", name="<b>.txt").click()
    assert download.value.path().read_text() == "<b>.txt"
    assert sandbox.run(LIST, session=handle)["value"] == "['<b>.txt', 'sales 2027.csv']"


def test_files_and_sessions_can_be_deleted(sandbox):
    handle, url = sandbox.new_session()
    send("PUT", f"{url}a", b"a")
    assert [send("DELETE", f"{url}a").status for _ in range(2)] == [200, 404]
    assert [send("DELETE", url).status for _ in range(2)] == [200, 404]
    assert "unknown, or has expired" in sandbox.run("1", session=handle)["error"]


@pytest.mark.parametrize(
    ("method", "name", "status"),
    [
        ("GET", "missing", 404),
        ("GET", "a", 404),
        ("GET", "a/b/c", 404),
        ("DELETE", "a", 404),
        ("PUT", "a", 409),
        ("PUT", "a/b/c", 409),
        ("PUT", "", 405),
        ("POST", "a/b", 405),
        ("POST", "", 400),
        ("PUT", "%2Fabsolute", 400),
        ("PUT", "%00", 400),
        ("PUT", "x" * 256, 400),
        ("GET", "%2E%2E/session.json", 401),
    ],
    ids=lambda value: str(value)[:20],
)
def test_a_wrong_request_gets_a_client_error(sandbox, method, name, status):
    _, url = sandbox.new_session()
    send("PUT", f"{url}a/b", b"b")
    assert send(method, url + name, b"a").status == status


def test_without_a_token_no_code_runs_and_no_session_starts(sandbox, platform: Platform):
    handle, _ = sandbox.new_session()
    call = json.dumps({"code": "open('ran', 'w').close()", "session": handle})
    statuses = {
        "": 401,
        "/filesx": 401,
        "/files": 404,
        "/files/": 404,
        "/files/new/": 404,
        f"/files/{handle}/": 400,
    }
    for path, status in statuses.items():
        assert platform.request(f"/function/analyst{path}", call, "application/json")[0] == status
    assert sandbox.run(LIST, session=handle)["value"] == "[]"


def test_a_download_cant_become_a_call_through_the_callback_of_a_job(sandbox, platform: Platform):
    handle, url = sandbox.new_session()
    call = json.dumps({"code": "open('ran', 'w').close()", "session": handle})
    send("PUT", f"{url}call.json", call.encode())
    job_url = f"{platform.url}/async-function/analyst/files/{handle}/call.json"
    request = urllib.request.Request(job_url, b"", {"X-Callback-Url": "analyst"})
    with pytest.raises(urllib.error.HTTPError) as refused:
        urllib.request.urlopen(request)
    with refused.value as response:
        assert response.status in (401, 403)


@on_both_backends
def test_a_session_outlives_a_deploy_and_scaling_to_zero(platform: Platform):
    with Sandbox(platform, "sleeper", with_sessions=True) as sandbox:
        url = sandbox.run("open('a', 'w').write('kept')", session="new")["downloads"]["a"]
    sandbox.deploy("--min=0", "--idle=2s", "-e", "VERSION=2")
    until_status(platform, "sleeper", lambda status: not status.free + status.busy + status.leaving)
    assert send("GET", url).body == b"kept"


@pytest.fixture(scope="module")
def small(local_platform: LocalPlatform) -> Sandbox:
    """A sandbox whose storage the tests can change."""
    return Sandbox(local_platform, "small", "-e", "MAX_SESSIONS=2", with_sessions=True)


def age(sandbox: Sandbox, handle: str, seconds: float) -> None:
    metadata = sandbox.directory_of(handle) / "session.json"
    last_use = min(metadata.stat().st_mtime, time.time()) - seconds
    os.utime(metadata, (last_use, last_use))


def test_a_session_expires_a_day_after_its_last_use_and_frees_its_slot(small):
    handle, url = small.new_session()
    _, other_url = small.new_session()
    assert "All 2 sessions are in use" in small.run("", session="new")["error"]
    for _ in range(2):
        age(small, handle, DAY_S - 100)
        assert send("GET", url).status == 200
    age(small, handle, DAY_S + 1)
    assert send("GET", url).status == 404
    assert "expired" in small.run("1", session=handle)["error"]
    _, third_url = small.new_session()
    assert not small.directory_of(handle).exists()
    assert send("DELETE", other_url).status == send("DELETE", third_url).status == 200


def test_a_session_of_another_format_is_refused(small):
    handle, url = small.new_session()
    metadata = small.directory_of(handle) / "session.json"
    assert json.loads(metadata.read_text()) == {"format": 1}
    metadata.write_text('{"format": 2}')
    assert "has format 2" in small.run("1", session=handle)["error"]
    assert send("PUT", f"{url}a", b"a").status == 409
    age(small, handle, DAY_S + 1)


def test_an_uploaded_file_name_is_normalized_to_nfc(sandbox):
    handle, url = sandbox.new_session()
    assert send("PUT", f"{url}Ma%CC%88rz.csv", b"1").status == 201
    assert sandbox.run("open('M\\xe4rz.csv').read()", session=handle)["value"] == "'1'"
