"""Runs callers: `python load.py '{"directory": …, "seed": …, …}'`.

The program needs only the package `funker`, so it runs in any function's container. Each caller
makes one call after the other, with arguments from the seed, and records them in the ledger (see
`ledger`).
"""

from __future__ import annotations

import http.client
import json
import math
import multiprocessing
import os
import random
import select
import sys
import threading
import time
import zlib
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from datetime import datetime
from pathlib import Path
from typing import Any

import funker
from funker.client import jobs_api
from funker.client.builtin_request import BuiltinRequest
from funker.client.events import build_event
from funker.client.jobs import FINAL, decode_job_result, send_jobs_request
from funker.client.transport import ticket_policy, ticketed
from funker.client.transport.ticketed import Ticketed

#: Letters in a call's text, without the key.
LENGTHS = (10, 100, 2000)
#: One in this many calls that aren't idempotent gets a streamed result.
STREAM_ONE_IN = 3
#: With more unfinished jobs than this, a client waits for the oldest before it submits the next.
MAX_PENDING_JOBS = 200
#: Jobs of more than this many seconds are long. Clients wait for long jobs after all others.
LONG_S = 5.0
#: Seconds between two attempts while the jobs database is down.
RETRY_DELAY_S = 0.5
#: How an HTTP client's error message starts if the handler has failed as it was asked to.
REQUESTED_FAILURE = "LookupError: "


class Callers:
    """Makes calls as `workload` says. Its keys:

    - directory: of the ledger
    - seed: for the random choices
    - functions: [{name, idempotent}]. Optional keys are `share`, the weight of the function among
      all calls (default: 1), and `takes`, the seconds of each call
    - clients: number of processes (default: 1)
    - callers: threads of each client, which call at the same time
    - seconds: how long to start calls. A file `enough` in the directory ends the load earlier
    - calls: the most calls of all callers together
    - min_calls_per_caller: callers that have made fewer when the load ends go on (default: 0)
    - at_once: instead of `seconds` and `calls`, a list of durations in seconds. Makes one call for
      each duration, all at the same time
    - takes: [least, most] seconds of a call. One call in four takes a random time from the upper
      half of the range, the others take the least
    - pause: the most seconds between two calls of a caller
    - deadline: of each call, in seconds
    """

    def __init__(self, workload: dict[str, Any]) -> None:
        self._workload = workload
        self._calls = os.open(workload["directory"] + "/calls.jsonl", os.O_WRONLY | os.O_APPEND)
        self._stopping = threading.Event()

    def run(self) -> None:
        at_once = self._workload.get("at_once", [])
        number = len(at_once) or self._workload["callers"]
        with ThreadPoolExecutor(number) as threads:
            if at_once:
                rng = random.Random(self._workload["seed"])
                callers = [
                    threads.submit(self._call, str(key), rng, seconds)
                    for key, seconds in enumerate(at_once)
                ]
            else:
                callers = [
                    threads.submit(self._call_repeatedly, caller) for caller in range(number)
                ]
                self._wait(callers)
                self._stopping.set()
        for caller in callers:
            caller.result()

    def record_end(self) -> None:
        """Record the end of the load, after the last outcome."""
        self._record(what="end")

    def _wait(self, callers: list[Future[None]]) -> None:
        """Wait until the time is over, the file `enough` exists, or all calls are made."""
        ends_at, enough = (
            time.monotonic() + self._workload["seconds"],
            self._workload["directory"] + "/enough",
        )
        while time.monotonic() < ends_at and not Path(enough).exists():
            if not wait(callers, 0.2).not_done:
                return

    def _call_repeatedly(self, caller: int) -> None:
        rng = random.Random(f"{self._workload['seed']} {self._workload.get('client', 0)} {caller}")
        max_calls = self._workload.get("calls", math.inf) / self._workload["callers"]
        min_calls = self._workload.get("min_calls_per_caller", 0)
        number = 0
        while number < max_calls and (number < min_calls or not self._stopping.is_set()):
            shortest, longest = self._workload["takes"]
            middle = shortest + (longest - shortest) / 2
            seconds = rng.uniform(middle, longest) if rng.random() < 0.25 else shortest
            self._call(f"{self._workload.get('client', 0)}-{caller}-{number}", rng, seconds)
            number += 1
            self._stopping.wait(rng.uniform(0, self._workload["pause"]))

    def _call(self, key: str, rng: random.Random, seconds: float) -> None:
        functions = self._workload["functions"]
        (function,) = rng.choices(functions, [each.get("share", 1) for each in functions])
        text = rng.choice("abcdef") * rng.choice(LENGTHS) + key
        self._make(function, key, text, round(function.get("takes", seconds), 3))

    def _make(self, function: dict[str, Any], key: str, text: str, seconds: float) -> None:
        # The function's `CallPolicy` says whether its calls are idempotent.
        called = funker.function(function["name"], deadline=self._workload["deadline"])
        self._record_call(key, function["name"], text, idempotent=function["idempotent"])
        arguments = {"key": key, "text": text, "seconds": seconds}
        # A streamed result can't be retried, so idempotent calls would fail with every fault.
        in_parts = not function["idempotent"] and zlib.crc32(key.encode()) % STREAM_ONE_IN == 0
        try:
            value = called(**arguments) if not in_parts else "".join(_chunks_of(called, arguments))
        except funker.CallError as error:
            self._record_error(key, error.fields())
        else:
            self._record(what="outcome", key=key, code="ok", value=value)

    def _record_call(self, key: str, function: str, text: str, *, idempotent: bool) -> None:
        fields = {"function": function, "idempotent": idempotent, "expected": f"{key} {text[::-1]}"}
        self._record(what="operation", key=key, **fields)

    def _record_error(self, key: str, error: dict[str, Any], **more) -> None:
        fields = ("code", "message", "replica", "retry_safe")
        details = {name: error[name] for name in fields if name in error}
        self._record(what="outcome", key=key, **details, **more)

    def _record(self, **event) -> None:
        event.setdefault("at", time.time())
        os.write(self._calls, json.dumps(event).encode() + b"\n")


class Submitters(Callers):
    """Callers that submit jobs and publish events, instead of waiting for each call.

    Entries of `functions` may have two more keys:

    - retries: of each job
    - subscribers: publish events with the type `name`. Maps the name of each subscribed function to
      whether its calls are idempotent
    """

    def __init__(self, workload: dict[str, Any]) -> None:
        super().__init__(workload)
        # Key and ID of each unfinished job: short jobs, and jobs of more than `LONG_S` seconds.
        self._pending: deque[tuple[str, str]] = deque()
        self._long: deque[tuple[str, str]] = deque()
        # Key, ID and final state of each finished job.
        self._ended: deque[tuple[str, str, str]] = deque()

    def run(self) -> None:
        """Submit jobs, wait for all of them, and check that no final state has changed."""
        record_ticket_use(self._calls)
        super().run()
        with ThreadPoolExecutor(self._workload["callers"]) as threads:
            for queue in (self._pending, self._long):
                list(threads.map(self._await, list(queue)))
            list(threads.map(self._record_final_state, self._ended))

    def _make(self, function: dict[str, Any], key: str, text: str, seconds: float) -> None:
        name, arguments = function["name"], {"key": key, "text": text, "seconds": seconds}
        if "subscribers" in function:
            keys = {subscriber: f"{key}@{subscriber}" for subscriber in function["subscribers"]}
            for subscriber, idempotent in function["subscribers"].items():
                self._record_call(keys[subscriber], subscriber, text, idempotent=idempotent)
        else:
            keys = {name: key}
            self._record_call(key, name, text, idempotent=function["idempotent"])
        event = build_event(name, {**arguments, "event": True}, {})
        job = funker.function(name).later(idempotency_key=key, retries=function.get("retries"))
        try:
            if "subscribers" in function:
                (details,) = self._request(jobs_api.publish([event]))
                ids = details["jobs"]
            else:
                ids = {name: self._with_retries(lambda: job.submit(**arguments)).id}
        except funker.CallError as error:
            for own in keys.values():
                self._record_error(own, error.fields())
            return
        queue = self._long if seconds > LONG_S else self._pending
        queue.extend(
            (keys.get(subscriber, f"{key}@{subscriber}"), id) for subscriber, id in ids.items()
        )
        while len(self._pending) > MAX_PENDING_JOBS:
            self._await(self._pending.popleft())

    def _request(self, request: BuiltinRequest[Any]):
        return self._with_retries(lambda: send_jobs_request(request))

    def _with_retries(self, send: Callable[[], Any]):
        """Repeat a request until the job service and its database respond.

        A repetition creates no second job or event.
        """
        while True:
            try:
                return send()
            except funker.QueueFull, funker.DeadlineExceeded:
                time.sleep(RETRY_DELAY_S)

    def _await(self, pending: tuple[str, str]) -> None:
        key, id = pending
        state = self._request(jobs_api.result(id, wait_s=jobs_api.SHORT_POLL_S))["state"]
        while state not in FINAL:
            state = self._request(jobs_api.result(id, wait_s=30.0))["state"]
        self._ended.append((key, id, state))

    def _record_final_state(self, ended: tuple[str, str, str]) -> None:
        key, id, state = ended
        job = self._request(BuiltinRequest("funker.jobs", "inspect", id=id))
        if job["state"] != state:
            self._record(what="outcome", key=key, code=f"{state}, then {job['state']}")
        at = datetime.fromisoformat(job["ended_at"]).timestamp() + 0.001  # whole milliseconds
        try:
            value = decode_job_result(job)
        except funker.CallError as error:
            self._record_error(key, error.fields(), at=at)
        else:
            self._record(what="outcome", key=key, code="ok", value=value, at=at)


def record_ticket_use(ledger: int) -> None:
    """Record each of this process's requests that may use a ticket in the file `ledger`.

    The job service's own count is lost whenever it is killed.
    """
    # Otherwise the share of requests with a ticket would depend on the machine's speed. On a busy
    # machine a handshake exceeds the usual timeout, and the client then routes for seconds.
    ticket_policy.WARM_UP_REQUESTS = 0
    ticketed.CONNECT_TIMEOUT_S = ticket_policy.REPLY_TIMEOUT_S
    run = Ticketed.run

    def recording_run(self: Ticketed, call, routed: Callable[[Any], Any]):
        event = {"what": "job request", "used_ticket": True}

        def route(call):
            event["used_ticket"] = False
            return routed(call)

        outcome = run(self, call, route)
        os.write(ledger, json.dumps(event).encode() + b"\n")
        return outcome

    Ticketed.run = recording_run


class HttpClients(Callers):
    """Callers that send requests to a gateway, each on a keep-alive connection. More keys:

    - gateway: its address, as `HOST:PORT`
    - rare: a list of arguments for the handler. Each is added to one in `one_in` calls

    A call that fails as it was asked to counts as `ok`, with the result from the error's message.
    """

    def __init__(self, workload: dict[str, Any]) -> None:
        super().__init__(workload)
        self._thread = threading.local()

    def _call_repeatedly(self, caller: int) -> None:
        self._thread.connection = http.client.HTTPConnection(self._workload["gateway"], timeout=1)
        try:
            super()._call_repeatedly(caller)
        finally:
            self._thread.connection.close()

    def _make(self, function: dict[str, Any], key: str, text: str, seconds: float) -> None:
        text = text[-100:]  # an error's message must have room for it
        arguments = {"key": key, "text": text, "seconds": seconds}
        index = zlib.crc32(key.encode()) % self._workload["one_in"]
        if index < len(self._workload["rare"]):
            arguments |= self._workload["rare"][index]
        self._record_call(key, function["name"], text, idempotent=function["idempotent"])
        connection = self._connection()
        try:
            path = f"/function/{function['name']}"
            body = json.dumps(arguments).encode()
            headers = {"Content-Type": "application/json"}
            if arguments.get("fails"):  # only a client with a token gets the text of an error
                headers["Authorization"] = f"Bearer {self._workload['token']}"
            connection.request("POST", path, body, headers)
            response = connection.getresponse()
            outcome = _http_outcome(response, response.read().decode())
        except http.client.IncompleteRead as error:
            connection.close()
            outcome = {"code": "stream_broken", "message": repr(error)}
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            outcome = {"code": "connection_lost", "message": repr(error)}
        self._record(what="outcome", key=key, **outcome)

    def _connection(self) -> http.client.HTTPConnection:
        """Return an open connection. Waits for a gateway that is restarting."""
        connection: http.client.HTTPConnection = self._thread.connection
        if connection.sock is not None and select.select([connection.sock], [], [], 0)[0]:
            connection.close()  # the gateway has closed it
        deadline = time.monotonic() + self._workload["deadline"]
        while connection.sock is None:
            try:
                connection.connect()
            except OSError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.05)
        connection.sock.settimeout(self._workload["deadline"])
        return connection


def _http_outcome(response: http.client.HTTPResponse, body: str) -> dict[str, Any]:
    if response.status == http.HTTPStatus.OK:
        is_json = response.headers.get_content_type() == "application/json"
        return {"code": "ok", "value": json.loads(body) if is_json else body}
    error = json.loads(body)
    if error["error"] == "function_error" and error["message"].startswith(REQUESTED_FAILURE):
        return {"code": "ok", "value": error["message"].removeprefix(REQUESTED_FAILURE)}
    return {"code": error["error"], "message": error["message"]}


def main(workload: dict[str, Any]) -> None:
    """Run all clients, each in its own process if the workload has several."""
    kind = Submitters if workload.get("jobs") else HttpClients if "gateway" in workload else Callers
    number = workload.get("clients", 1)
    if number == 1:
        kind(workload).run()
    else:
        calls = workload.get("calls", math.inf) / number
        workloads = [{**workload, "client": client, "calls": calls} for client in range(number)]
        clients = [
            multiprocessing.Process(target=_run, args=(kind, workload), daemon=True)
            for workload in workloads
        ]
        for client in clients:
            client.start()
        for client in clients:
            client.join()
        if any(client.exitcode for client in clients):
            sys.exit("a client has failed")
    kind(workload).record_end()


def _chunks_of(called: funker.Function, arguments: dict[str, Any]) -> Iterator[str]:
    return iter(called.stream(**arguments, in_parts=True))


def _run(kind: type[Callers], workload: dict[str, Any]) -> None:
    kind(workload).run()


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
