"""Measures the router's own cost: calls per second, memory, and fairness between functions.

throughput  all six messages of a short call (CALL, RESULT, ACK, each in and out), with echo peers
            instead of replicas, compared with a bare forwarder in Python that moves the same
            messages between the same peers
memory      per queued call, and per idle replica
fairness    the latency of one function while 10,000 calls are queued for another

Needs no engine. The router (or the forwarder) is one process, and all its peers are another (two
for fairness). They use TCP on the loopback interface.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import zmq

from benchmarks.report import Report, at_least_times, at_most, main, percentile
from benchmarks.rig.processes import free_port

#: Calls per measurement, calls before it that don't count, and open calls at a time.
CALLS, WARM_UP, WINDOW = 30_000, 3_000, 64
CALLERS = 8
#: The least total of replicas. Each takes one call at a time.
REPLICAS = 64
FUNCTIONS = (1, 100, 1000)
#: Calls that wait for one function while another is measured, and the seconds that each takes.
WAITING, BUSY_S = 10_000, 0.01
#: Calls to time, seconds before each, and rounds. In a single round, the 99 % depend on the
#: scheduler as much as on the router, so the median round counts.
PROBES, PAUSE_S, ROUNDS = 400, 0.002, 9
IDLE_REPLICAS = 1000
#: Target: calls per second with one function, as a ratio to the bare forwarder's.
MIN_RATE_RATIO = 0.41
WAIT_TIMEOUT_S = 60.0


def measure(report: Report) -> None:
    for functions in FUNCTIONS:
        throughput(report, functions)
    throughput(report, FUNCTIONS[0], curve=True)
    memory(report)
    fairness(report)


def throughput(report: Report, functions: int, *, curve: bool = False) -> None:
    per_function = -(-REPLICAS // functions)
    replicas = {f"f{n}": per_function for n in range(functions)}
    with forwarder(replicas) as target, peers(target, replicas, pings=False) as callers:
        floor, floor_cpu = measure_rate(target, callers)
    with router(curve=curve) as target, peers(target, replicas) as callers:
        calls, cpu = measure_rate(target, callers)
    what = (
        f"{functions} function{'s' if functions > 1 else ''}, {functions * per_function} replicas"
    )
    what += ", CURVE" if curve else ""
    has_target = functions == 1 and not curve
    report.add(
        f"{what}: calls through the router",
        calls,
        "per second",
        floor=floor,
        floor_is="bare ROUTER forwarder in Python, the same six messages" + ", no CURVE" * curve,
        target=at_least_times(MIN_RATE_RATIO, floor) if has_target else None,
    )
    report.add(
        f"{what}: CPU time of the router for a call",
        cpu,
        "µs",
        floor=floor_cpu,
        floor_is="the forwarder's",
    )


def measure_rate(target: Server, callers: Process) -> tuple[float, float]:
    """Return the calls per second, and the server's CPU time per call in µs."""
    callers.request(calls=WARM_UP, window=WINDOW)
    before = target.cpu_s()
    seconds = callers.request(calls=CALLS, window=WINDOW)["seconds"]
    return CALLS / seconds, (target.cpu_s() - before) / CALLS * 1e6


def memory(report: Report) -> None:
    with router() as target:
        target.settle()
        before = target.memory()
        with peers(target, {"idle": IDLE_REPLICAS}):
            target.settle(free=IDLE_REPLICAS)
            idle = target.memory() - before
    report.add("idle replica, memory of the router", idle / IDLE_REPLICAS / 1024, "KiB")
    with router() as target, peers(target, {"none": 0}, body_bytes=100) as callers:
        before = target.memory()
        callers.request(queue=WAITING)
        target.settle(queued=WAITING)
        waiting = target.memory() - before
    report.add("queued call of 100 bytes, memory of the router", waiting / WAITING / 1024, "KiB")


def fairness(report: Report) -> None:
    with router() as target, peers(target, {"quick": 1}, callers=1, prefix="q") as probe:
        probe.request(calls=PROBES, pause_s=PAUSE_S)
        alone = rounds(probe)
        with peers(target, {"slow": 4}, delay_s=BUSY_S, prefix="s") as crowd:
            crowd.request(queue=WAITING, serve_s=WAIT_TIMEOUT_S)
            target.settle(queued=WAITING // 2)
            beside = rounds(probe)
            crowd.kill()
    for percent in (50, 99):
        floor = typical(alone, percent)
        report.add(
            f"a call beside {WAITING:,} that wait for another function, {percent} %",
            typical(beside, percent),
            "ms",
            floor=floor,
            floor_is="with nothing beside",
            target=at_most(2 * floor, "twice the time with an empty queue")
            if percent == 99
            else None,
        )


def rounds(probe: Process) -> list[list[float]]:
    """Return the latencies of each round in ms."""
    return [probe.request(calls=PROBES, pause_s=PAUSE_S)["latencies_ms"] for _ in range(ROUNDS)]


def typical(latencies: list[list[float]], percent: float) -> float:
    """Return this percentile of the median round."""
    return percentile([percentile(one_round, percent) for one_round in latencies], 50)


def cpu_s(pid: int) -> float:
    """Return the CPU time of a process so far."""
    # As `clock_getcpuclockid`, which Python lacks. /proc only counts in steps of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


class Address(NamedTuple):
    """Where peers find a router that this module didn't start."""

    url: str
    key_file: str


class Process:
    """A child process that prints a line when ready."""

    def __init__(self, *command: str, ready_stream: str, env: dict[str, str] | None = None) -> None:
        self._child: subprocess.Popen[str] = subprocess.Popen(
            [sys.executable, "-m", *command],
            stdin=subprocess.PIPE,
            env={**os.environ, **(env or {})},
            text=True,
            **{ready_stream: subprocess.PIPE},  # type: ignore[call-overload]
        )
        self._output = getattr(self._child, ready_stream)
        first = self._output.readline()
        if not first:
            raise RuntimeError(f"{command[0]} ended with status {self._child.wait()}")

    def request(self, **command: Any) -> Any:
        """Send a command to echo peers, and return their reply."""
        self.send(**command)
        return json.loads(self._output.readline())

    def send(self, **command: Any) -> None:
        """Send a command to echo peers, and don't wait until it is done."""
        assert self._child.stdin is not None
        self._child.stdin.write(json.dumps(command) + "\n")
        self._child.stdin.flush()

    @property
    def pid(self) -> int:
        return self._child.pid

    def cpu_s(self) -> float:
        return cpu_s(self.pid)

    def memory(self) -> int:
        """Return the bytes of memory that the process doesn't share."""
        lines = Path(f"/proc/{self._child.pid}/smaps_rollup").read_text().splitlines()
        return sum(int(line.split()[1]) << 10 for line in lines if line.startswith("Private_"))

    def kill(self) -> None:
        self._child.send_signal(signal.SIGKILL)
        self._child.communicate()


class Server(Process):
    """The router or the forwarder, listening at `url`."""

    def __init__(
        self, url: str, *command: str, key_file: str = "", env: dict[str, str] | None = None
    ) -> None:
        super().__init__(*command, ready_stream="stderr", env=env)
        self.url = url
        self.key_file = key_file

    def settle(self, **wanted: int) -> None:
        """Wait until the router reports at least these numbers, such as queued=10 or free=100."""
        with zmq.Context() as context, context.socket(zmq.DEALER) as sock:
            sock.linger = 0
            sock.connect(self.url)
            for _ in range(round(WAIT_TIMEOUT_S / 0.1)):
                sock.send_multipart([b"QUERY", b'{"number":1,"what":"status"}'])
                functions = json.loads(sock.recv_multipart()[2])["functions"].values()
                if all(sum(f[what] for f in functions) >= n for what, n in wanted.items()):
                    return
                sock.poll(100)
        raise TimeoutError(f"waited {WAIT_TIMEOUT_S:g} s in vain for {wanted}")


@contextlib.contextmanager
def router(*, curve: bool = False) -> Iterator[Server]:
    url = f"tcp://127.0.0.1:{free_port()}"
    with tempfile.TemporaryDirectory() as directory:
        control = f"ipc://{directory}/control"
        env = {"FUNKER_LISTEN": url, "FUNKER_CONTROL": control, "FUNKER_INSECURE": "1"}
        client_file = ""
        if curve:
            router_file, client_file = key_files(Path(directory))
            env |= {"FUNKER_INSECURE": "", "FUNKER_ROUTER_KEY_FILE": router_file}
        server = Server(url, "funker.router", key_file=client_file, env=env)
        try:
            yield server
        finally:
            server.kill()


@contextlib.contextmanager
def forwarder(replicas: dict[str, int]) -> Iterator[Server]:
    url = f"tcp://127.0.0.1:{free_port()}"
    names = [f"R.{function}.{n}" for function, number in replicas.items() for n in range(number)]
    server = Server(url, "benchmarks.echo.forwarder", url, str(CALLERS), *names)
    try:
        yield server
    finally:
        server.kill()


@contextlib.contextmanager
def peers(target: Server | Address, replicas: dict[str, int], **options: Any) -> Iterator[Process]:
    arguments = {"url": target.url, "key_file": target.key_file, "callers": CALLERS}
    arguments |= {"replicas": replicas, **options}
    process = Process("benchmarks.echo.peers", json.dumps(arguments), ready_stream="stdout")
    try:
        yield process
    finally:
        process.kill()


def key_files(directory: Path) -> tuple[str, str]:
    (public, secret) = zmq.curve_keypair()
    (client, client_secret) = zmq.curve_keypair()
    keys = {"ROUTER_PUBLIC": public, "ROUTER_SECRET": secret}
    clients = {"CLIENT_PUBLIC": client, "CLIENT_SECRET": client_secret}
    for name in ("router", "client"):
        lines = [f"{key}={value.decode()}\n" for key, value in (keys | clients).items()]
        (directory / name).write_text("".join(lines))
    return str(directory / "router"), str(directory / "client")


if __name__ == "__main__":
    main("router", measure)
