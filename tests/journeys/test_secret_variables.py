"""Secrets as environment variables: they reach the user's code, and appear nowhere else."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess

from tests.backend_cases import local, on_a_swarm, on_backends, on_both_backends, swarm
from tests.waiting import until

MARKER = "zq7marker"
#: Makes an image look like one with the runtime of somebody else.
OTHER_RUNTIME = "ENV FUNKER_SETS_SECRETS= FUNKER_VERSION=1.0"
FLAG = ("--secret", "source=db-url,type=env,target=DATABASE_URL")
HANDLER = """
import hashlib, os
DIGEST = hashlib.md5(os.environ["DATABASE_URL"].encode()).hexdigest()
def handle(): return DIGEST
"""
SERVER = """
import http.server, os
from handler import DIGEST
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(DIGEST.encode())
http.server.HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Page).serve_forever()
"""
JAVASCRIPT = """
import { createHash } from "node:crypto";
const digest = createHash("md5").update(process.env.DATABASE_URL).digest("hex");
export function handle() { return digest; }
"""
PROGRAM = 'printf %s "$DATABASE_URL" | md5sum'
RELEASE = "import handler\nprint('migrated', handler.DIGEST)"
PROJECT = """
name: vars
secrets: {db: {environment: DB}}
defaults: {secrets: [{source: db, type: env, target: DATABASE_URL}], calls: {record: true}}
functions:
  shop: {source: shop, isolation: none, release_command: python3 release.py, dev: {inherit: [db]}}
environments:
  preview: {defaults: {secrets: ['db,type=env,target=DATABASE_URL']}, functions: {shop: {release_command: null}}}
"""  # noqa: E501


def digest(value):
    return hashlib.md5(value.encode()).hexdigest()


def docker(*words, **options):
    return subprocess.run(["docker", *words], capture_output=True, check=True, **options).stdout


def write(platform, kind):
    """Write a function of this kind, and return the arguments of its deploy."""
    source = platform.write(HANDLER, kind, server_py=SERVER, release_py=RELEASE, run_sh=PROGRAM)
    web = ["--port", "8000", "--public", "--release-command", "python3 release.py"]
    match kind:
        case "node":
            (source / "handler.py").unlink()
            (source / "handler.mjs").write_text(JAVASCRIPT)
            return [source, "--isolation", "none"]
        case "program":
            return [source, "--command", "sh run.sh", "--isolation", "process"]
        case "worker":
            return [source, "--worker", "--command", "sh -c 'sh run.sh; exec sleep 600'"]
        case "app":
            return [source, "--command", "python3 server.py", *web]
        case "dockerfile":
            lines = f"FROM {os.environ['FUNKER_BASE']}\nWORKDIR /srv\nCOPY . .\n"
            (source / "Dockerfile").write_text(lines + 'CMD ["python3", "server.py"]\n')
            return [source, *web]
    return [source, "--isolation", kind]


KINDS = ("container", "process", "none", "node", "program", "worker", "app")


@on_backends(["kind"], [*map(local, KINDS), swarm("dockerfile")])
def test_each_kind_of_function_gets_the_variable(platform, kind):
    funker, value = platform.funker, f"postgres://é:{MARKER} $x@db"
    funker.ok("secret", "create", "db-url", "--replace", stdin=f"{value}\n".encode())
    deployed = funker.ok("deploy", *write(platform, kind), *FLAG)
    if kind in ("app", "dockerfile"):
        assert f"migrated {digest(value)}" in deployed.stderr
        assert platform.request(f"/function/{kind}/") == (200, digest(value))
    elif kind == "worker":
        until(lambda: digest(value) in funker.ok("logs", kind).stdout, "the worker's output")
    else:
        assert digest(value) in funker.ok("call", kind).stdout
    if kind in ("app", "dockerfile"):
        assert digest(value) in funker.ok("exec", kind, "--", "sh", "run.sh").stdout
    funker.ok("rm", "-y", kind)


@on_both_backends
def test_a_project_s_value_follows_deploys_but_no_rollback_and_appears_nowhere(platform):
    platform.write(HANDLER, "shop", release_py=RELEASE)
    (platform.sources / "funker.yaml").write_text(PROJECT)

    def run(*words, code=0):
        result = platform.funker(*words, cwd=platform.sources)
        assert (result.code, MARKER in result.stdout + result.stderr) == (code, False), result
        return result.stdout + result.stderr

    (platform.sources / ".env").write_text(f"DB={MARKER}-old\n")
    assert f"migrated {digest(f'{MARKER}-old')}" in run("deploy")
    assert "1 function unchanged" in run("deploy")
    (platform.sources / ".env").write_text(f"DB={MARKER}-new\n")
    assert "secret vars_db.1" in run("deploy", "--dry-run", "--show-secrets", code=3)
    run("deploy", "shop", "--check", f'=> "{digest(f"{MARKER}-new")}"')  # calls a canary
    assert digest(f"{MARKER}-new") in run("call", "shop")
    assert digest(f"{MARKER}-new") in run("exec", "shop", "--", "python3", "release.py")
    assert len(platform.backend.versions("shop")) == 1
    run("deploy", "--timeout", "9s")
    run("rollback", "shop")
    assert digest(f"{MARKER}-new") in run("call", "shop")

    calls = until(lambda: json.loads(platform.funker.ok("calls", "shop", "--json").stdout))
    until(lambda: digest(f"{MARKER}-new") in run("calls", "--tree", calls[0]["id"]), "the record")
    for words in (["logs"], ["inspect", "--json"], ["versions", "--json"]):
        run(*words, "shop")
    run("config")
    if platform.backend.name == "swarm":
        service = docker("service", "inspect", "shop")
        image = json.loads(service)[0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]
        containers = docker("ps", "-aq", "--filter", "name=shop.").split()
        places = [service, docker("inspect", *containers), docker("save", image)]
        places += [docker("service", "logs", "shop"), docker("history", "--no-trunc", image)]
        places += [docker("config", "inspect", *docker("config", "ls", "-q").split())]
    else:
        run("deploy", "--environment", "preview/7")
        assert digest(f"{MARKER}-new") in run("call", "shop-7")
        assert digest(f"{MARKER}-new") in run("run", "shop", "--call", "{}")
        files = (path for path in platform.root.rglob("*") if path.is_file())
        places = [path.read_bytes() for path in files if path.parent.name != "secrets"]
    assert not any(MARKER.encode() in place for place in places)
    run("rm", "-y", "shop")


@on_both_backends
def test_a_replacement_reaches_the_variable_unless_no_variable_can_hold_it(platform):
    funker = platform.funker
    funker.ok("secret", "create", "db-url", "--replace", stdin=b"old")
    funker.ok("deploy", *write(platform, "none"), "--env", "DATABASE_URL=plain")
    funker.ok("deploy", *write(platform, "none"), *FLAG)
    refused = funker("secret", "create", "db-url", "--replace", stdin=f"{MARKER}\0".encode())
    assert (refused.code, MARKER in refused.stderr) == (1, False)
    assert "the secret for DATABASE_URL has a NUL byte" in refused.stderr
    assert digest("old") in funker.ok("call", "none").stdout
    funker.ok("secret", "create", "db-url", "--replace", "--force", stdin=b"new")
    until(lambda: digest("new") in funker.ok("call", "none").stdout, "the new value")
    funker.ok("rm", "-y", "none")


def test_a_deploy_with_a_key_keeps_the_operator_s_variable(platform):
    funker, key = platform.funker, platform.sources / "ci.key"
    funker.ok("up", "--remote-deploy")
    key.write_text(funker.ok("keys", "create", "ci", "--call", "funker.fleet:deploy").stdout)
    funker.ok("secret", "create", "db-url", "--replace", stdin=b"operator")
    arguments = write(platform, "none")
    funker.ok("deploy", *arguments, *FLAG)
    with_key = [*arguments, "--key", key, "--registry", "127.0.0.1:1", "--backend", "local"]
    for number, flags in enumerate((FLAG, ())):
        funker.ok("deploy", *with_key, *flags, "--env", f"ROUND={number}")
        assert digest("operator") in funker.ok("call", "none").stdout
    assert "both a secret and" in funker("deploy", *with_key, "--env", "DATABASE_URL=x").stderr
    funker.ok("rm", "-y", "none")


@on_a_swarm
def test_a_rebuild_keeps_the_variable(platform):
    funker, image = platform.funker, "funker/outdated:1"
    funker.ok("secret", "create", "db-url", "--replace", stdin=b"kept")
    built = funker.ok("build", platform.write(HANDLER, "none")).stdout.strip()
    docker("build", "-t", image, "-", input=f"FROM {built}\nENV FUNKER_VERSION=old\n".encode())
    funker.ok("deploy", "--image", image, "outdated", "--isolation", "process", *FLAG)
    assert funker.ok("rebuild", "outdated").stdout == "outdated\n"
    assert digest("kept") in funker.ok("call", "outdated").stdout
    funker.ok("rm", "-y", "outdated")


@on_a_swarm
def test_a_stack_gets_the_variable_and_an_image_without_support_is_refused(platform):
    funker = platform.funker
    funker.ok("secret", "create", "db-url", "--replace", stdin=b"stack")
    image = funker.ok("build", platform.write(HANDLER, "none")).stdout.strip()
    old = "funker/other-runtime:1"
    docker("build", "-t", old, "-", input=f"FROM {image}\n{OTHER_RUNTIME}".encode())
    refused = funker("deploy", "--image", old, "old", *FLAG)
    assert (refused.code, "can't set a secret as a variable" in refused.stderr) == (2, True)

    def service(name):
        return {
            "image": docker("image", "inspect", "-f", "{{.Id}}", name).decode().strip(),
            "environment": {"FUNKER_SECRET_ENV_DATABASE_URL": "db-url", "FUNKER_ISOLATION": "none"},
            "networks": ["funker"],
            "secrets": ["funker-client-key", "db-url"],
            "deploy": {"labels": {"funker.function": "true"}, "endpoint_mode": "dnsrr"},
        }

    external = {"external": True}
    stack = {
        "version": "3.9",
        "services": {"new": service(image)},
        "networks": {"funker": external},
        "secrets": {"funker-client-key": external, "db-url": external},
    }
    words = ("stack", "deploy", "--resolve-image", "never", "-c", "-", "vars")
    docker(*words, input=json.dumps(stack).encode())
    try:
        until(lambda: digest("stack") in funker("call", "vars_new").stdout, "the stack's function")
    finally:
        docker("stack", "rm", "vars")
