"""What people type out of habit, and what does that in Funker.

The words are those of Docker, Docker Compose, kubectl, gcloud run, fly, heroku, faas-cli, the
Serverless Framework, AWS SAM and Modal. Tests parse every command line and option in a hint.
"""

from __future__ import annotations

from typing import NamedTuple

from funker.spec.settings_table import SETTINGS


class Equivalent(NamedTuple):
    #: The foreign words, separated by spaces.
    words: str
    #: A bare command or option, or else a sentence with commands and options in backticks.
    hint: str
    #: The commands to which an option's hint applies, separated by commas. Default: all commands
    #: that have the options in the hint.
    commands: str = ""


class Homonym(NamedTuple):
    """An option that has another meaning in Docker, recognized by its value."""

    flag: str
    #: A regular expression that finds Docker's kind of value.
    pattern: str
    problem: str
    #: The option that takes this value.
    intended_flag: str


HOMONYMS = (
    Homonym(
        "--file",
        r"(?i)(?:^|[/.])(?:docker|container)file(?:\.(?!ya?ml$)[\w-]+)?$",
        "--file names the project file, not a Dockerfile",
        "--dockerfile",
    ),
    Homonym(
        "--secret",
        r"(?:^|,)id=",
        "--secret mounts a secret into replicas, and has no `id`",
        "--build-secret",
    ),
)

#: Commands and options that remove or replace something. No loose spelling match leads to them.
DESTRUCTIVE = (
    *("rm", "down", "restore", "rollback", "cancel", "rotate"),
    *("--prune", "--reset", "--new-jobs", "--new-key", "--replace", "--force", "--yes"),
)

#: By parent command. A bare hint is a command line without `funker`.
COMMANDS = {
    "": (
        Equivalent("ps list status apps services functions get", "ls"),
        Equivalent("stats", "top"),
        Equivalent("invoke curl request", "call"),
        Equivalent("describe info show explain", "inspect"),
        Equivalent("delete destroy remove del undeploy kill", "rm"),
        Equivalent("apply upgrade redeploy release replace sync", "deploy"),
        Equivalent("serve watch local develop", "dev"),
        Equivalent("tail log", "logs"),
        Equivalent("history releases revisions", "versions"),
        Equivalent("undo revert", "rollback"),
        Equivalent("validate lint print check", "config"),
        Equivalent("package", "build"),
        Equivalent("dashboard ui browse", "open"),
        Equivalent("metrics traces trace", "calls"),
        Equivalent("template templates generate scaffold", "new"),
        Equivalent("install setup bootstrap", "up"),
        Equivalent("enqueue spawn", "submit"),
        Equivalent("emit event", "publish"),
        Equivalent("node machines", "nodes"),
        Equivalent("secrets", "secret"),
        Equivalent("volumes", "volume"),
        Equivalent("key token tokens", "keys"),
        Equivalent("job queue tasks workflows", "jobs"),
        Equivalent("result wait", "jobs result"),
        Equivalent("retry", "jobs retry"),
        Equivalent("cancel", "jobs cancel"),
        Equivalent("version", "--version"),
        Equivalent("completion autocomplete", "--install-completion"),
        Equivalent(
            "create launch",
            "`funker new NAME` creates a function from a template, and `funker deploy SRC` "
            "deploys one.",
        ),
        Equivalent(
            "start resume unpause",
            "`funker up` starts the controller, `funker dev` a development server, and "
            "`funker scale NAME=auto` a stopped function.",
        ),
        Equivalent(
            "stop pause suspend",
            "`funker scale NAME=0` stops a function, and `funker down` stops the controller.",
        ),
        Equivalent("reload reboot", "restart"),
        Equivalent(
            "rollout",
            "`funker versions NAME` lists a function's deploys, and `funker rollback NAME` undoes "
            "the last one.",
        ),
        Equivalent(
            "autoscale",
            "Functions autoscale by default. Set the range with "
            "`funker deploy SRC --min 0 --max 5`.",
        ),
        Equivalent(
            "test",
            "Run your tests with your own test runner, such as pytest. "
            "`funker run SRC --call DATA` makes one call without deploying.",
        ),
        Equivalent(
            "url urls port endpoints port-forward proxy",
            "`funker ls -o wide` shows the URLs, and `funker open APP` opens one.",
        ),
        Equivalent(
            "shell sh bash ssh console attach cp",
            "`funker exec NAME -- sh` starts a shell with a function's image and volumes.",
        ),
        Equivalent(
            "login logout auth",
            "Funker needs no login: it uses your Docker context, or the key in FUNKER_KEY_FILE. "
            "`funker open` signs you in to the dashboard.",
        ),
        Equivalent(
            "context contexts", "Choose a Docker context per command: `funker --context NAME ls`."
        ),
        Equivalent(
            "cron schedule schedules scheduler",
            "`funker deploy SRC --schedule @daily` sets a schedule, and "
            "`funker jobs ls --schedules` lists them.",
        ),
        Equivalent(
            "env set edit patch config:set",
            "Use `funker update NAME --env NAME=VALUE`. For a password, see `funker secret`.",
        ),
        Equivalent(
            "domain domains certs expose",
            "`funker deploy SRC --http-host HOST` sets a domain, and `funker up --https` gets "
            "certificates.",
        ),
        Equivalent("images image pull", "To deploy an image: `funker deploy --image IMAGE NAME`."),
        Equivalent(
            "compose stack",
            "`funker deploy` deploys the functions in funker.yaml, and `funker config --compose` "
            "prints them as a stack file.",
        ),
    ),
    "volume": (
        Equivalent("list inspect", "volume ls"),
        Equivalent(
            "create add",
            "Mount a volume with `funker deploy SRC --mount type=volume,source=NAME,target=/data`.",
        ),
        Equivalent("rm remove delete prune", "Run `docker volume rm NAME` on its node."),
    ),
    "secret": (
        Equivalent("set add put new", "secret create"),
        Equivalent("list", "secret ls"),
        Equivalent("delete remove unset destroy", "secret rm"),
        Equivalent("update edit rotate", "Use `funker secret create NAME --replace`."),
        Equivalent(
            "get show inspect describe cat",
            "Only functions can read a secret. `funker secret ls` lists the names.",
        ),
    ),
    "jobs": (
        Equivalent("list ps status", "jobs ls"),
        Equivalent("get wait output", "jobs result"),
        Equivalent("describe show info", "jobs inspect"),
        Equivalent("stop kill abort", "jobs cancel"),
        Equivalent("delete remove destroy", "jobs rm"),
        Equivalent("restart rerun requeue", "jobs retry"),
        Equivalent("execute trigger", "jobs run"),
        Equivalent("create add new submit start enqueue", "submit"),
        Equivalent("replay", "replay"),
        Equivalent("schedules cron", "jobs ls --schedules"),
        Equivalent("logs log tail", "Use `funker logs NAME --call ID`."),
    ),
    "keys": (
        Equivalent("add new generate", "keys create"),
        Equivalent("list show get describe inspect", "keys ls"),
        Equivalent("delete remove revoke destroy", "keys rm"),
        Equivalent("update replace renew", "Use `funker keys create NAME --replace`."),
        Equivalent("token", "A token is shown only once: `funker keys create NAME --token`."),
    ),
}

_FUNCTION_COMMANDS = "deploy,dev,run"

#: The first row that applies to a command counts.
OPTIONS = (
    # Source and build
    Equivalent("--secret", "--build-secret"),
    Equivalent("--env -e --build-env-vars --set-build-env-vars", "--build-arg"),
    Equivalent(
        "--no-cache --force-rebuild",
        "An unchanged source isn't built again. For a clean build with BuildKit, run "
        "`docker builder prune --all` and change a source file. `--pull` fetches newer base "
        "images.",
    ),
    Equivalent("--build", "A changed source is always built.", _FUNCTION_COMMANDS),
    Equivalent("--push", "Push with `funker push NAME --registry HOST`.", "build"),
    Equivalent("--language --template -t --runtime -l", "--lang"),
    Equivalent("--lang --language", "--runtime"),
    Equivalent("-i", "--image", "deploy,build"),
    # HTTP
    Equivalent("-p --port", "--http", "up"),
    Equivalent(
        "-p --host --bind",
        "`--http 8090` sets the address of the URLs, and `--port 8000` that of your own server.",
        "dev,run",
    ),
    Equivalent(
        "-p --publish --expose --internal-port",
        "Give only the port on which the server listens: `--port 8000`. The gateway publishes it.",
    ),
    Equivalent("--no-allow-unauthenticated --private", "--no-public"),
    Equivalent("--domain --host --hostname", "--dashboard-host"),
    Equivalent("--tls --ssl", "--https"),
    # Environment and storage
    Equivalent("-v --volume --add-volume", "Write `--mount type=volume,source=NAME,target=/data`."),
    Equivalent("--tmpfs", "Write `--mount type=tmpfs,target=/data`."),
    # Scaling and resources
    Equivalent("--scale-to-zero", "Write `--min 0`."),
    Equivalent(
        "--concurrency",
        "`--slots N` sets the concurrent calls of a replica, and `--max-inflight N` limits those "
        "of all replicas.",
    ),
    Equivalent("--gpus --gpu", "Write `--generic-resource gpu=1`."),
    Equivalent("--region --node-selector", "Choose nodes with `--constraint node.labels.zone==a`."),
    # Projects and rollouts
    Equivalent("--stage -s --env --namespace --profile --config-env", "--environment"),
    Equivalent("--yaml --compose-file --filename --template-file -c --config", "--file"),
    Equivalent("--remove-orphans", "--prune"),
    Equivalent("--traffic --no-traffic", "Send a share of the calls with `--canary 10%`."),
    Equivalent("--plan --diff --no-execute-changeset", "--dry-run"),
    Equivalent("--reload --hot-reload", "`funker dev` always reloads.", _FUNCTION_COMMANDS),
    Equivalent("-d --detach", "The controller always runs in the background.", "up"),
    Equivalent("-d --detach", "`funker deploy` runs functions in the background.", "dev,run"),
    Equivalent("-d --detach", "Deployed functions always run in the background.", "deploy"),
    Equivalent("--rm", "The function is always removed when the command exits.", "dev,run"),
    Equivalent(
        "--to-revision --revision --to",
        "The version is an argument: `funker rollback NAME 3`.",
        "rollback",
    ),
    Equivalent("--replicas --count", "Write `funker scale NAME=3`.", "scale"),
    Equivalent("--min --max", "Set the range with `funker deploy SRC --min 0 --max 5`.", "scale"),
    # Calls, logs and lists
    Equivalent("--body --payload --event --data-raw --data-binary", "--data"),
    Equivalent("-d --data --payload --event", "--call", "run"),
    Equivalent("--async --detach", "`funker submit NAME` calls in the background.", "call"),
    Equivalent("--lines --num --limit --last", "--tail"),
    Equivalent("--limit --tail", "--last"),
    Equivalent("--limit --tail --last", "-n", "jobs ls"),
    Equivalent("--watch -w", "--follow"),
    Equivalent("--start-time", "--since"),
    Equivalent("--status", "--state"),
    Equivalent("--errors", "--failed"),
    Equivalent("-a --all -A --all-namespaces", "`funker ls` always lists all functions.", "ls"),
    Equivalent("--wide --url --urls", "Write `--output wide`.", "ls"),
    Equivalent("--format", "--output"),
    Equivalent("-q --quiet", "Write `--output name`.", "deploy,build,push,keys ls,jobs ls"),
    # Secrets, keys and confirmations
    Equivalent(
        "--from-literal --value",
        "Send the value on stdin: printf %s 'VALUE' | `funker secret create NAME`",
        "secret create",
    ),
    Equivalent(
        "--from-file --file -f",
        "The file is an argument: `funker secret create NAME FILE`.",
        "secret create",
    ),
    Equivalent("-q --quiet --token-only --print-token", "--token"),
    Equivalent("--ttl --expiry --duration", "--expires"),
    Equivalent("--force -f --confirm --no-prompts", "`--yes` skips the confirmation."),
    # Function settings
    *(
        Equivalent(f"--{name.replace('_', '-')}", setting.flag)
        for setting in SETTINGS.values()
        for name in setting.foreign_names.split()
    ),
    # Global options
    Equivalent("-v -V", "--version"),
    Equivalent("-H --host --gateway --kube-context", "--context"),
    Equivalent("--local", "Write `--backend local`."),
    Equivalent("-D", "--debug"),
)

#: Options of other tools for what Funker takes as an argument.
ARGUMENTS = ("--name", "--app", "-a", "--function", "--function-name", "--service", "--source")
