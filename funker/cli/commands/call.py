"""`funker call`: makes a single call, or many (`--repeat`) with latency statistics."""

from __future__ import annotations

import contextlib
import itertools
import math
import os
import queue
import select
import stat
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import typer

from funker.backends.release_check import router_release
from funker.cli import call_files, options, output, router_address
from funker.cli.call_body import (
    EMPTY_PAYLOAD,
    Payload,
    from_arguments,
    from_body,
    from_bytes,
    from_data,
    parse_content_type,
)
from funker.cli.exit_codes import UsageError
from funker.cli.output import Format, as_data
from funker.cli.session import Session
from funker.cli.views import result_files, results
from funker.protocol.errors import CallError
from funker.protocol.key_permissions import FILES, is_reserved

if TYPE_CHECKING:
    from funker.client.file_transfer import Run
    from funker.client.transport.base import Transport
    from funker.protocol.messages import Call

#: Seconds without input before the command prints that it is waiting for stdin.
_STDIN_NOTICE_DELAY_S = 1.0
#: Seconds to wait for a cancelled call to finish.
CANCEL_TIMEOUT_S = 3.0
#: Seconds to wait for the job service, which knows the signatures for a client with `--router`.
SIGNATURE_TIMEOUT_S = 15.0


def call(
    ctx: typer.Context,
    name: options.Function,
    arguments: options.Arguments = None,
    data: options.Data = None,
    content_type: options.ContentType = None,
    timeout: options.Timeout = None,
    deadline: Annotated[
        str | None,
        typer.Option(
            envvar="FUNKER_DEADLINE",
            metavar="DURATION",
            help="How long to wait for the response, including time in the queue.",
        ),
    ] = None,
    idempotent: Annotated[
        bool,
        typer.Option("--idempotent", help="Retry if a replica is lost. The call may run twice."),
    ] = False,
    address: Annotated[
        str | None,
        typer.Option(metavar="HOST:PORT", help="Call this replica directly, without Docker."),
    ] = None,
    router: options.Router = None,
    save_to: options.SaveTo = None,
    stream: Annotated[
        bool,
        typer.Option("--stream", help="Stream the response: print each chunk as it arrives."),
    ] = False,
    repeat: Annotated[
        int | None,
        typer.Option(
            metavar="N", min=1, help="Make N calls and print their latency (p50, p90, p99)."
        ),
    ] = None,
    concurrency: Annotated[
        int,
        typer.Option(
            "-c",
            "--concurrency",
            metavar="C",
            min=1,
            help="With --repeat: the number of concurrent calls.",
        ),
    ] = 1,
    verbose: Annotated[
        bool,
        typer.Option("-v", "--verbose", help="Also print the call's id and the replica's name."),
    ] = False,
    format: options.Output = None,
    json: options.Json = False,
) -> None:
    """Call a function and print the response."""
    from funker.client.call_encoding import result_of
    from funker.protocol.messages import Error, Result
    from funker.spec.parse.values import parse_duration

    output_format = options.resolve_format(format, json, default=Format.TABLE)
    if save_to and (stream or repeat):
        raise UsageError(f"--save-to and {'--stream' if stream else '--repeat'} exclude each other")
    connect = files_connector(ctx.obj, router)
    if arguments and address is None and call_files.names_files(arguments):
        arguments = call_files.with_uploads(
            arguments, file_parameters_of(ctx, name, router), connect
        )
    request_body = payload(arguments or [], data, content_type)
    durations = options.without_none(timeout=timeout, deadline=deadline)
    limits = {flag: parse_duration(text, field=flag) for flag, text in durations.items()}
    if stream and repeat is not None:
        raise UsageError("--stream and --repeat exclude each other")
    with transport(ctx.obj, name, address, router) as (connection, full_name):
        new_call = partial(_new_call, full_name, request_body, limits, idempotent=idempotent)
        if repeat is None:
            result = None
            try:
                call_message = new_call()
                if stream:
                    response = results.print_stream(
                        connection, call_message, output_format, body=request_body.chunks
                    )
                else:
                    outcome = connection.begin(call_message, body=request_body.chunks)
                    assert isinstance(outcome, Result | Error)  # streaming wasn't requested
                    response = result = result_of(outcome)
            except CallError as error:
                if verbose and error.id:
                    output.note(f"call {error.id} of {full_name}")
                raise
            if verbose:
                replica = response.replica or "a replica"
                output.note(f"call {call_message.id} of {full_name}, served by {replica}")
            if result:
                result_files.print_with_files(
                    result.body or b"", result.content_type, output_format, connect, save_to
                )
            results.check_status(response, full_name)
            return
        request_body.require_single_message()

        def call_once(cancel: threading.Event) -> None:
            outcome = connection.run(new_call(), cancel=cancel)
            results.check_status(result_of(outcome), full_name)

        samples = _run_load_test(call_once, repeat, concurrency, output_format)
    raise typer.Exit(_exit_code(samples))


def _new_call(
    name: str, request_body: Payload, limits: Mapping[str, Any], *, idempotent: bool
) -> Call:
    """Build a CALL message. `limits` may have "timeout" and "deadline", as durations in seconds.

    An explicit deadline covers a whole streamed result (`firm`), not only its first chunk.
    """
    from funker.client.call_encoding import request

    call = request(
        name, request_body.body, request_body.content_type, idempotent=idempotent, **limits
    )
    return call.replace(upload=request_body.chunks is not None, firm="deadline" in limits)


@contextlib.contextmanager
def transport(
    session: Session, name: str, address: str | None, router: str | None
) -> Iterator[tuple[Transport, str]]:
    """Yield a transport, and the function name to use with it.

    In order of precedence: the replica at `address`, the router at `router` (the `--router`
    option), the backend's own transport.
    """
    if address is None and (endpoint := router_address.address(router)):
        with router_address.connect(endpoint) as routed:
            session.check_release(lambda: router_release(routed))
            yield routed, name
        return
    if address is None and (quick := session.quick_transport(name)):
        with contextlib.closing(quick):
            yield quick, name
        return
    if address is None:
        backend = session.backend()
        if is_reserved(name):  # backends don't list built-in functions
            with backend.transport() as transport:
                yield transport, name
            return
        full_name = backend.find(name).name
        with backend.transport(full_name) as transport:
            yield transport, full_name
        return
    router_address.validate(address, "--address")
    from funker.client.caller_settings import max_body
    from funker.client.transport.direct import Direct

    direct = Direct(address=address, max_body=max_body())
    try:
        yield direct, name
    finally:
        direct.close()


def full_name_of(ctx: typer.Context, name: str, router: str | None) -> str:
    """Resolve a function name through the backend. Raises `FunctionNotFound`.

    With `--router` the name isn't checked, and the job fails later if the function doesn't exist.
    """
    if "://" in name or is_reserved(name) or router_address.address(router):
        return name
    return str(ctx.obj.backend().find(name).name)


def file_parameters_of(
    ctx: typer.Context, name: str, router: str | None
) -> call_files.FileParameters:
    """Return a function's parameters for a `funker.File`. Raises `FunkerError`."""
    from funker.admin import dashboard_api
    from funker.spec import signature

    if is_reserved(name):
        return {}
    if not router_address.address(router):
        return call_files.file_parameters(
            signature.read(ctx.obj.backend().find(name).labels).to_json()
        )
    request = dashboard_api.function(name, minutes=1)
    with files_connector(ctx.obj, router)() as run:
        outcome = run(request.call(deadline=SIGNATURE_TIMEOUT_S, idempotent=True))
    # A call with a text from a file needs no job service. The call itself reports other problems.
    with contextlib.suppress(CallError):
        return call_files.file_parameters(request.result(outcome)["signature"])
    return {}


def files_connector(session: Session, router: str | None) -> call_files.Connect:
    @contextlib.contextmanager
    def connect() -> Iterator[Run]:
        with transport(session, FILES, None, router) as (connection, _):
            yield connection.run

    return connect


def payload(arguments: list[str], data: str | None, content_type: str | None) -> Payload:
    """Build the request body. Raises `UsageError` if arguments are combined with `-d`."""
    explicit_type = None if content_type is None else parse_content_type(content_type)
    if data is not None:
        if arguments:
            raise UsageError(
                f"{arguments[0]!r} and -d exclude each other",
                hint="Send either arguments or a raw body.",
            )
        if data in ("-", "@-"):
            return from_body(sys.stdin.buffer, content_type=explicit_type)
        return from_data(data, content_type=explicit_type)
    if arguments:
        json_body = from_arguments(arguments)
        return json_body._replace(content_type=explicit_type or json_body.content_type)
    if _is_piped():
        piped_body = from_body(sys.stdin.buffer, content_type=explicit_type)
        if piped_body.body or piped_body.chunks:
            return piped_body
    return from_bytes(b"", content_type=explicit_type) if explicit_type else EMPTY_PAYLOAD


def _is_piped() -> bool:
    """Whether stdin is a pipe or a file, not a terminal or /dev/null."""
    try:
        mode = os.fstat(sys.stdin.fileno()).st_mode
    except OSError, ValueError:  # stdin is closed, or has no descriptor
        return False
    if not (stat.S_ISFIFO(mode) or stat.S_ISREG(mode) or stat.S_ISSOCK(mode)):
        return False
    if not select.select([sys.stdin], [], [], _STDIN_NOTICE_DELAY_S)[0]:
        output.note("reading the body from stdin; for a call without a body, add < /dev/null")
    return True


# -- repeated calls ----------------------------------------------------------------------------


def _run_load_test(
    make_call: Callable[[threading.Event], object],
    repeat: int,
    concurrency: int,
    output_format: Format,
) -> list[Sample]:
    """Make the calls and print the statistics, even after Ctrl-C."""
    samples: list[Sample] = []
    started = time.monotonic()
    try:
        with output.progress(print_without_tty=False) as show:

            def finished(sample: Sample) -> None:
                samples.append(sample)
                show(f"{len(samples)} of {repeat} calls")

            run(make_call, repeat=repeat, concurrency=concurrency, on_sample=finished)
    finally:
        summary = summarise(samples, elapsed=time.monotonic() - started)
        first_error = next((sample.error for sample in samples if sample.error), None)
        if first_error is not None:
            output.fail(first_error)
        lines = "".join(f"{line}\n" for line in as_lines(summary))
        output.data(as_data(summary._asdict(), output_format) or lines)
    return samples


def _exit_code(samples: list[Sample]) -> int:
    """Return 0 if all calls succeeded, the exit code common to all failures, or else 1."""
    codes = {sample.error.exit_code for sample in samples if sample.error}
    if len(codes) == 1:
        return codes.pop()
    return 1 if codes else 0


class Sample(NamedTuple):
    """The latency of one call, and its error code ("" on success)."""

    seconds: float
    code: str
    error: CallError | None = None


class Summary(NamedTuple):
    """Statistics of repeated calls. Latencies are in milliseconds, or None if no call succeeded."""

    ok: int
    errors: dict[str, int]
    calls_per_s: float
    p50_ms: float | None
    p90_ms: float | None
    p99_ms: float | None
    max_ms: float | None


def summarise(samples: Sequence[Sample], *, elapsed: float) -> Summary:
    """Compute the counts, the throughput and the latency percentiles.

    Percentiles cover only successful calls: fast rejections would make a function look fast.
    """
    latencies_ms = sorted(sample.seconds * 1000 for sample in samples if not sample.code)
    failed = Counter(sample.code for sample in samples if sample.code)
    return Summary(
        ok=len(latencies_ms),
        errors=dict(sorted(failed.items())),
        calls_per_s=round(len(latencies_ms) / elapsed, 2) if elapsed > 0 else 0.0,
        p50_ms=percentile(latencies_ms, 50),
        p90_ms=percentile(latencies_ms, 90),
        p99_ms=percentile(latencies_ms, 99),
        max_ms=percentile(latencies_ms, 100),
    )


def percentile(ordered: Sequence[float], percent: float) -> float | None:
    """Return the nearest-rank percentile of ascending values."""
    if not ordered:
        return None
    rank = max(1, math.ceil(len(ordered) * percent / 100))
    return round(ordered[rank - 1], 3)


def sample(call: Callable[[], object]) -> Sample:
    started = time.monotonic()
    try:
        call()
    except CallError as error:
        return Sample(time.monotonic() - started, error.code, error)
    return Sample(time.monotonic() - started, "")


def run(
    call: Callable[[threading.Event], object],
    *,
    repeat: int,
    concurrency: int,
    on_sample: Callable[[Sample], None],
) -> None:
    """Make `repeat` calls, `concurrency` at a time. Call `on_sample` for each, in this thread.

    Ctrl-C sets the event that is passed to `call`, and waits for in-flight calls to be cancelled.
    An error other than a `CallError` aborts the run and is re-raised here.
    """
    counter = itertools.count()  # next() is atomic
    outcomes: queue.SimpleQueue[Sample | Exception] = queue.SimpleQueue()
    cancel = threading.Event()

    def caller() -> None:
        while next(counter) < repeat and not cancel.is_set():
            try:
                outcomes.put(sample(lambda: call(cancel)))
            except Exception as error:  # noqa: BLE001  # re-raised in the waiting thread
                outcomes.put(error)
                return

    callers = [
        threading.Thread(target=caller, daemon=True) for _ in range(min(concurrency, repeat))
    ]
    for thread in callers:
        thread.start()
    try:
        for _ in range(repeat):
            outcome = outcomes.get()
            if isinstance(outcome, Exception):
                raise outcome
            on_sample(outcome)
    finally:
        cancel.set()
        for thread in callers:
            thread.join(CANCEL_TIMEOUT_S)


def as_lines(summary: Summary) -> list[str]:
    """Format the statistics as human-readable lines."""
    total = summary.ok + sum(summary.errors.values())
    lines = [f"succeeded  {summary.ok} of {total} ({summary.calls_per_s:g} a second)"]
    percentiles = [
        f"{name.removesuffix('_ms')} {value:.1f}"
        for name, value in summary._asdict().items()
        if name.endswith("_ms") and value is not None
    ]
    if percentiles:
        lines.append(f"ms         {'   '.join(percentiles)}")
    if summary.errors:
        counts = "   ".join(f"{code} {count}" for code, count in summary.errors.items())
        lines.append(f"failed     {counts}")
    return lines
