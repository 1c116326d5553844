"""The table of controller settings: environment variable, `funker up` option and help text.

To add a setting, add a row here, and pass the variable to the process that reads it in
compose.yaml. The local backend passes variables to all processes, unless the row names one. A row
with `secret=` needs no entry in compose.yaml: its process gets a file.

This module is plain data without slow imports, because `funker up --help` loads it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Literal, NamedTuple

Unit = Literal["text", "count", "switch", "flag", "duration", "size", "port", "networks", "list"]
BackendName = Literal["swarm", "local"]
#: The option groups, in the order of `funker help up`.
Group = Literal[
    "HTTP and HTTPS",
    "Images and registry",
    "Network and access",
    "Adopted services",
    "High availability and recovery",
    "Notifications",
    "Backups",
]
#: The value that disables an option.
OFF = "off"
#: Stands for a value that is never shown.
HIDDEN = "(hidden)"

#: Matches an address with a login or a query, which may hold a password. A bucket's region is
#: public, and so is an image's digest.
_CREDENTIALS = re.compile(r":.*@(?!sha256:)|://.*\?(?!region=[\w-]+$)", re.DOTALL)


class SecretFile(NamedTuple):
    """How the backends store a value with credentials, which is never saved as a setting."""

    #: Names the secret in messages. `{}` stands for `SecretValue.detail`.
    description: str
    #: The variable that gives the process the file's path.
    variable: str
    #: The label that marks the swarm secret, and from which its name is derived.
    label: str
    #: The path in the container, absolute or in /run/secrets. `{}` stands for the secret's name.
    target: str
    #: The path in the local backend's state directory. `{}` stands for a digest of the content.
    local_path: str = ""
    #: The service that gets the swarm secret.
    component: str = "reconciler"
    #: Whether `variable` has the path of the file's directory instead.
    is_in_directory: bool = False


class ControllerSetting(NamedTuple):
    variable: str
    #: `preview_host` for `--preview-host`. Empty if only the variable sets the value.
    option: str = ""
    #: A `flag` is a switch without `--no-…`. The option of a `list` is repeatable, and its value
    #: has one item per line.
    unit: Unit = "text"
    help: str = ""
    group: Group | None = None
    metavar: str = ""
    minimum: int | None = None
    maximum: int | None = None
    #: The value that is equivalent to leaving the setting unset.
    default: str = ""
    #: The only backend that supports this setting. None if both do.
    only: BackendName | None = None
    #: What reads the variable from the user's shell. For `up`, an empty variable restores the
    #: default. For the CLI `option`, an empty variable counts as unset.
    read_by: Literal["up", "option", "both", "nobody"] = "up"
    #: The variable of a mutually exclusive setting. Setting this one discards its saved value.
    replaces: str = ""
    #: On the local backend, the only process that gets the variable. None for all.
    process: Literal["agent", "jobs"] | None = None
    secret: SecretFile | None = None
    #: Whether the value is saved as a setting, but never shown.
    is_hidden: bool = False

    @property
    def flag(self) -> str:
        return f"--{self.option.replace('_', '-')}"

    def shown(self, value: str) -> str:
        """Return a value of this setting, or a mask if it may hold credentials."""
        return HIDDEN if self.secret or self.is_hidden or _CREDENTIALS.search(value) else value

    def as_typed(self, value: str) -> str:
        """Format the setting as it is typed on a command line, but without credentials."""
        value = self.shown(value)
        if self.read_by in ("up", "both") or not self.option:
            return f"{self.variable}={value}"
        if self.unit == "list":
            return " ".join(f"{self.flag} {item}" for item in split_names(value))
        if self.unit == "switch" and value == "0":
            return f"--no-{self.flag[2:]}"
        return self.flag if self.unit in ("switch", "flag") else f"{self.flag} {value}"


_ROWS = (
    ControllerSetting("FUNKER_IMAGE", "image", "text",
        "The controller's image, until you upgrade Funker or give `off`. Default: the published "
        "image, or a local build in a git clone.",
        group="Images and registry", metavar="IMAGE", default="off", only="swarm",
        read_by="option"),
    ControllerSetting("FUNKER_REGISTRY", "registry", "text",
        "Push the image to this registry, so that every node can run it.",
        group="Images and registry", metavar="HOST[:PORT][/PATH]", only="swarm", read_by="option",
        replaces="FUNKER_WITH_REGISTRY"),
    ControllerSetting("FUNKER_WITH_REGISTRY", "with_registry", "flag",
        "Run a registry in the swarm, and push images there from now on. Swarm only.",
        group="Images and registry", only="swarm", read_by="nobody", replaces="FUNKER_REGISTRY"),
    ControllerSetting("FUNKER_REGISTRY_AUTH", "with_registry_auth", "text",
        "Store your `docker login` credentials for these registries, for deploys with a key. "
        "`off` removes them.",
        group="Images and registry", metavar="HOST[,HOST]", only="swarm", read_by="nobody",
        secret=SecretFile("the login for {}", "DOCKER_CONFIG",
            label="funker.registry-auth", target="config.json", is_in_directory=True)),
    ControllerSetting("FUNKER_REQUIRE_PUSH", "require_push", "switch",
        "Fail a deploy if its image can't be pushed to the registry. By default, the function "
        "then runs only on the node that built it. Swarm only.",
        group="Images and registry", default="0", only="swarm", read_by="option"),
    ControllerSetting("FUNKER_BASE", "base", "text", "The base image to build on.",
        group="Images and registry", metavar="IMAGE", only="swarm", read_by="option"),
    ControllerSetting("FUNKER_SUBNET", "subnet", "text",
        "The subnet of the `funker` network, if `up` creates it.",
        group="Network and access", metavar="CIDR", only="swarm", read_by="both"),
    ControllerSetting("FUNKER_MTU", "mtu", "count",
        "The MTU of the links between the nodes, for Funker's networks. Changing it stops all "
        "services on them for a moment. Default: that of the swarm's other overlay networks.",
        group="Network and access", metavar="BYTES", minimum=576, maximum=65535, only="swarm",
        read_by="option"),
    ControllerSetting("FUNKER_PUBLISH", "publish", "count",
        "Publish the router on this port of its node. 0 disables this.",
        group="Network and access", metavar="PORT", minimum=0, maximum=65535, default="0",
        only="swarm", read_by="option"),
    ControllerSetting("FUNKER_HTTP", "http", "text",
        "Serve functions over HTTP on this port, or `off`. On the local backend the default is "
        "8080.",
        group="HTTP and HTTPS", metavar="PORT", read_by="option", process="agent"),
    ControllerSetting("FUNKER_HTTPS", "https", "switch",
        "Serve HTTPS with Caddy on ports 443 and 80, with automatic TLS certificates for the "
        "functions' domains.",
        group="HTTP and HTTPS", default="0", read_by="option", process="agent"),
    ControllerSetting("FUNKER_EMAIL", "email", "text",
        "Enable --https, with this email address for the ACME account.",
        group="HTTP and HTTPS", metavar="ADDRESS"),
    ControllerSetting("FUNKER_ACME", "acme", "text",
        "Enable --https, with certificates from this ACME server instead of Let's Encrypt.",
        group="HTTP and HTTPS", metavar="URL"),
    # The `up` command replaces the path with the PEM text of certificate and key.
    ControllerSetting("FUNKER_TLS_CERT", "tls_cert", "text",
        "Enable --https, and use this PEM certificate for the host names that it covers, such as "
        "*.example.com. `off` removes it.",
        group="HTTP and HTTPS", metavar="FILE", read_by="nobody",
        secret=SecretFile("the TLS certificate", "FUNKER_CERTIFICATES",
            label="funker.certificate", target="/run/secrets/certificates/own.pem",
            local_path="certificates/{}/own.pem", component="caddy", is_in_directory=True)),
    ControllerSetting("FUNKER_TLS_KEY", "tls_key", "text",
        "The private key of --tls-cert, if that file doesn't contain it.",
        group="HTTP and HTTPS", metavar="FILE", read_by="nobody"),
    ControllerSetting("FUNKER_COMPRESSION", "compression", "switch",
        "Compress text responses over HTTPS with zstd or gzip. On by default.",
        group="HTTP and HTTPS", default="1", read_by="option"),
    ControllerSetting("FUNKER_ACCESS_LOG", "access_log", "switch",
        "Write one line of JSON per request to the gateway's log.",
        group="HTTP and HTTPS", default="0", read_by="option"),
    ControllerSetting("FUNKER_PAGE_HOST", "dashboard_host", "text",
        "Serve the dashboard at this host name, in addition to localhost on the gateway's "
        "machine. `off` disables this.",
        group="HTTP and HTTPS", metavar="HOST", default="off", read_by="both"),
    ControllerSetting("FUNKER_PREVIEW_HOST", "preview_host", "text",
        "Serve previews on subdomains of this host name, such as web-42.HOST. `off` disables this.",
        group="HTTP and HTTPS", metavar="HOST", default="off", read_by="both"),
    ControllerSetting("FUNKER_GATEWAYS", "gateways", "count",
        "Run N gateways and N routers, each on its own node. Swarm only.",
        group="High availability and recovery", metavar="N", minimum=1, maximum=9, default="1",
        only="swarm", read_by="option"),
    ControllerSetting("FUNKER_HTTPS_NODES", "https_nodes", "count",
        "Enable --https on N nodes that share their certificates, for a floating address or "
        "several DNS records. Swarm only.",
        group="High availability and recovery", metavar="N", minimum=1, maximum=9, default="1",
        only="swarm", read_by="option"),
    ControllerSetting("FUNKER_REMOTE_DEPLOY", "remote_deploy", "switch",
        "Allow callers of funker.fleet to deploy and remove functions, and to store secrets.",
        group="Network and access", default="0", read_by="option"),
    # The `up` command passes full names. The reconciler gets them separated by commas.
    ControllerSetting("FUNKER_TRAEFIK", "traefik", "list",
        "Connect this Traefik service to the gateway: join its networks, and add the options "
        "that it lacks after a confirmation. `off` discards those given earlier. Swarm only.",
        group="Adopted services", metavar="SERVICE", only="swarm", read_by="option"),
    ControllerSetting("FUNKER_PROXY_NETWORK", "proxy_network", "list",
        "Also attach the gateway to this overlay network of your reverse proxy. `off` detaches "
        "it from those given earlier. Swarm only.",
        group="Adopted services", metavar="NAME", only="swarm", read_by="option"),
    ControllerSetting("FUNKER_PROMETHEUS", "prometheus", "text",
        "The Prometheus server that evaluates the scaling queries of adopted services. `off` "
        "disables this. Swarm only.",
        group="Adopted services", metavar="URL", default="off", only="swarm", read_by="option"),
    ControllerSetting("FUNKER_NEW_JOBS", "new_jobs", "flag",
        "Go on without the present jobs: create a job store in place of one that is lost, or "
        "leave unfinished jobs behind in a change of FUNKER_STORE.",
        group="High availability and recovery", read_by="nobody",
        replaces="FUNKER_JOBS_PLACEMENT"),
    ControllerSetting("FUNKER_MOVE_JOBS", "move_jobs", "flag",
        "Move the jobs, with their steps, schedules and history, from earlier job stores to the "
        "one in FUNKER_STORE, or else to the one in use.",
        group="High availability and recovery", read_by="nobody"),
    ControllerSetting("FUNKER_LOG_ROTATION", "log_rotation", "switch",
        "Limit the size of container logs, unless Docker's logging is configured, and locally of "
        "the controller's log. On by default.",
        group="High availability and recovery", default="1", read_by="option", process="agent"),
    ControllerSetting("FUNKER_NOTIFY", "notify", "list",
        "Report problems to this URL: Slack, Discord, ntfy, email, a webhook, or another service "
        "of Apprise. `off` disables this.",
        group="Notifications", metavar="URL", read_by="option",
        secret=SecretFile("the notification URLs", "FUNKER_NOTIFY_FILE",
            label="funker.notify", target="funker-notify",
            local_path="notifications/notify-{}.json")),
    ControllerSetting("FUNKER_NOTIFY_NAME", "notify_name", "text",
        "The name of this swarm in notifications, such as `production`. Default: the host name of "
        "the node that sends them.",
        group="Notifications", metavar="NAME", read_by="option"),
    ControllerSetting("FUNKER_HEARTBEAT", "heartbeat", "text",
        "Request this URL every minute while the controller and its notifications work, for an "
        "external monitor. `off` disables this.",
        group="Notifications", metavar="URL", read_by="option",
        secret=SecretFile("the heartbeat URL", "FUNKER_HEARTBEAT_FILE",
            label="funker.heartbeat", target="funker-heartbeat",
            local_path="notifications/heartbeat-{}.json")),
    ControllerSetting("FUNKER_BACKUP", "backup", "text",
        "Make scheduled backups to a directory, or to an S3-compatible bucket like "
        "https://HOST/BUCKET/PREFIX with FUNKER_BACKUP_LOGIN=ID:SECRET. `off` disables this.",
        group="Backups", metavar="DESTINATION", default="off", read_by="option",
        replaces="FUNKER_BACKUP_PLACEMENT"),
    ControllerSetting("FUNKER_BACKUP_SCHEDULE", "backup_schedule", "text",
        "When to make backups, as a cron schedule. Default: daily at 03:00 UTC.",
        group="Backups", metavar="CRON", read_by="option"),
    ControllerSetting("FUNKER_BACKUP_KEEP", "backup_keep", "count",
        "The number of scheduled backups to keep. Default: 14.",
        group="Backups", metavar="N", minimum=1, default="14", read_by="option"),
    ControllerSetting("FUNKER_BACKUP_IMAGES", "backup_images", "switch",
        "Include the functions' images in scheduled backups. On by default. Swarm only.",
        group="Backups", default="1", only="swarm", read_by="option"),

    # The `up` command passes this variable on.
    ControllerSetting("FUNKER_BACKUP_LOGIN", read_by="nobody",
        secret=SecretFile("the bucket's login", "FUNKER_BACKUP_LOGIN_FILE",
            label="funker.backup-login", target="{}",
            local_path="scheduled-backups/login-{}.json")),
    ControllerSetting("FUNKER_BACKUP_LOGIN_FILE", only="local", read_by="nobody"),
    ControllerSetting("FUNKER_BACKUP_PLACEMENT", only="swarm"),
    ControllerSetting("FUNKER_PLACEMENT", only="swarm"),
    ControllerSetting("FUNKER_ANCHOR_PLACEMENT", only="swarm"),
    ControllerSetting("FUNKER_JOBS_PLACEMENT", only="swarm"),
    ControllerSetting("FUNKER_JOBS_REPLICAS", only="swarm"),
    ControllerSetting("FUNKER_STORE", only="local", process="jobs", is_hidden=True,
        replaces="FUNKER_STORE_FILE"),
    ControllerSetting("FUNKER_STORE_FILE", only="local", process="jobs",
        replaces="FUNKER_STORE"),
    ControllerSetting("FUNKER_PAUSED", default="0"),
    ControllerSetting("FUNKER_JOBS_KEEP", unit="duration", default="7d", process="jobs"),
    ControllerSetting("FUNKER_JOBS_KEEP_SIZE", unit="size", default="4g", process="jobs"),
    ControllerSetting("FUNKER_JOBS_KEEP_DEAD", unit="duration", default="90d", process="jobs"),
    ControllerSetting("FUNKER_MAX_FILE", unit="size", default="10g", process="jobs"),
    ControllerSetting("FUNKER_FILES_QUOTA", unit="size", default="50g", process="jobs"),
    ControllerSetting("FUNKER_IMAGES_KEEP", unit="duration", only="swarm"),
    ControllerSetting("FUNKER_DOCKER_SOCKET", only="swarm"),
    ControllerSetting("FUNKER_LOG"),
    ControllerSetting("FUNKER_LOG_LEVEL"),
    ControllerSetting("FUNKER_QUEUE_LIMIT", unit="count"),
    ControllerSetting("FUNKER_QUEUE_BYTES", unit="count"),
    ControllerSetting("FUNKER_MAX_BODY", unit="count"),
    ControllerSetting("FUNKER_GATEWAY_PROCESSES", unit="count"),
    ControllerSetting("FUNKER_HTTP_TRACEBACKS", default="0"),
    ControllerSetting("FUNKER_OPENFAAS_PRIVATE", default="0"),
    ControllerSetting("FUNKER_TRUSTED_PROXIES", unit="networks"),
    ControllerSetting("FUNKER_CALLBACK_HOSTS"),
    ControllerSetting("FUNKER_OPENFAAS_METRICS", default="0"),
    ControllerSetting("OTEL_EXPORTER_OTLP_ENDPOINT"),
    ControllerSetting("FUNKER_HTTPS_PORT", unit="port", default="443"),
    ControllerSetting("FUNKER_REDIRECT_PORT", unit="port", default="80"),
    # The directory in which `up` has stored the certificate of `--tls-cert`.
    ControllerSetting("FUNKER_CERTIFICATES", only="local", read_by="nobody"),
    # The files in which `up` has stored the URLs of `--notify` and `--heartbeat`.
    ControllerSetting("FUNKER_NOTIFY_FILE", only="local", read_by="nobody"),
    ControllerSetting("FUNKER_HEARTBEAT_FILE", only="local", read_by="nobody"),
    ControllerSetting("FUNKER_CADDY_PLACEMENT", only="swarm"),
    ControllerSetting("FUNKER_CADDY_IMAGE", only="swarm"),
    ControllerSetting("FUNKER_REGISTRY_IMAGE", only="swarm"),
    ControllerSetting("FUNKER_REGISTRY_PLACEMENT", only="swarm"),
    ControllerSetting("FUNKER_REGISTRY_SUBNET", only="swarm"),
)  # fmt: skip

#: All settings by variable. Within a group, the help lists them in this order.
CONTROLLER_SETTINGS = {row.variable: row for row in _ROWS}
#: The settings that are stored as secrets, by variable.
SECRETS = {row.variable: row.secret for row in _ROWS if row.secret}


def split_names(value: str) -> list[str]:
    """Return the names in a list that is separated by white space or commas."""
    return value.replace(",", " ").split()


def without_defaults(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the settings that are neither empty nor the default."""
    defaults = {name: row.default for name, row in CONTROLLER_SETTINGS.items()}
    return {
        name: value for name, value in settings.items() if value not in ("", defaults.get(name))
    }


def kept_on_reset(saved: Mapping[str, str]) -> dict[str, str]:
    """Return the saved settings that `up --reset` keeps. Only `up --resume` ends a pause."""
    return {name: value for name, value in saved.items() if name == "FUNKER_PAUSED"}


def given_settings(
    backend: BackendName, *, environ: Mapping[str, str], overrides: Mapping[str, str]
) -> dict[str, str]:
    """Return the settings that a `funker up` gets from its options and its environment."""
    rows = {name: row for name, row in CONTROLLER_SETTINGS.items() if row.only in (None, backend)}
    read_from_environ = {name for name, row in rows.items() if row.read_by in ("up", "both")}
    given = {name: environ[name] for name in read_from_environ if name in environ}
    return given | {name: value for name, value in overrides.items() if name in rows}


def effective_settings(
    backend: BackendName,
    *,
    saved: Mapping[str, str],
    environ: Mapping[str, str],
    overrides: Mapping[str, str],
) -> dict[str, str]:
    """Return the effective settings of a `funker up`, without those that have their default.

    Command-line `overrides` take precedence over environment variables, which take precedence over
    the settings `saved` by an earlier `up`. Raises `SpecError` for values that would make a
    controller process fail.
    """
    updates = given_settings(backend, environ=environ, overrides=overrides)
    replaced = {CONTROLLER_SETTINGS[name].replaces for name in updates}
    current = CONTROLLER_SETTINGS.keys() - replaced  # an earlier release may have stored others
    retained = {name: value for name, value in saved.items() if name in current}
    settings = without_defaults({**retained, **updates})
    _validate(settings)
    return settings


def _validate(settings: Mapping[str, str]) -> None:
    from funker.spec.parse import values  # slow to import, and `--help` doesn't need it

    checks: dict[str, Callable[..., object]] = {
        "count": values.parse_count,
        "duration": values.parse_duration,
        "size": values.parse_size,
        "port": values.parse_port,
        "networks": values.parse_networks,
    }
    for name, value in settings.items():
        if (row := CONTROLLER_SETTINGS.get(name)) and (check := checks.get(row.unit)):
            check(value, field=name)
