"""Every setting of a function, one row each: option, help text, field, variable, label.

To add a setting, write a row here and a typed field with the default in `funker.spec.function`, or
in `scale_policy`, `call_policy` or `trigger_settings`. The row takes the value to the place that
obeys the setting: as a label to the controller, as a resource to Docker, and as a variable to
replicas (`funker_runtime.replica_settings`).

Plain data without imports, because every command loads this table.
"""

from __future__ import annotations

from typing import Literal, NamedTuple, get_args

Isolation = Literal["container", "process", "none"]
Tool = Literal["on", "reads", "off"]
Missed = Literal["one", "all", "none"]

Unit = Literal["text", "texts", "files", "switch", "count", "number", "duration", "size"]


class Setting(NamedTuple):
    #: `max_stream` for `--max-stream`.
    option: str
    unit: Unit
    help: str
    #: What a key for `funker.fleet:deploy` may do: `set` any value; set its `own` secrets and
    #: labels, and keep an operator's; or only `keep` what an operator has set.
    deployers: Literal["set", "own", "keep"]
    #: Needed where the unit doesn't imply a placeholder such as DURATION.
    metavar: str = ""
    short: str = ""
    minimum: int | None = None
    choices: tuple[str, ...] = ()
    #: Sets the option from the shell's environment.
    envvar: str | None = None
    #: The path in `FunctionConfig` and `funker.yaml`. Default: the option's name.
    field: str = ""
    #: Tells replicas the value. A new value restarts replicas.
    variable: str = ""
    #: Stores the value at the service. A changed label restarts nothing.
    label: str = ""
    #: Where Docker's API has the value, under `Resources` of a task.
    resource: str = ""
    #: The name in files of Docker and of other function platforms, for hints.
    elsewhere: str = ""
    #: For settings that need a swarm: what to do on the local backend.
    without_swarm: str = ""

    @property
    def flag(self) -> str:
        return f"--{self.option.replace('_', '-')}"


_ROWS = (
    Setting("env", "texts", "Set a variable. NAME alone takes the value from this shell.",
        metavar="NAME=VALUE", short="-e", elsewhere="environment", deployers="set"),
    Setting("env_file", "files", "Read variables from a file.", metavar="FILE", deployers="set"),
    Setting("secret", "texts", "Mount a swarm secret: NAME, or source=...,target=...",
        metavar="SECRET", field="secrets", deployers="own"),
    Setting("config", "texts", "Mount a swarm config: NAME, or source=...,target=...",
        metavar="CONFIG", field="configs", deployers="keep"),
    Setting("mount", "texts", "Mount files: type=bind|volume|tmpfs,source=...,target=...",
        metavar="MOUNT", field="mounts", elsewhere="volumes",
        without_swarm="Leave it out: a local function sees this machine's files. `--writable` lets "
        "calls write to them.", deployers="keep"),
    Setting("network", "texts", "Join another network: NAME, or name=...,alias=...",
        metavar="NETWORK", field="networks",
        without_swarm="Leave it out: a local function uses this machine's network.",
        deployers="keep"),
    Setting("constraint", "texts", "Run only on matching nodes: node.labels.disk==ssd.",
        metavar="CONSTRAINT", field="constraints", deployers="set",
        without_swarm="Leave it out: this machine is the only node."),
    Setting("label", "texts", "Set a label of the service.",
        metavar="NAME=VALUE", short="-l", field="labels", deployers="own"),
    Setting("limit_cpu", "number", "Limit each replica to this many CPUs: 0.5.",
        metavar="CPUS", resource="Limits.NanoCPUs", elsewhere="cpus", deployers="set",
        without_swarm="Leave it out: the local backend can't enforce it."),
    Setting("limit_memory", "size", "Limit each replica to this much memory: 64m.",
        resource="Limits.MemoryBytes", elsewhere="memory", deployers="set",
        without_swarm="Leave it out: the local backend can't enforce it."),
    Setting("reserve_cpu", "number", "Run only on nodes with this many free CPUs.",
        metavar="CPUS", resource="Reservations.NanoCPUs", deployers="set",
        without_swarm="Leave it out."),
    Setting("reserve_memory", "size", "Run only on nodes with this much free memory.",
        resource="Reservations.MemoryBytes", deployers="set", without_swarm="Leave it out."),
    Setting("generic_resource", "texts", "Run only on nodes with free units of a resource: gpu=1.",
        metavar="NAME=N", field="generic_resources",
        without_swarm="Leave it out: a local function can use all that your user can.",
        deployers="keep"),

    Setting("replicas", "count", "Run a fixed number of replicas instead of scaling with the load.",
        minimum=0, deployers="set"),
    Setting("min", "count", "Keep at least this many replicas (default: 1).",
        minimum=0, field="scale.min", label="funker.scale.min", deployers="set"),
    Setting("max", "count", "Run at most this many replicas (default: 20).",
        minimum=1, field="scale.max", label="funker.scale.max", deployers="set"),
    Setting("idle", "duration",
        "With --min 0: stop the last replica this long after a call (default: 5m).",
        field="scale.idle", label="funker.scale.idle", deployers="set"),
    Setting("headroom", "number",
        "Spare replicas for bursts (default: 1). With 0 calls often wait, with 2 hardly ever.",
        metavar="K", minimum=0, field="scale.headroom", label="funker.scale.headroom",
        deployers="set"),

    Setting("watch", "duration",
        "Roll a new version back if it crash-loops or stops loading this soon after its deploy "
        "(default: 5m). `off` never does.",
        label="funker.watch", deployers="set"),

    Setting("retries", "count",
        "Retry a call up to N times if it didn't run; with --idempotent, after any failure "
        "(default: 0).",
        minimum=0, field="calls.retries", label="funker.retries", deployers="set"),
    Setting("retry_backoff", "duration",
        "Wait before the first retry, then twice as long each time (default: 200ms).",
        field="calls.backoff", label="funker.retry-backoff", deployers="set"),
    Setting("idempotent", "switch",
        "Running a call twice does no harm: retry it even if it may have run.",
        field="calls.idempotent", label="funker.idempotent", deployers="set"),
    Setting("max_inflight", "count", "Run at most N calls at once, in all replicas. Others wait.",
        minimum=1, field="calls.max_inflight", label="funker.max-inflight", deployers="set"),

    Setting("record", "switch",
        "Keep the beginnings of each call's input, answer and traceback for `funker calls`. They "
        "may contain secrets. On the local backend this is the default.",
        field="calls.record", label="funker.record", deployers="keep"),

    Setting("schedule", "text",
        "Call the function at these times: '*/5 * * * *', @daily, '@every 30s'.",
        metavar="WHEN", field="triggers.schedule", label="funker.schedule", elsewhere="cron",
        deployers="keep"),
    Setting("schedule_overlap", "switch",
        "Start a scheduled run even if the previous run is still going.",
        field="triggers.overlap", label="funker.schedule-overlap", deployers="keep"),
    Setting("schedule_missed", "text",
        "After missed runs, catch up with one run, with all of them, or with none (default: one).",
        choices=get_args(Missed), field="triggers.missed", label="funker.schedule-missed",
        deployers="keep"),
    Setting("subscribe", "texts", "Call the function for events of this type: 'orders.*'.",
        metavar="PATTERN", field="triggers.subscribe", label="funker.subscribe", elsewhere="events",
        deployers="keep"),
    Setting("may_call", "text", "Let the function call only these functions: 'add,shop_*'.",
        metavar="PATTERNS", label="funker.may-call", deployers="keep"),

    Setting("port", "count",
        "The function is a web server on this port. With --image, any image works.",
        metavar="PORT", minimum=1, variable="FUNKER_SERVER_PORT", label="funker.port",
        deployers="set"),
    Setting("isolation", "text",
        "Give each call a fresh container, a fresh process, or neither (default: container). Web "
        "servers keep running: with --port the default is none.",
        choices=get_args(Isolation), variable="FUNKER_ISOLATION", label="funker.isolation",
        deployers="set"),
    Setting("slots", "count",
        "Calls that a replica runs at once. With --isolation process, one for each CPU by default; "
        "with none 1, or 100 for async functions, JavaScript and servers.",
        minimum=1, variable="FUNKER_SLOTS", deployers="set"),
    Setting("max_calls", "count",
        "With --isolation none: replace the function's process after N calls.",
        minimum=1, variable="FUNKER_MAX_CALLS", deployers="set"),
    Setting("max_memory", "size",
        "With --isolation none: replace the function's process when it uses this much memory.",
        variable="FUNKER_MAX_MEMORY", deployers="set"),
    Setting("ulimit", "texts", "Limit each call's process: as, cpu, fsize, nofile or nproc.",
        metavar="NAME=VALUE", field="ulimits", variable="FUNKER_ULIMITS", deployers="set"),
    Setting("writable", "texts",
        "With --isolation process: let calls write to this path, as they can to mounts.",
        metavar="PATH", variable="FUNKER_WRITABLE", deployers="keep"),
    Setting("internet", "switch",
        "--no-internet keeps the function from all networks, and from other functions.",
        variable="FUNKER_INTERNET", deployers="set"),

    Setting("tool", "text",
        "Whether language models get the function from `funker mcp` (default: on). `reads` tells "
        "them that calls change nothing.",
        choices=get_args(Tool), deployers="set"),
    Setting("description", "text", "What the function does. Default: the handler's docstring.",
        metavar="TEXT", deployers="set"),
    Setting("parameter", "texts",
        "Describe a parameter as in Python: 'days: int = 3'. Default: those of a Python handler.",
        metavar="PARAMETER", field="parameters", deployers="set"),

    Setting("timeout", "duration", "How long a call may run (default: 60s).",
        envvar="FUNKER_TIMEOUT", variable="FUNKER_TIMEOUT", deployers="set"),
    Setting("max_stream", "duration",
        "How long a web server may pause its answer (default: 15m). Handlers have --timeout.",
        variable="FUNKER_MAX_STREAM", deployers="set"),
    Setting("max_body", "size", "The largest body of a call or an answer (default: 16m).",
        variable="FUNKER_MAX_BODY", deployers="set"),

    Setting("limit_pids", "count",
        "Limit each replica to this many processes and threads (default: 4096). 0: no limit.",
        minimum=0, resource="Limits.Pids",
        without_swarm="Leave it out. `--ulimit nproc=N` limits the processes of your user.",
        deployers="keep"),
    Setting("read_only", "switch",
        "Make all files read-only except /tmp. This is the default without --port.",
        deployers="set"),
    Setting("user", "text",
        "Run as NAME|UID[:GROUP]. Default: the image's user, unless it's root. With --port, root "
        "has Docker's default capabilities.",
        metavar="USER", without_swarm="Leave it out: a local function runs as your user.",
        deployers="keep"),
    Setting("cap_add", "texts", "Add a Linux capability: NET_RAW. By default replicas have none.",
        metavar="CAP", without_swarm="Leave it out: a local function has your user's rights.",
        deployers="keep"),

    Setting("public", "switch", "Let anyone call the function over HTTP, without a token.",
        label="funker.http.public", deployers="set"),
    Setting("http_host", "text", "Serve the function at its own host name: shop.example.com.",
        metavar="HOST", label="funker.http.host", deployers="keep"),
    Setting("http_path", "text", "Serve only requests below this path of the host name: /cart.",
        metavar="PATH", label="funker.http.path", deployers="keep"),
    Setting("allow_origin", "texts",
        "Let pages of this site call the function from a browser: https://example.com, or * for "
        "all. They still need a token, unless the function is public.",
        metavar="ORIGIN", field="allow_origins", label="funker.http.origins", elsewhere="cors",
        deployers="set"),

    Setting("handler", "text", "The callable to serve (default: handler:handle).",
        metavar="MODULE:CALLABLE", variable="FUNKER_HANDLER", deployers="set"),
    Setting("runtime", "text", "What runs the source. By default its files decide.",
        metavar="python|exec|node", deployers="keep"),
    Setting("command", "text", "Run this program: words, or a JSON array of them.",
        metavar="COMMAND", deployers="keep"),
    Setting("base", "text", "Build on this image.", metavar="IMAGE", envvar="FUNKER_BASE",
        deployers="keep"),
    Setting("registry", "text", "Push the image to this registry, so that every node can run it.",
        metavar="HOST[/PATH]", envvar="FUNKER_REGISTRY", deployers="keep"),
)  # fmt: skip

#: By option, in the order of `--help`.
SETTINGS = {row.option: row._replace(field=row.field or row.option) for row in _ROWS}


def field_of(option: str) -> str:
    """Return the path of the option's field, or other names unchanged."""
    return SETTINGS[option].field if option in SETTINGS else option
