"""The settings of a function: `FunctionConfig` before its image is built, `FunctionSpec` after.

Both are the same for every backend. Mistakes are `SpecError`s with the field and the remedy, raised
before anything is built or deployed.
"""

from __future__ import annotations

import re
from typing import Annotated, Any, Self

from pydantic import (
    BeforeValidator,
    Field,
    PositiveInt,
    SerializerFunctionWrapHandler,
    ValidationInfo,
    model_serializer,
    model_validator,
)

from funker.protocol.call_ledger import HOLD_S
from funker.protocol.defaults import MAX_SLOTS, TIMEOUT_S
from funker.protocol.key_permissions import ALL
from funker.spec.attachments import Config, Mount, Network, Secret, Value
from funker.spec.parse.values import (
    MAX_WAIT_S,
    SpecError,
    check_constraint,
    check_name,
    parse_capabilities,
    parse_duration,
    parse_patterns,
    parse_size,
)
from funker.spec.policies.call_policy import CallPolicy
from funker.spec.policies.scale_policy import ScalePolicy
from funker.spec.policies.schedule import Schedule
from funker.spec.policies.triggers import Triggers
from funker.spec.reserved_variables import PORT_VARIABLE, check_variables
from funker.spec.resource_limits import Ulimit, parse_generic_resources, parse_ulimits
from funker.spec.route import Address, parse_origins
from funker.spec.settings_table import Isolation, Tool

#: Seconds that a replica may need to stop after its time-out: outcomes wait for the caller to
#: acknowledge them, and the rest takes 5 s.
GRACE = HOLD_S + 5
#: Processes and threads of one replica's container. Honest code needs far fewer, although a library
#: may start a thread for each CPU in each slot; a machine has far more.
DEFAULT_PIDS = 4096
#: One day. Every update waits until old replicas have stopped.
MAX_TIMEOUT = 86_400.0
#: Seconds after a deploy in which a crash loop rolls the function back.
WATCH_S = 300.0

_MIN_MEMORY = 6 * 1024 * 1024  # bytes; the engine refuses less
_RESERVED_LABELS = ("funker.", "com.docker.")


def _seconds(value: str | float, field: ValidationInfo) -> float:
    return parse_duration(value, field=_option(field))


def _seconds_or_none(value: str | float | None, field: ValidationInfo) -> float | None:
    return None if value is None else _seconds(value, field)


def parse_watch(value: str | float) -> float:
    """Return the seconds of a watch period: 0 for `off`. Raises `SpecError`."""
    if str(value).lower() in ("off", "false"):  # YAML 1.1 reads `off` as false
        return 0.0
    return parse_duration(value, field="watch", most=MAX_WAIT_S)


def _bytes(value: str | int | None, field: ValidationInfo) -> int | None:
    return None if value is None else parse_size(value, field=_option(field))


def _option(field: ValidationInfo) -> str:
    return str(field.field_name).replace("_", "-")


Duration = Annotated[float | None, BeforeValidator(_seconds_or_none)]
Size = Annotated[int | None, BeforeValidator(_bytes)]


class FunctionSettings(Value):
    """How a function runs, wherever its code comes from.

    Fields take Docker's spellings, too: `timeout="1m"`, `limit_memory="64m"`, `secrets=["db"]`.
    Raises `SpecError`.
    """

    #: Also the name of the service.
    name: str = ""
    #: Seconds.
    timeout: Annotated[float, BeforeValidator(_seconds)] = Field(
        default=TIMEOUT_S, gt=0, le=MAX_TIMEOUT
    )
    #: Seconds from the first part of a streamed answer to its end. None: 15 minutes, but only
    #: `timeout` once the replica has to stop.
    max_stream: Duration = Field(default=None, gt=0, le=MAX_TIMEOUT)
    #: With `scale`: how many to start with.
    replicas: int = Field(default=1, ge=0, le=10_000)
    #: None: the number of replicas is fixed.
    scale: ScalePolicy | None = None
    #: Seconds after a deploy in which a crash loop rolls the function back. 0: never.
    watch: Annotated[float, BeforeValidator(parse_watch)] = Field(default=WATCH_S, ge=0)
    calls: CallPolicy = CallPolicy()
    triggers: Triggers = Triggers()
    #: Patterns of function names.
    may_call: Annotated[
        tuple[str, ...], BeforeValidator(lambda value: parse_patterns(value, field="may-call"))
    ] = ALL
    #: The port of a web server, which gets calls as requests. None: the function isn't a server.
    port: int | None = Field(default=None, ge=1, le=65535)
    #: Whether each call gets a fresh container, a fresh process, or neither.
    isolation: Isolation = "container"
    #: Calls that a replica runs at once. None: with isolation `process`, one for each CPU; with
    #: `none`, as many as suit the handler.
    slots: int | None = Field(default=None, ge=1, le=MAX_SLOTS)
    #: With isolation `none`: replaces the process after so many calls, or when it uses so many
    #: bytes.
    max_calls: int | None = Field(default=None, ge=1)
    max_memory: Size = Field(default=None, gt=0)
    #: Of the process that runs a call.
    ulimits: Annotated[dict[Ulimit, int], BeforeValidator(parse_ulimits)] = Field(
        default_factory=dict
    )
    #: With isolation `process`: paths that calls may write to and share, besides the mounts.
    writable: tuple[str, ...] = ()
    #: Whether the function may use sockets.
    internet: bool = True
    #: Whether anyone may call the function over HTTP without a token.
    public: bool = False
    #: Requests for this host name, below this path, go to the function.
    http_host: str = ""
    http_path: str = ""
    #: Sites whose pages may call the function from a browser.
    allow_origins: Annotated[tuple[str, ...], BeforeValidator(parse_origins)] = ()
    env: dict[str, str] = Field(default_factory=dict)
    secrets: tuple[Secret, ...] = ()
    configs: tuple[Config, ...] = ()
    mounts: tuple[Mount, ...] = ()
    networks: tuple[Network, ...] = ()
    constraints: tuple[str, ...] = ()
    #: CPUs, like 0.5.
    limit_cpu: float | None = Field(default=None, gt=0)
    reserve_cpu: float | None = Field(default=None, gt=0)
    #: Bytes.
    limit_memory: Size = None
    reserve_memory: Size = None
    #: Units of each resource that a replica needs, like GPUs.
    generic_resources: Annotated[
        dict[str, PositiveInt], BeforeValidator(parse_generic_resources)
    ] = Field(default_factory=dict)
    #: Set on the service, not on containers: a new label restarts nothing.
    labels: dict[str, str] = Field(default_factory=dict)
    #: Whether the image is mounted read-only, with a tmpfs on /tmp. Ignored with `writable`.
    read_only: bool = True
    #: `NAME|UID[:GROUP]`. Empty: the image's user, unless that is root.
    user: str = ""
    #: Linux capabilities, like `CAP_NET_RAW`. Replicas have no others.
    cap_add: Annotated[tuple[str, ...], BeforeValidator(parse_capabilities)] = ()
    #: Processes and threads of a replica's container. 0: no limit.
    limit_pids: int = Field(default=DEFAULT_PIDS, ge=0)
    #: `module:callable`. Empty: the source or the image decides.
    handler: str = ""
    #: Bytes of the largest body. None: the protocol's default.
    max_body: Size = Field(default=None, gt=0)

    @property
    def aliases(self) -> tuple[str, ...]:
        """The function's other names on its networks, sorted."""
        return tuple(sorted({alias for network in self.networks for alias in network.aliases}))

    @property
    def stop_grace(self) -> float:
        """Seconds from SIGTERM to SIGKILL."""
        return max(self.timeout, self.max_stream or 0) + GRACE

    @property
    def address(self) -> Address | None:
        """The host name and path at which the gateway serves the function."""
        return Address.read({"host": self.http_host, "path": self.http_path})

    def changed(self, **fields: Any) -> Self:
        """Return a copy with other values in these fields, checked again."""
        return type(self)(**{**dict(self), **fields})

    @model_serializer(mode="wrap")
    def _without_default_watch(self, serialize: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Leave out the default, because earlier releases refuse stored specs with this field."""
        fields: dict[str, Any] = serialize(self)
        if self.watch == WATCH_S:
            fields.pop("watch", None)
        return fields

    @model_validator(mode="after")
    def _fits_together(self) -> Self:
        check_variables(self.env)
        if self.port is not None and PORT_VARIABLE in self.env:
            raise SpecError("env", f"{PORT_VARIABLE} and a port exclude each other")
        self._check_memory()
        self._check_http()
        for constraint in self.constraints:
            check_constraint(constraint)
        for label in self.labels:
            if label.startswith(_RESERVED_LABELS):
                raise SpecError(
                    "label",
                    f"{label} is reserved",
                    hint="Leave it out. Funker sets its labels from options like `--min`.",
                )
        self._check_isolation()
        targets = [mount.target for mount in self.mounts]
        for target in targets:
            if targets.count(target) > 1:
                raise SpecError("mount", f"{target} is mounted twice", hint="Leave one out.")
        return self

    def _check_http(self) -> None:
        if self.http_host and not re.fullmatch(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?", self.http_host):
            hint = "Write the name in lower case and without a port: `shop.example.com`."
            raise SpecError("http-host", f'"{self.http_host}" isn\'t a host name', hint=hint)
        if self.http_path and not re.fullmatch(r"(/[-\w.~%]+)+", self.http_path, re.ASCII):
            hint = "Write it like `/shop`."
            raise SpecError("http-path", f'"{self.http_path}" isn\'t a path', hint=hint)
        if self.http_path and not self.http_host:
            hint = "Add `--http-host`. Without a host name the URL is /function/NAME."
            raise SpecError("http-path", "a path needs a host name", hint=hint)

    def _check_isolation(self) -> None:
        if self.slots is not None and self.isolation == "container":
            raise SpecError(
                "slots",
                "with isolation `container` a replica runs one call at a time",
                hint="Add `--isolation process` or `--isolation none`, or leave it out.",
            )
        for field in ("max_calls", "max_memory"):
            if getattr(self, field) is not None and self.isolation != "none":
                raise SpecError(
                    field.replace("_", "-"),
                    f"with isolation `{self.isolation}` each call has a process of its own",
                    hint="Add `--isolation none`, or leave it out.",
                )
        if "cpu" in self.ulimits and self.isolation == "none":
            raise SpecError(
                "ulimit",
                "with isolation `none` all calls share a process, so cpu would limit their sum",
                hint="Use `--timeout` or `--max-calls`.",
            )
        if self.writable and self.isolation != "process":
            raise SpecError(
                "writable",
                f"with isolation `{self.isolation}` calls may write wherever their user can",
                hint="Add `--isolation process`, or leave it out.",
            )
        if not self.internet and (self.isolation == "none" or self.port is not None):
            raise SpecError(
                "internet",
                "web servers, and functions with isolation `none`, need their sockets",
                hint="Choose `--isolation process` or `container`, without `--port`.",
            )
        for path in self.writable:
            if not path.startswith("/") or ":" in path:
                raise SpecError("writable", f'"{path}" isn\'t an absolute path without colons')

    def _check_memory(self) -> None:
        limit = self.limit_memory
        reserve = self.reserve_memory
        for field, size in {"limit-memory": limit, "max-memory": self.max_memory}.items():
            if size is not None and size < _MIN_MEMORY:
                raise SpecError(field, f"{size} bytes are too few", hint="Give at least 6m.")
        if limit is not None and reserve is not None and reserve > limit:
            raise SpecError(
                "reserve-memory",
                f"{reserve} bytes are more than the limit of {limit}",
                hint="Reserve less, or raise `--limit-memory`.",
            )


class FunctionSpec(FunctionSettings):
    """A function with its image, ready to deploy on any backend. Raises `SpecError`."""

    #: `sha256:...` for a local image, or `repository@sha256:...`. Never a tag: the engine would
    #: look it up each time a task starts.
    image: str
    #: The readable name, kept as a label.
    image_name: str = ""
    #: `os/architecture`. Only such nodes run the function. Empty: any.
    platform: str = ""

    @model_validator(mode="after")
    def _is_named(self) -> Self:
        check_name(self.name)
        if "sha256:" not in self.image:
            raise SpecError(
                "image",
                f'"{self.image}" isn\'t a digest',
                hint="Give an image ID (`sha256:...`) or a pushed image (`name@sha256:...`).",
            )
        if self.platform and self.platform.count("/") not in (1, 2):
            raise SpecError("platform", f'"{self.platform}" isn\'t like `linux/amd64`')
        return self


class FunctionConfig(FunctionSettings):
    """A function as its user describes it, with the options of `funker deploy`.

    The name may come from the source. Raises `SpecError`.
    """

    #: A directory, a file or a git address.
    source: str | None = None
    #: An existing function's image, by any of its names.
    image: str | None = None
    #: `python`, `exec` or `node`, and the command to run. None: the source's files decide.
    runtime: str | None = None
    command: str | None = None
    #: The image to build on. None: the runtime's own.
    base: str | None = None
    #: The registry to push to: `HOST[/PATH]`. None: the controller's.
    registry: str | None = None
    #: Calls that a new version must answer before serving: `x=1 y=2 => 3`.
    checks: tuple[str, ...] = ()
    #: For language models and forms. The deploy writes these into the label with the parameters.
    tool: Tool = "on"
    description: str = ""
    parameters: tuple[str, ...] = ()

    @model_validator(mode="after")
    def _has_one_origin(self) -> Self:
        if self.name:
            check_name(self.name)
        if (self.source is None) == (self.image is None):
            raise SpecError("source", "a function needs either a source or an existing image")
        return self

    @model_validator(mode="after")
    def _runs_soon(self) -> Self:
        # A function that is already deployed stays usable, so `FunctionSpec` doesn't check this.
        schedule = self.triggers.schedule
        if schedule and (Schedule(schedule).after(0) or 0) > MAX_WAIT_S:
            hint = "Write it like `@every 30s`. Plain numbers are seconds."
            raise SpecError("schedule", f'"{schedule}" waits for more than 50 years', hint=hint)
        return self

    def with_image(
        self, image: str, *, name: str, image_name: str = "", platform: str = ""
    ) -> FunctionSpec:
        """Return the spec to deploy once the image exists."""
        settings = {field: getattr(self, field) for field in FunctionSettings.model_fields}
        if self.source is not None:
            settings["handler"] = ""  # the image has it
        made = {"name": name, "image": image, "image_name": image_name, "platform": platform}
        return FunctionSpec(**settings | made)
