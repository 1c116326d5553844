"""Users' Dockerfiles, with the features of popular templates, from `funker deploy` to a request."""

from __future__ import annotations

import gzip
import io
import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tarfile
import urllib.request
from subprocess import PIPE

import pytest

from funker.images import builder
from tests.certificates import make_certificate
from tests.image_names import local_image
from tests.ports import free_port
from tests.waiting import until

BASE = os.environ.get("FUNKER_BASE", "")
CLASSIC = {"FUNKER_BUILDER": "classic"}
SERVE = 'CMD ["python3", "-m", "http.server", "8000"]'

#: Like Next.js's standalone output, uv's example and `docker init`.
SHOP = f"""\
ARG PYTHON={BASE}
FROM ${{PYTHON}} AS base
WORKDIR /srv

FROM --platform=$BUILDPLATFORM base AS build
ARG GREETING=unset
ARG TARGETOS
RUN --mount=type=cache,id=CACHE_ID,target=/cache \\
    --mount=type=bind,source=lock.txt,target=/lock.txt \\
    --mount=type=secret,id=token,required=true --mount=type=secret,id=key,required=true \\
    --mount=type=bind,source=page.txt,target=/page.txt <<EOF
set -e
cat /run/secrets/token /run/secrets/key
echo build >> /cache/builds
echo $GREETING $TARGETOS $(cat /lock.txt /page.txt) $(cat /run/secrets/* | wc -c) \\
    $(wc -l < /cache/builds) > built.txt
EOF
COPY <<EOF /srv/note.py
from os import path
EOF

FROM base AS web
RUN useradd --uid 1001 shop
COPY --from=build --link /srv /srv
COPY --chown=1001 . .
COPY --chmod=755 start /usr/local/bin/
USER 1001
EXPOSE 8000 53/udp
CMD ["start"]

FROM 127.0.0.1:9/never-pulled AS test
"""

TLS_PROXY = """
import asyncio, contextlib, ssl, sys
certificate, key, port, path = sys.argv[1:]

async def copy(reader, writer):
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()

async def forward(reader, writer):
    far_reader, far_writer = await asyncio.open_unix_connection(path)
    await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

async def main():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    server = await asyncio.start_server(forward, "127.0.0.1", port, ssl=context)
    print(flush=True)
    await server.serve_forever()

asyncio.run(main())
"""


def write(directory, files):
    for path, text in files.items():
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_text(text)
    return directory


def get(url):
    with urllib.request.urlopen(url, timeout=30) as response:
        return response.read().decode()


def outcome(finished):
    return finished.json["outcome"]


def added_layers(engine, image):
    """Return the image's configuration and its layers, except the large ones of the base."""
    with tarfile.open(fileobj=io.BytesIO(b"".join(engine.api.get_image(image)))) as saved:
        small = [entry for entry in saved if entry.isfile() and entry.size < 5_000_000]
        blobs = [saved.extractfile(entry).read() for entry in small]
    return b"".join(gzip.decompress(blob) if blob[:2] == b"\x1f\x8b" else blob for blob in blobs)


@pytest.fixture
def buildx():
    if os.environ.get("FUNKER_LAB_DEBIAN") not in (None, "bookworm"):
        assert shutil.which("docker-buildx"), 'run eval "$(scripts/lab env)" again'
    elif subprocess.run(["docker", "buildx"], capture_output=True, check=False).returncode:
        pytest.skip("needs buildx")


@pytest.mark.usefixtures("buildx")
def test_an_app_with_buildkit_s_features_is_deployed_once_and_keeps_no_secret(
    engine, funker, name, control_plane, tmp_path
):
    token, key = secrets.token_hex(8), secrets.token_hex(8)
    files = {
        "docker/shop.Dockerfile": SHOP.replace("CACHE_ID", name),
        "docker/shop.Dockerfile.dockerignore": "*.md\nDockerfile\n",
        "shop/.dockerignore": "page.txt\n",
        "shop/Dockerfile": "not used",
        "shop/README.md": "",
        "shop/lock.txt": "locked\n",
        "shop/page.txt": "first",
        "shop/start": "#!/bin/sh\nls -A > /tmp/files; ln -s /srv /tmp/srv\n"
        "exec python3 -m http.server -d /tmp $PORT\n",
        "shop/token": token,
    }
    write(tmp_path, files)
    options = "--dockerfile docker/shop.Dockerfile --target web --build-arg GREETING --public"
    options += " --build-secret id=token,src=shop/token --build-secret id=key,env=KEY --json"
    url = f"{control_plane}/function/{name}"

    def deploy(*words, cwd=tmp_path):
        return funker.ok("deploy", *words, cwd=cwd, env={"GREETING": "hi", "KEY": key})

    first = deploy("shop", name, *options.split())
    assert "a web app on its exposed port, 8000" in first.stderr
    assert get(f"{url}/srv/built.txt") == "hi linux locked first 32 1\n"
    copied = {".dockerignore", "lock.txt", "page.txt", "start"}
    assert {*get(f"{url}/files").split()} == copied | {"built.txt", "note.py"}
    service = engine.api.inspect_service(name)["Spec"]
    container = service["TaskTemplate"]["ContainerSpec"]
    assert (service["Labels"]["funker.isolation"], container.get("ReadOnly")) == ("none", None)

    for source, words, cwd in (("shop", options, ""), (".", "--json", "shop")):
        again = deploy(source, name, *words.split(), cwd=tmp_path / cwd)
        assert engine.api.inspect_service(name)["Spec"]["Labels"] == service["Labels"]
        assert outcome(again) == "unchanged"
        assert "building" not in again.stderr

    page = tmp_path / "shop/page.txt"
    times = page.stat()
    page.write_text("later")  # the same size and time
    os.utime(page, ns=(times.st_atime_ns, times.st_mtime_ns))
    edited = deploy("shop", name, *options.split())
    # The old replica may still serve. The 2 shows that the cache mount was kept.
    until(lambda: get(f"{url}/srv/built.txt") == "hi linux locked later 32 2\n")
    until(lambda: get(f"{url}/srv/page.txt") == "later")

    layers = added_layers(engine, edited.json["image"])
    assert b"hi linux locked" in layers
    stored = [engine.api.inspect_service(name), engine.api.configs()]
    stored += [engine.api.history(edited.json["image"]), funker.ok("inspect", name).stdout]
    everything = f"{first}{edited}{json.dumps(stored)}".encode() + layers
    assert [value for value in (token, key) if value.encode() in everything] == []
    assert engine.images.list(f"funker/{name}/build") == []


@pytest.mark.usefixtures("buildx")
@pytest.mark.parametrize(
    ("variables", "start"),
    [
        ({}, "ARG FUNKER_BASE\nFROM ${FUNKER_BASE}"),
        (CLASSIC, "FROM funker-python"),
        ({}, "FROM funker-node"),
    ],
)
def test_buildkit_and_the_classic_builder_build_a_function_from_a_git_repository(
    funker, name, control_plane, tmp_path, variables, start
):
    handler = {
        "fn/handler.py": "import os\nhandle = lambda: [os.environ['SIZE'], *sorted(os.listdir())]"
    }
    if "node" in start:
        code = "export const handle = () => [process.env.SIZE, ...fs.readdirSync('.').sort()]"
        handler = {"fn/handler.mjs": f"import fs from 'node:fs'\n{code}"}
    dockerfile = f"{start} AS fn\nARG SIZE\nENV SIZE=$SIZE\nCOPY . /app\nFROM fn\nRUN false\n"
    files = {"docker/Dockerfile": dockerfile, "fn/.dockerignore": ".dockerignore\n", **handler}
    repository = write(tmp_path / "repository", files)
    identity = ["-c", "user.name=A", "-c", "user.email=a@example.com"]
    for command in (["init", "-q"], ["add", "."], [*identity, "commit", "-qm", "first"]):
        subprocess.run(["git", "-C", repository, *command], check=True)
    deploy = ["deploy", f"file://{repository}//fn", name, "--dockerfile", "../docker/Dockerfile"]
    deploy += ["--target", "fn", "--build-arg", "SIZE=a b", "--json"]
    env = {**variables, "XDG_CACHE_HOME": str(tmp_path / "cache")}

    first = funker.ok(*deploy, "--verbose", env=env)
    assert ("step fn 2/" in first.stderr) == (variables != CLASSIC)
    result = [word for word in funker.ok("call", name).json if word != "__pycache__"]
    assert result == ["a b", min(handler).removeprefix("fn/")]
    assert outcome(funker.ok(*deploy, env=env)) == "unchanged"


def test_an_image_s_only_exposed_port_is_used(engine, funker, names, control_plane):
    name, image = names("web"), local_image(names("image"))
    builder.run(engine, dockerfile=f"FROM {BASE}\nUSER 7\nEXPOSE 8000\n{SERVE}\n", tag=image)
    deploy = ["deploy", "--image", image, name, "--public", "--read-only", "--json"]
    assert "a web app on its exposed port, 8000" in funker.ok(*deploy).stderr
    assert "Directory listing" in get(f"{control_plane}/function/{name}/")
    assert engine.api.inspect_service(name)["Spec"]["TaskTemplate"]["ContainerSpec"]["ReadOnly"]
    again = funker.ok(*deploy)
    assert (outcome(again), "loses" in again.stderr) == ("unchanged", False)


@pytest.mark.usefixtures("buildx")
@pytest.mark.parametrize(
    ("lines", "options", "expected"),
    [
        (
            "RUN --mount=type=secret,id=t echo is $(cat /run/secrets/t); exit 7",
            "--build-secret id=t,env=TOKEN",
            ["Dockerfile:2: step 2/2 of the build failed: exit code 7", "  | is ***\n"],
        ),
        ("EXPOSE 80 443", "", ["exposes the ports 80, 443", "`--port 80`"]),
        ("EXPOSE 53/udp", "", ["exposes no TCP port"]),
        ("RUN true", "--build-arg A=1", ["has no `ARG A`"]),
        ("RUN true", "--build-secret id=t,env=TOKEN", ["doesn't mount t"]),
        ("RUN --mount=type=secret,id=t,required=true true", "", ["--build-secret id=t,"]),
        (
            "RUN --mount=type=secret,id=t true",
            "--build-secret id=t,env=UNSET",
            ["the variable UNSET isn't set"],
        ),
        ("COPY nothing /", "", ['"/nothing" not found', "--dockerfile"]),
        ("NONSENSE", "", ["Dockerfile:2: ", "unknown instruction: NONSENSE"]),
        ("FROM 127.0.0.1:9/app", "", ["127.0.0.1:9/app", "docker login"]),
        ("# syntax=127.0.0.1:9/dockerfile:1", "", ["Dockerfile:1: ", "Remove the line"]),
        ("RUN true", "--target web", ["has no stage web", "Its stages are app."]),
    ],
)
def test_a_failed_build_names_its_cause(engine, funker, name, tmp_path, lines, options, expected):
    parts = [f"FROM {BASE} AS app", lines]
    write(tmp_path, {"Dockerfile": "\n".join(parts[::-1] if "syntax" in lines else parts) + "\n"})
    env = {"TOKEN": "s3cr3t-value", "FUNKER_BACKEND": "swarm"}
    failed = funker("deploy", tmp_path, name, *options.split(), env=env)
    assert failed.code != 0
    text = failed.stderr.replace("step app ", "step ")
    assert [part for part in expected if part not in text] == [], text
    assert "s3cr3t" not in text
    assert engine.images.list(f"funker/{name}/build") == []


@pytest.mark.usefixtures("buildx")
@pytest.mark.parametrize("is_project", [False, True])
def test_ctrl_c_stops_the_build(funker, name, control_plane, tmp_path, is_project):
    marker = f"600.{secrets.randbelow(10**9)}"
    write(tmp_path, {"app/Dockerfile": f"FROM {BASE}\nRUN sleep {marker}\n", "tmp/.keep": ""})
    if is_project:
        write(tmp_path, {"funker.yaml": f"functions:\n  {name}: {{source: app}}\n"})

    def is_sleeping():
        return subprocess.run(["pgrep", "-fx", f"sleep {marker}"], check=False).returncode == 0

    words = [] if is_project else ["app", name]
    env = {"TMPDIR": str(tmp_path / "tmp")}
    with funker.started("deploy", *words, cwd=tmp_path, env=env) as deploy:
        until(is_sleeping)
        deploy.send_signal(signal.SIGINT)
        deploy.communicate(timeout=30)
    assert deploy.returncode in (130, -signal.SIGINT)
    until(lambda: not is_sleeping())
    assert list((tmp_path / "tmp").glob("funker-build-*")) == []


@pytest.fixture
def tls_port(tmp_path):
    """A port on which the engine is served with TLS."""
    certificate, key = make_certificate(tmp_path / "tls", "localhost")
    shutil.copy(certificate, tmp_path / "tls/ca.pem")
    port = free_port()
    arguments = [certificate, key, str(port), os.environ["DOCKER_HOST"].removeprefix("unix://")]
    with subprocess.Popen([sys.executable, "-c", TLS_PROXY, *arguments], stdout=PIPE) as proxy:
        proxy.stdout.readline()
        yield port
        proxy.kill()


@pytest.mark.usefixtures("buildx")
@pytest.mark.parametrize("kind", ["ssh", "socket", "tls", "tls-variables"])
def test_the_build_runs_on_the_selected_engine(engine, funker, name, tmp_path, kind, tls_port):
    socket = os.environ["DOCKER_HOST"]
    # The command for the remote machine follows `--` and the host. Run the command here.
    ssh = '#!/bin/sh\nwhile [ "$1" != "--" ]; do shift; done\nshift 2\n'
    ssh += f"export DOCKER_HOST='{socket}'\nexec sh -c \"$*\"\n"
    dockerfile = f"FROM {BASE}\nRUN <<EOF\necho {name}\nEOF\nEXPOSE 8000\n{SERVE}\n"
    write(tmp_path, {"bin/ssh": ssh, "app/Dockerfile": dockerfile})
    (tmp_path / "bin/ssh").chmod(0o755)
    tls_host = f"tcp://localhost:{tls_port}"
    endpoints = {"ssh": "host=ssh://me@far.example", "socket": f"host={socket}"}
    endpoint = endpoints.get(kind, f"host={tls_host},ca={tmp_path}/tls/ca.pem")
    env = {
        "PATH": f"{tmp_path}/bin:{os.environ['PATH']}",
        "DOCKER_CONFIG": str(tmp_path / "config"),
        "DOCKER_HOST": "unix:///nonexistent/docker.sock",
    }
    create = ["docker", "context", "create", "far", "--docker", endpoint]
    subprocess.run(create, env={**os.environ, **env}, check=True, capture_output=True)
    if kind in ("ssh", "tls-variables") and (standalone := shutil.which("docker-buildx")):
        (tmp_path / "config/cli-plugins").mkdir()
        (tmp_path / "config/cli-plugins/docker-buildx").symlink_to(standalone)
    selection = ["--context", "far"]
    if kind == "tls-variables":
        selection = ["--backend", "swarm"]
        env |= {"DOCKER_HOST": tls_host, "DOCKER_CERT_PATH": f"{tmp_path}/tls"}
        env |= {"DOCKER_TLS_VERIFY": "1"}
    env |= {"REQUESTS_CA_BUNDLE": "", "CURL_CA_BUNDLE": ""}
    built = funker.ok(*selection, "build", tmp_path / "app", "--name", name, env=env)
    assert engine.images.get(built.stdout.strip())
    assert "classic builder" not in built.stderr
