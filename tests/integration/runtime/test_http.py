"""HTTP requests in handlers of each language, and responses with status and headers."""

from __future__ import annotations

import json
import sys

import pytest

import funker
from funker.protocol.messages import Ack, Error, Result
from tests.integration.runtime.test_javascript_handler import NODE

HTTP = {
    "method": "GET",
    "path": "/a%20b%C3%A9",
    "query": "name=Jos%C3%A9&n=1",
    "headers": [
        ["x-name", "Jos\xc3\xa9"],
        ["accept", "text/html"],
        ["accept", "*/*"],
        ["proxy", "evil"],
    ],
}

PYTHON = """
import funker

def handle(request, name="", status=201, value="1"):
    seen = [request.method, request.path, request.query, request.headers.get("X-Name"), name]
    return funker.Response(seen, status=status, headers={"X-Made": value})
"""

JAVASCRIPT = """
export async function handle({name = '', status = 201, value = '1'}, {request}) {
  const {method, path, query, headers} = request
  const seen = [method, path, query, headers['x-name'] ?? null, name]
  return Response.json(seen, {status, headers: {'X-Made': value}})
}
"""


FETCHES = """
import {createServer} from 'node:http'
import {gzipSync} from 'node:zlib'

export async function handle() {
  const text = gzipSync('text')
  const headers = {'content-encoding': 'gzip', 'content-length': text.length, 'x-from': 'there'}
  const server = createServer((_, response) => response.writeHead(404, headers).end(text))
  await new Promise((listening) => server.listen(0, '127.0.0.1', listening))
  return fetch(`http://127.0.0.1:${server.address().port}`)
}
"""


@pytest.fixture(params=["container", "process"])
def isolation(request):
    return request.param


@pytest.fixture
def javascript(start_replica, tmp_path):
    """A function in JavaScript: javascript(code, **variables)."""
    if NODE is None:
        pytest.skip("there is no node: scripts/test installs it")

    def start(code, **variables):
        (tmp_path / "handler.mjs").write_text(code)
        handler = f"{tmp_path}/handler:handle"
        return start_replica("", FUNKER_JAVASCRIPT=NODE, FUNKER_HANDLER=handler, **variables)

    return start


@pytest.fixture(params=["python", "node"])
def replica(request, isolation):
    """A function that responds with the request, a status and a header."""
    options = {"FUNKER_ISOLATION": isolation, "FUNKER_SLOTS": "1"}
    if request.param == "python":
        return request.getfixturevalue("start_replica")(PYTHON, **options)
    return request.getfixturevalue("javascript")(JAVASCRIPT, **options)


def outcome(caller, **fields):
    call = caller.call(**fields)
    message = caller.receive(Result, Error)
    caller.send(Ack(id=call.id))
    return message


def test_a_handler_sees_the_request_and_responds_with_status_and_headers(replica, connect_peer):
    result = outcome(connect_peer(replica), http=HTTP, body=b"")
    assert json.loads(result.body) == ["GET", HTTP["path"], HTTP["query"], "José", "José"]
    assert result.content_type == "application/json"
    assert result.http == {"status": 201, "headers": [["x-made", "1"]]}


def test_callers_without_http_get_the_body_of_a_response_or_its_error(replica):
    assert replica(name="Ada") == ["POST", "/", "", None, "Ada"]
    with pytest.raises(funker.CallerError) as caught:
        replica(name="Ada", status=404)
    assert (caught.value.status, caught.value.response.body[-1]) == (404, "Ada")


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        ({"status": 42}, "200 to 599"),
        ({"value": "a\nb"}, "(?i)header"),
        ({"value": "a" * 40_000}, r"headers have 400\d\d bytes, the limit is 32768"),
    ],
)
def test_a_response_that_can_t_be_sent_is_the_function_s_error(replica, arguments, why):
    with pytest.raises(funker.FunctionError, match=why):
        replica(**arguments)


def test_a_response_fetched_by_javascript_is_sent_decompressed(javascript, connect_peer):
    result = outcome(connect_peer(javascript(FETCHES)))
    assert (result.body, result.http["status"]) == (b"text", 404)
    headers = dict(result.http["headers"])
    assert headers["x-from"] == "there"
    assert headers.keys().isdisjoint({"content-encoding", "content-length"})


def test_a_program_has_the_request_in_its_environment(start_replica, connect_peer, isolation):
    replica = start_replica(
        "",
        command=[
            sys.executable,
            "-m",
            "funker_runtime",
            "sh",
            "-c",
            "env | grep -i ^http_ | sort; cat",
        ],
        FUNKER_ISOLATION=isolation,
        FUNKER_SLOTS="1",
        LC_ALL="C",
    )
    assert outcome(connect_peer(replica), http=HTTP, body=b"").body.decode().splitlines() == [
        "Http_Accept=text/html",
        "Http_Method=GET",
        "Http_Path=/a bé",
        "Http_Query=name=Jos%C3%A9&n=1",
        "Http_X_Name=José",
    ]
    assert replica.function()(b"body").splitlines() == [
        "Http_Content_Type=application/octet-stream",
        "Http_Method=POST",
        "Http_Path=/",
        "body",
    ]


PARTS = [
    b'"n"\r\n\r\n5',
    b'"a"; filename="\xc3\xa9.png"\r\n\r\n\xff',
    b'"b"; filename=1\r\n\r\n',
    b'"b"; filename=2\r\nContent-Type: text/plain\r\n\r\nbc',
]
FORM = b"--b\r\nContent-Disposition: form-data; name=%b\r\n" * 4 % (*PARTS,) + b"--b--"

SEES_FILES = """
export function handle(given, {request}) {
  const {n, id, a, b = [], verbose} = given
  if (Buffer.isBuffer(given) && n === undefined) return [request.method, given.length, verbose]
  const seen = (file) => file && [file.toString('hex'), file.name, file.contentType]
  return [n, id, ...[a, ...b].map(seen)]
}
"""


def test_a_form_is_an_object_in_javascript_and_its_files_are_buffers(javascript, connect_peer):
    replica = javascript(SEES_FILES, FUNKER_ISOLATION="process", FUNKER_SLOTS="1")
    caller = connect_peer(replica)

    def post(body, content_type):
        return json.loads(outcome(caller, body=body, content_type=content_type).body)

    binary = "application/octet-stream"
    assert post(FORM, "multipart/form-data; boundary=b") == [
        5,
        None,
        ["ff", "é.png", binary],
        ["", "1", binary],
        ["6263", "2", "text/plain"],
    ]
    form = "application/x-www-form-urlencoded"
    assert post(b"id=12345678901234567890", form)[1] == "12345678901234567890"
    assert post(b"hello world", form) == ["POST", 11, None]
    assert post(b"verbose", form) == ["POST", 7, ""]
    assert post(b'\xef\xbb\xbf{"id": 1}', "application/problem+json")[1] == 1
    assert post(b"\x1f\x8b", "application/json") == ["POST", 2, None], "it sees the request"


@pytest.mark.parametrize(
    ("takes", "is_as_sent"),
    [("given, {request}", True), ("given", False)],
    ids=["request", "alone"],
)
def test_a_handler_that_takes_the_request_gets_a_form_as_it_was_sent(
    javascript, connect_peer, takes, is_as_sent
):
    code = f"export const handle = ({takes}) => [Buffer.isBuffer(given), given.length, given.n]"
    result = outcome(
        connect_peer(javascript(code)), body=FORM, content_type="multipart/form-data; boundary=b"
    )
    assert json.loads(result.body) == [is_as_sent, len(FORM) if is_as_sent else None, 5]
