"""A replica's settings and identity, from environment variables and DNS.

FUNKER_FUNCTION   the function's name (the reverse DNS name of the replica's address)
FUNKER_ALIASES    additional names that callers may use, separated by commas
FUNKER_HANDLER    the handler, as `module:callable` (handler:handle)
FUNKER_COMMAND    the program to run instead of a handler, as shell words or a JSON array. The
                  container's arguments can also set it
FUNKER_SECRET_ENV_NAME  a file, absolute or in `/run/secrets`, whose content becomes the variable
                  NAME
FUNKER_SECRET_FILES  the secrets outside of `/run/secrets`, separated by colons, so that errors can
                  mask them
FUNKER_EXEC       a command to run with the secret variables instead of a replica, as shell words or
                  a JSON array
FUNKER_MASK_OUTPUT  with FUNKER_EXEC: any value masks the secrets in the command's output
FUNKER_CONTENT_TYPE  the content type of a program's output (guessed)
FUNKER_SERVER_PORT  the program is an HTTP server on this port, and gets calls as requests
FUNKER_LOOPBACK_ONLY  any value: the server fails to load if it listens on another address than
                  loopback. A deploy sets this for a private app without a separate network
FUNKER_WORKER     `True`, with `none`: the program is a background worker, which gets no calls
FUNKER_RUN_ONCE   any value: a worker's program isn't started again after it exits with status 0
FUNKER_HEALTH_PATH  the path that must return a status below 400 before the server gets requests,
                  as `/PATH` or `HOST/PATH` (`/_/health`, with any status below 500)
FUNKER_HEALTH_INTERVAL  with `none`: how often the server's health path is checked once it is ready
                  (never)
FUNKER_URL_CHECK  with `none`: a request that the server gets once it is ready. Only a deploy sets
                  this, for its preflight replica
FUNKER_STOP_TIMEOUT  with `none`: the time from a server's or a worker's stop signal to its kill
                  (10s)
FUNKER_DRAIN_TIMEOUT  how long running calls may go on after SIGTERM (until SIGKILL; with `none` and
                  a server: FUNKER_TIMEOUT or FUNKER_MAX_STREAM plus 45s, and at least 2m)
FUNKER_JAVASCRIPT  the Node.js executable that runs a JavaScript handler
FUNKER_TIMEOUT    how long a call may run: 500ms, 30s, 5m, 1h (60s)
FUNKER_MAX_STREAM  how long a web server may pause in the middle of a response (15m)
FUNKER_LOAD_TIMEOUT  how long the handler may take to load, or a web server to start (120s)
FUNKER_MAX_BODY   the maximum size of a request body or result, in bytes (16777216)
FUNKER_LISTEN     the ZeroMQ endpoint for PINGs, and for direct calls if the replica has no key
                  (`tcp://*:5570` in a container, else `tcp://127.0.0.1:5570`)
FUNKER_ROUTER     the router, as `host:port`, or `direct` for none. With a key but without a router,
                  a replica gets no calls
                  (`funker-router`, if there is a key)
FUNKER_KEY_FILE   the file with the key for the router (`/run/secrets/funker-client-key`)
FUNKER_URL        the gateway URL through which the function calls other functions
                  (`http://funker-gateway:8080`, if there is a key)
FUNKER_APP_URL    a web app's own URL, for the app to read. A deploy sets it, unless you do
FUNKER_FUNCTION_IMAGE  the image's name, for the call history
FUNKER_HASH_SEED  the function's random seed, which is also its PYTHONHASHSEED unless you set that
FUNKER_REPLICA    the replica's name in results and logs (the task's or the host's name)
FUNKER_ISOLATION  `container`: the replica runs one call and exits. `process`: the replica keeps
                  running, and each call gets a fresh process. `none`: all calls share one process
FUNKER_PRELOAD    `True`, with `process`: the handler's module is imported once for all calls, and
                  each call starts in a directory of its own
FUNKER_SLOTS      with FUNKER_PRELOAD and `none`: how many calls run at once (FUNKER_PRELOAD: one
                  for each CPU that the replica may use; `none`: 1, or 100 for `async def`,
                  JavaScript and HTTP servers)
FUNKER_MAX_CALLS  with `none`: recycle the handler's process after this many calls (never)
FUNKER_MAX_MEMORY  with `none`: recycle the handler's process when it uses this many bytes (never)
FUNKER_ULIMITS    resource limits per call: `as=BYTES,cpu=SECONDS,fsize=BYTES,nofile=N,nproc=N`
FUNKER_WRITABLE   with `process`: paths that calls may write to and share, separated by colons
FUNKER_INTERNET   `False`: the handler gets no sockets, no token and no key
FUNKER_LOG        the log format: `json` or `plain` (`json`; on a terminal `plain`)
FUNKER_LOG_LIMIT  how many bytes a call may log (1048576)
"""

from __future__ import annotations

import contextlib
import math
import os
import re
import socket
import sys
from collections.abc import Mapping
from typing import Any, NamedTuple

from funker.client.caller_settings import router_address
from funker.protocol.call_ledger import Identity
from funker.protocol.defaults import (
    DEFAULT_HANDLER_TIMEOUT_S,
    DEFAULT_HEALTH_PATH,
    DEFAULT_LOAD_TIMEOUT_S,
    DEFAULT_STOP_TIMEOUT_S,
    DEFAULT_STREAM_IDLE_TIMEOUT_S,
    LOOPBACK_ONLY_VARIABLE,
    MAX_SLOTS,
    web_drain_timeout,
)
from funker.protocol.errors import FunkerError
from funker.protocol.http_tokens import credential, http_token
from funker.protocol.key_files import (
    assigned_key_path,
    client_keys,
    find_client_file,
    read_client_keys,
)
from funker.protocol.messages import MAX_BODY, REPLICA_PORT
from funker_runtime import linux

#: Used if FUNKER_HANDLER isn't set.
DEFAULT_HANDLER = "handler:handle"
#: The gateway's address on the swarm's `funker` network.
GATEWAY_URL = "http://funker-gateway:8080"
#: The default limit on a call's log output, in bytes.
DEFAULT_LOG_LIMIT = 1024 * 1024

_SECONDS_PER_UNIT = {"": 1.0, "ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}


class SettingError(Exception):
    """Raised for an invalid variable. The message names it and the expected value."""


class Settings(NamedTuple):
    handler: str = DEFAULT_HANDLER
    timeout: float = DEFAULT_HANDLER_TIMEOUT_S
    max_stream: float = DEFAULT_STREAM_IDLE_TIMEOUT_S
    load_timeout: float = DEFAULT_LOAD_TIMEOUT_S
    max_body: int = MAX_BODY
    listen: str = f"tcp://127.0.0.1:{REPLICA_PORT}"
    router: str = ""
    #: Whether callers may bypass the router. Only a replica without a key allows that.
    direct: bool = True
    log: str = "json"
    log_limit: int = DEFAULT_LOG_LIMIT
    isolation: str = "container"
    #: With `process`: whether the zygote loads the handler, instead of each worker.
    preload: bool = False
    #: 0 means that the kind of handler determines the number.
    slots: int = 1
    #: Thresholds for recycling the handler's process. 0 means no limit.
    max_calls: int = 0
    max_memory: int = 0
    ulimits: Mapping[str, int] = {}
    writable: tuple[str, ...] = ()
    internet: bool = True
    #: The program's HTTP port, or 0 if the program isn't a server.
    server_port: int = 0
    #: Whether the server may listen only on loopback addresses.
    is_loopback_only: bool = False
    #: Whether the program is a background worker, which keeps running and gets no calls.
    is_background_worker: bool = False
    #: The server's readiness probe as `[HOST]/PATH`. Empty for the default.
    health_path: str = ""
    #: Seconds between two health checks of a ready server. 0 for none.
    health_interval: float = 0.0
    #: The request of a deploy's URL check, as JSON. Empty for none.
    url_check: str = ""
    stop_timeout: float = DEFAULT_STOP_TIMEOUT_S
    drain_timeout: float = math.inf

    @property
    def imports_per_call(self) -> bool:
        """Whether each call's forked process imports the handler, and gets an empty /tmp."""
        return self.isolation == "process" and not self.preload

    @property
    def load_timeout_message(self) -> str:
        if self.server_port:
            path = self.health_path or DEFAULT_HEALTH_PATH
            return f"the server wasn't ready within {self.load_timeout:g} s (health check: {path})"
        return f"loading the handler took longer than {self.load_timeout:g} s"

    @property
    def has_long_lived_server(self) -> bool:
        return self.server_port > 0 and self.isolation == "none"

    @property
    def has_long_lived_program(self) -> bool:
        return self.has_long_lived_server or self.is_background_worker

    @property
    def is_in_container(self) -> bool:
        """Whether the replica has its own network namespace, and so listens on all addresses."""
        return self.listen.startswith("tcp://*")

    @property
    def accepts_reservations(self) -> bool:
        """Whether gateways may proxy to the server directly, which would bypass `max_calls`."""
        return self.has_long_lived_server and not self.max_calls


def read_settings(environ: Mapping[str, str]) -> Settings:
    """Read the settings from environment variables. Raises `SettingError`."""
    isolation = _isolation(environ)
    preload = isolation == "process" and _is_on(environ, "FUNKER_PRELOAD")
    settings = Settings(
        handler=environ.get("FUNKER_HANDLER") or DEFAULT_HANDLER,
        timeout=_seconds(environ, "FUNKER_TIMEOUT", DEFAULT_HANDLER_TIMEOUT_S),
        max_stream=_seconds(environ, "FUNKER_MAX_STREAM", DEFAULT_STREAM_IDLE_TIMEOUT_S),
        load_timeout=_seconds(environ, "FUNKER_LOAD_TIMEOUT", DEFAULT_LOAD_TIMEOUT_S),
        max_body=_bytes(environ, "FUNKER_MAX_BODY", MAX_BODY),
        listen=endpoint(environ),
        router=_router(environ),
        direct=not _key_path(environ),
        log=_log(environ),
        log_limit=_bytes(environ, "FUNKER_LOG_LIMIT", DEFAULT_LOG_LIMIT),
        isolation=isolation,
        preload=preload,
        slots=_slots(environ, isolation, preload=preload),
        max_calls=_number(environ, "FUNKER_MAX_CALLS", 0, "a number of calls such as 1000"),
        max_memory=_bytes(environ, "FUNKER_MAX_MEMORY", 0),
        ulimits=_ulimits(environ),
        writable=_writable(environ),
        internet=environ.get("FUNKER_INTERNET", "").lower() in ("", "true", "1", "yes"),
        server_port=_server_port(environ, isolation),
        is_loopback_only=bool(environ.get(LOOPBACK_ONLY_VARIABLE)),
        is_background_worker=_is_background_worker(environ, isolation),
        health_path=environ.get("FUNKER_HEALTH_PATH", ""),
        health_interval=_seconds(environ, "FUNKER_HEALTH_INTERVAL", 0.0),
        url_check=environ.get("FUNKER_URL_CHECK", ""),
        stop_timeout=_seconds(environ, "FUNKER_STOP_TIMEOUT", DEFAULT_STOP_TIMEOUT_S, or_zero=True),
    )
    drain_s = math.inf
    if settings.has_long_lived_server:
        max_stream = settings.max_stream if environ.get("FUNKER_MAX_STREAM") else 0.0
        drain_s = web_drain_timeout(max(settings.timeout, max_stream))
    drain_s = _seconds(environ, "FUNKER_DRAIN_TIMEOUT", drain_s, or_zero=True)
    return settings._replace(drain_timeout=drain_s)


def settings_for_failure(environ: Mapping[str, str]) -> Settings:
    """Return those settings with which a replica can report that another one is invalid."""
    settings = Settings(listen=endpoint(environ))
    with contextlib.suppress(SettingError):  # the invalid one may be the router's or the key's
        settings = settings._replace(router=_router(environ), direct=not _key_path(environ))
    return settings


def own_image() -> str:
    """Return the image of this replica, or "" if it is unknown."""
    return os.environ.get("FUNKER_FUNCTION_IMAGE", "")


def call_timeout_ms(call: Mapping[str, Any]) -> float:
    """Return a call's timeout: the replica's, or the caller's if that is shorter."""
    replica_timeout_ms = 1000 * _seconds(os.environ, "FUNKER_TIMEOUT", DEFAULT_HANDLER_TIMEOUT_S)
    return min(replica_timeout_ms, call.get("timeout_ms") or replica_timeout_ms)


def function_token(environ: Mapping[str, str]) -> str:
    """Return the function's HTTP token, or "" if there is no gateway or no key.

    Raises `Unauthorized`.
    """
    keys = client_keys(environ) if environ.get("FUNKER_URL", GATEWAY_URL) else None
    return http_token(keys.secret.decode()) if keys else ""


def _isolation(environ: Mapping[str, str]) -> str:
    isolation = environ.get("FUNKER_ISOLATION") or "container"
    if isolation not in ("container", "process", "none"):
        raise SettingError(
            f"FUNKER_ISOLATION: expected container, process or none, got {isolation!r}"
        )
    if isolation != "container" and not linux.LINUX:
        raise SettingError(f"FUNKER_ISOLATION: `{isolation}` needs Linux; use `container`")
    return isolation


def _slots(environ: Mapping[str, str], isolation: str, *, preload: bool) -> int:
    if isolation == "container":
        return 1
    text = environ.get("FUNKER_SLOTS", "")
    if isolation == "process" and not preload:
        if text not in ("", "1"):
            raise SettingError("FUNKER_SLOTS: `process` has one slot, unless FUNKER_PRELOAD=True")
        return 1
    if not text:
        return _cpus() if preload else 0
    if not (re.fullmatch(r"[0-9]{1,4}", text) and 1 <= int(text) <= MAX_SLOTS):
        raise SettingError(f"FUNKER_SLOTS: expected a number from 1 to {MAX_SLOTS}, got {text!r}")
    return int(text)


def _cpus() -> int:
    """Return the CPUs available to this process, given its affinity and cgroup quota."""
    cpus = len(os.sched_getaffinity(0))
    with contextlib.suppress(OSError, ValueError), open("/sys/fs/cgroup/cpu.max") as file:
        quota, period = file.read().split()
        cpus = min(cpus, math.ceil(int(quota) / int(period)))  # "max" isn't a number
    return max(1, cpus)


def _ulimits(environ: Mapping[str, str]) -> Mapping[str, int]:
    if not (text := environ.get("FUNKER_ULIMITS")):
        return {}
    from funker_runtime import rlimits  # imported lazily: most functions have no limits

    try:
        return rlimits.parse(text)
    except ValueError as error:
        raise SettingError(f"FUNKER_ULIMITS: {error}") from None


def _writable(environ: Mapping[str, str]) -> tuple[str, ...]:
    paths = tuple(filter(None, environ.get("FUNKER_WRITABLE", "").split(":")))
    for path in paths:
        if not path.startswith("/"):
            raise SettingError(f"FUNKER_WRITABLE: expected absolute paths, got {path!r}")
    return paths


def _server_port(environ: Mapping[str, str], isolation: str) -> int:
    if not (text := environ.get("FUNKER_SERVER_PORT")):
        return 0
    if not (re.fullmatch(r"[0-9]{1,5}", text) and 0 < int(text) < 65536):
        raise SettingError(f"FUNKER_SERVER_PORT: expected a port such as 8080, got {text!r}")
    if isolation == "process":
        raise SettingError(
            "isolation `process`: HTTP servers can't share a port (FUNKER_SERVER_PORT); "
            "use `none` or `container`"
        )
    return int(text)


def _is_background_worker(environ: Mapping[str, str], isolation: str) -> bool:
    if not _is_on(environ, "FUNKER_WORKER"):
        return False
    if isolation != "none" or environ.get("FUNKER_SERVER_PORT"):
        raise SettingError("FUNKER_WORKER needs FUNKER_ISOLATION=none, and no FUNKER_SERVER_PORT")
    return True


def _is_on(environ: Mapping[str, str], name: str) -> bool:
    return environ.get(name, "").lower() not in ("", "false", "0")


def _log(environ: Mapping[str, str]) -> str:
    log_format = environ.get("FUNKER_LOG") or ("plain" if os.isatty(1) else "json")
    if log_format not in ("json", "plain"):
        raise SettingError(f"FUNKER_LOG: expected json or plain, got {log_format!r}")
    return log_format


def _key_path(environ: Mapping[str, str]) -> str:
    """Return the path of the replica's key file, which may be unreadable, or "" if it has none."""
    if path := assigned_key_path(environ):
        return path
    # The local controller's key is the user's. It is the replica's only if that joins the router.
    file = find_client_file(environ) if environ.get("FUNKER_ROUTER") != "direct" else None
    return file.path if file else ""


def _router(environ: Mapping[str, str]) -> str:
    try:
        # Validate now, so that callers learn of a missing or invalid key file.
        if path := _key_path(environ):
            read_client_keys(path)
        address = router_address(environ)
    except FunkerError as error:
        raise SettingError(f"{error.message}: {error.hint}" if error.hint else str(error)) from None
    # A local preflight replica may call other functions, but must not receive calls.
    return "" if environ.get("FUNKER_TRIAL") else address


def endpoint(environ: Mapping[str, str]) -> str:
    """Return the endpoint to listen on. Never raises, so other setting errors can reach callers."""
    host = "*" if _in_container() else "127.0.0.1"
    return environ.get("FUNKER_LISTEN") or f"tcp://{host}:{REPLICA_PORT}"


def identity(environ: Mapping[str, str], default: str, token: str = "") -> Identity:
    """Return the replica's names, session and image.

    Without FUNKER_FUNCTION, the name comes from a reverse DNS lookup, because stack files don't
    pass a service its own name. Knowing the name keeps a function that has inherited another's
    address from serving that function's calls.
    """
    function = environ.get("FUNKER_FUNCTION", "")
    replica = environ.get("FUNKER_REPLICA", "")
    if not function:
        from funker.protocol import dns  # most replicas have FUNKER_FUNCTION

        dns_name = dns.wait_for_container_name()
        function, _, rest = dns_name.partition(".")
        # The DNS name is service.slot.task.network in a swarm, and container.network elsewhere.
        replica = replica or (".".join(dns_name.split(".")[:3]) if rest.count(".") > 1 else "")
    function = function or default
    aliases = [alias.strip() for alias in environ.get("FUNKER_ALIASES", "").split(",")]
    return Identity(
        function=function,
        names=tuple(dict.fromkeys([function, *_short_names(function), *filter(None, aliases)])),
        replica=replica or socket.gethostname(),
        session=os.urandom(16).hex(),
        node=environ.get("FUNKER_NODE", ""),
        version=environ.get("FUNKER_VERSION", ""),
        image=environ.get("FUNKER_FUNCTION_IMAGE", ""),
        credential=credential(token) if token else "",
    )


def _short_names(function: str) -> list[str]:
    """Return the network aliases of a service. In the stack `shop`, `shop_add` is also `add`."""
    return [
        function[index + 1 :]
        for index, char in enumerate(function)
        if char == "_" and function[index + 1 :]
    ]


def _in_container() -> bool:
    return os.path.exists("/.dockerenv")  # noqa: PTH110 - pathlib costs 5 ms of the start


def _seconds(
    environ: Mapping[str, str], name: str, default: float, *, or_zero: bool = False
) -> float:
    if not (text := environ.get(name)):
        return default
    match = re.fullmatch(r"\s*([0-9.]+)\s*(ms|s|m|h|)\s*", text)
    try:
        seconds = float(match[1]) * _SECONDS_PER_UNIT[match[2]] if match else math.nan
    except ValueError:
        seconds = math.nan
    if not (0 < seconds < math.inf or (or_zero and seconds == 0)):
        raise SettingError(f"{name}: expected a time such as 500ms, 30s or 5m, got {text!r}")
    return seconds


def _bytes(environ: Mapping[str, str], name: str, default: int) -> int:
    return _number(environ, name, default, "a number of bytes such as 16777216")


def _number(environ: Mapping[str, str], name: str, default: int, expected: str) -> int:
    if not (text := environ.get(name)):
        return default
    match = re.fullmatch(r"\s*([0-9]{1,18})\s*", text)  # 18 digits fit a 64-bit socket option
    if match is None or int(match[1]) == 0:
        raise SettingError(f"{name}: expected {expected}, got {text!r}")
    return int(match[1])


def command() -> list[str] | str:
    """Return the program that runs instead of a handler, as words or as text. Empty for none."""
    return sys.argv[1:] or os.environ.get("FUNKER_COMMAND", "")
