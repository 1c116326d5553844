"""Uploads, limits and the lifetime of files, with the real client and both databases."""

from __future__ import annotations

import asyncio
import io
import json
import random
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import sqlalchemy as sa

import funker
from funker.client import file_transfer
from funker.client.builtin_request import BuiltinRequest
from funker.jobs.db.schema import bodies, chunks
from funker.jobs.files import requests, rows
from funker.jobs.files.quota import Quota
from funker.jobs.move import transfer
from funker.jobs.queue import step_rows, steps
from funker.jobs.queue.store import NewJob, State, Store, Transition
from funker.jobs.queue.store_thread import StoreThread
from funker.protocol import file_references
from funker.protocol.file_references import CHUNK_BYTES
from funker.protocol.messages import JSON, Call
from funker.service.builtin_function import BuiltinFunction, outcome_of

DATA = random.Random(1).randbytes(10 * CHUNK_BYTES + 5)
LATER = time.time() + 2 * rows.FILE_TTL_S


class Service:
    """`funker.files` and `funker.download`, in an event loop of their own."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.caller = "ada"
        self.requests = 0
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever)
        self.thread.start()
        self.files = requests.Files(StoreThread(store), Quota(store, {}))

    def close(self) -> None:
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()
        self.loop.close()

    def wait(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result()

    def run(self, call: Call):
        self.requests += 1
        kinds = {**requests.FILES_REQUESTS, **requests.DOWNLOAD_REQUESTS}
        function = BuiltinFunction("files", lambda call: self.files.handle(kinds, call), 1)
        return self.wait(outcome_of(function, call.replace(caller=self.caller)))

    def send(self, operation: str, **fields):
        request = BuiltinRequest("funker.files", operation, **fields)
        return request.result(self.run(request.call()))

    def upload(self, data: bytes = b"data"):
        return funker.File(data, name="a.bin").reference(self.run)

    def read(self, reference) -> bytes:
        return funker.File._restore(reference, self.run).read_bytes()

    def sweep(self, now: float = LATER) -> None:
        self.wait(requests.delete_expired(self.files.store_thread, now))

    def rows(self) -> list[int]:
        with self.store.transaction() as connection:
            count = sa.select(sa.func.count())
            return [connection.scalar(count.select_from(table)) for table in (bodies, chunks)]


@pytest.fixture
def service(store: Store) -> Iterator[Service]:
    with closing(Service(store)) as service:
        yield service


@pytest.mark.parametrize("size", [0, 1, CHUNK_BYTES, len(DATA)])
def test_a_file_comes_back_whole_and_nothing_remains_of_it(service: Service, size: int) -> None:
    reference = service.upload(DATA[:size])
    service.sweep(time.time() + rows.FILE_TTL_S - 60)
    assert service.read(reference) == DATA[:size]
    service.sweep()
    assert service.rows() == [0, 0]


def test_reading_a_part_fetches_only_its_chunk(service: Service) -> None:
    file = funker.File._restore(service.upload(DATA), service.run)
    service.requests = 0
    with file.open() as stream:
        stream.seek(-3, io.SEEK_END)
        assert stream.read() == DATA[-3:]
    assert service.requests == 1


def test_the_same_file_of_a_key_is_stored_once_and_another_key_gets_another_secret(service):
    first = service.upload()
    assert service.upload() == first
    assert service.rows() == [1, 1]
    service.caller = "bob"
    assert service.upload()["$file"] != first["$file"]


def test_a_replay_tells_files_apart_by_their_bytes_and_not_by_name_or_key(service: Service):
    def identity(data: bytes, name: str) -> bytes:
        service.caller = name
        reference = funker.File(data, name=name).reference(service.run)
        return file_references.without_names(json.dumps([reference]).encode())

    assert identity(b"a", "ada") == identity(b"a", "bob") != identity(b"b", "bob")


def test_each_request_may_be_repeated(service: Service) -> None:
    def twice(call: Call):
        service.run(call)
        return service.run(call)

    assert service.read(funker.File(DATA).reference(twice)) == DATA
    assert service.rows() == [1, 11]


@pytest.mark.parametrize("limit", ["max_file", "max_total"])
def test_a_file_above_a_limit_is_refused_at_its_first_chunk(service: Service, limit: str) -> None:
    setattr(service.files.quota, limit, len(DATA) - 1)
    with pytest.raises(funker.PayloadTooLarge, match=str(len(DATA) - 1)):
        service.upload(DATA)
    assert service.requests == 1
    with pytest.raises(funker.PayloadTooLarge):  # a stream, whose size nobody knows
        file_transfer.upload(service.run, io.BytesIO(DATA), name="", content_type="a/b", size=0)
    assert service.rows() == [0, 0]
    assert service.read(service.upload(DATA[:-1])) == DATA[:-1]


def test_an_interrupted_upload_leaves_nothing(service: Service) -> None:
    class Interrupted(io.BytesIO):
        def read(self, size=-1):
            if self.tell() > 6 * CHUNK_BYTES:
                raise KeyboardInterrupt
            return super().read(size)

    with pytest.raises(KeyboardInterrupt):
        file_transfer.upload(service.run, Interrupted(DATA), name="", content_type="a/b", size=0)
    assert service.rows() == [0, 0]
    service.send("write", upload="1" * 32, start=0, body=b"the client is killed")
    service.sweep(time.time() + rows.UPLOAD_TTL_S + 1)
    assert service.rows() == [0, 0]


def test_no_key_can_finish_the_upload_of_another(service: Service) -> None:
    service.send("write", upload="1" * 32, start=0, body=b"secret")
    service.caller = "bob"
    with pytest.raises(funker.FunctionError, match="doesn't have all"):
        service.send("finish", upload="1" * 32, start=6, body=b"", digest="0" * 64)


@pytest.mark.parametrize("place", ["input", "large input", "result", "step", "child's result"])
def test_a_file_lives_as_long_as_a_job_refers_to_it(service: Service, place: str) -> None:
    store = service.store
    reference = service.upload()
    body = json.dumps({"padding": " " * 20_000 * (place == "large input"), "a": [reference]})
    contents = {place.removeprefix("large "): body.encode()}
    (id,) = store.add([NewJob("f", contents.get("input", b"{}"))], 1.0)
    (job,) = store.begin([id], 1.0, {})
    steps.complete(store, job, 1.0, name="a", content_type=JSON, body=contents.get("step", b"1"))
    (child,) = store.begin(store.add([NewJob("child", parent=id)], 1.0), 1.0, {})
    step_rows.put(store, None, step_rows.Step(id, "b", "child", child=child.id))
    store.end(child, Transition(State.DONE, answer=contents.get("child's result")), 1.0)
    store.remove([child.id])
    store.end(job, Transition(State.DONE, answer=contents.get("result")), 1.0)
    service.sweep()
    assert service.read(reference) == b"data"
    store.remove([id])
    service.sweep()
    with pytest.raises(funker.FunctionError, match="no such file, or it has expired"):
        service.read(reference)


def test_a_url_works_only_unchanged_and_until_it_expires(service: Service) -> None:
    secret = service.upload()["$file"]
    handle = file_references.handle_of(secret)
    soon, past = int(time.time()) + 60, int(time.time()) - 1

    def download(expires: int, signed: int):
        signature = file_references.signature(secret, signed)
        return service.send("download", file=handle, expires=expires, signature=signature)

    assert download(soon, soon)["body"] == b"data"
    for expires, signed in ((past, past), (soon, past)):
        with pytest.raises(funker.FunctionError, match="no such file"):
            download(expires, signed)


def test_files_move_with_the_jobs(service: Service, tmp_path: Path) -> None:
    reference = service.upload(DATA)
    service.store.add([NewJob("f", json.dumps(reference).encode())], 1.0)
    with closing(Store(str(tmp_path / "other.db"))) as other, closing(Service(other)) as moved:
        transfer.move(service.store, other)
        moved.sweep()
        assert moved.read(reference) == DATA
        transfer.move(other, service.store)
    service.sweep()
    assert service.read(reference) == DATA
