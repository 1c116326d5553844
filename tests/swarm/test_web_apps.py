"""Deploys images of ordinary web servers that weren't written for Funker."""

from __future__ import annotations

import os
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from docker import DockerClient

from funker.images import builder, web_image
from funker.images.languages.language_versions import DEFAULT_BASE
from tests.image_names import local_image
from tests.swarm.conftest import Names

if TYPE_CHECKING:
    from tests.command_line import Funker

BASE = os.environ.get("FUNKER_BASE") or DEFAULT_BASE
#: Between two requests during a deploy. Without a pause, they would take a whole core.
PAUSE_S = 0.05

#: An image with a single static program: no shell, no libraries, no /etc/passwd and no /tmp.
BUSYBOX = f"""\
FROM {BASE} AS tools
RUN apt-get update && apt-get install -y --no-install-recommends busybox-static
RUN mkdir /www && echo 'from busybox' > /www/index.html
FROM scratch
COPY --from=tools /bin/busybox /busybox
COPY --from=tools /www /www
EXPOSE 80
ENTRYPOINT ["/busybox", "httpd"]
CMD ["-f", "-p", "80", "-h", "/www"]
"""

#: Like the official image: starts as root, and changes to another user.
NGINX = f"""\
FROM {BASE}
RUN apt-get update && apt-get install -y --no-install-recommends nginx-light
RUN echo 'from nginx' > /var/www/html/index.html \\
 && ln -sf /dev/stdout /var/log/nginx/access.log && ln -sf /dev/stderr /var/log/nginx/error.log
EXPOSE 80
STOPSIGNAL SIGQUIT
ENTRYPOINT []
CMD ["nginx", "-g", "daemon off;"]
"""


#: Its program may use ports below 1024, like the official image of Caddy.
SLOW = f"""\
FROM {BASE}
RUN cp /usr/local/bin/python3 /usr/local/bin/server && python3 -c 'import os, struct; os.setxattr( \
    "/usr/local/bin/server", "security.capability", \
    struct.pack("<5I", 0x2000001, 1 << 10, 0, 0, 0))'
COPY server.py /srv/
WORKDIR /srv
CMD ["server", "server.py"]
"""
#: A web server that reads its port from PORT, and responds with its version.
SERVER = """\
import os, time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ.get("VERSION", "1").encode())

time.sleep(float(os.environ.get("START_S", "0")))
ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"""


@pytest.fixture(scope="module")
def url(control_plane: str) -> str:
    return control_plane


@pytest.fixture(scope="module")
def image(engine: DockerClient, module_names: Names) -> Callable[[str], str]:
    """Build an image from a Dockerfile, and return its name."""

    def build(dockerfile: str) -> str:
        tag = local_image(module_names("web"))
        builder.run(engine, dockerfile=dockerfile, tag=tag)
        return tag

    return build


def get(url: str) -> str:
    with urllib.request.urlopen(url, timeout=60) as response:
        return str(response.read().decode())


def test_an_image_without_a_shell_serves_as_an_unprivileged_user(
    funker: Funker,
    image: Callable[[str], str],
    names: Names,
    url: str,
    engine: DockerClient,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    name, busybox = names("shop"), image(BUSYBOX)
    funker.ok("deploy", "--image", busybox, "--port", "80", "--public", name)
    assert get(f"{url}/function/{name}/") == "from busybox\n"
    container = engine.containers.list(filters={"name": f"{name}."})[0]
    assert container.attrs["Config"]["User"] == "10001:10001"

    # An update needs a health check that works without a shell.
    monkeypatch.setattr(web_image, "runtime_version", lambda _: "later")
    old = engine.services.list(filters={"name": name})[0].attrs["Spec"]["TaskTemplate"]
    renewed = web_image.renew(
        engine.images.get(old["ContainerSpec"]["Image"]).attrs, name, docker=engine
    )
    funker.ok("deploy", "--image", renewed.id, "--port", "80", "--public", name)
    spec = engine.services.list(filters={"name": name})[0].attrs["Spec"]
    assert spec["TaskTemplate"]["ContainerSpec"]["Healthcheck"]["Test"][0] == "CMD"
    assert get(f"{url}/function/{name}/") == "from busybox\n"


def test_the_error_for_an_image_that_needs_root_names_the_option(
    funker: Funker, image: Callable[[str], str], names: Names, url: str
) -> None:
    name, nginx = names("nginx"), image(NGINX)
    command = ["deploy", "--image", nginx, "--port", "80", "--public", name]
    failed = funker(*command)
    assert failed.code == 1, failed
    assert "Permission denied" in failed.stderr
    assert "Its image may need `--user root`." in failed.stderr
    assert "may need `--user root` if its log" in funker.ok("ls").stderr

    funker.ok(*command, "--user", "root")
    assert get(f"{url}/function/{name}/") == "from nginx\n"


def test_the_old_version_serves_until_a_slow_server_is_ready(
    funker: Funker, names: Names, url: str, tmp_path: Path
) -> None:
    """From a source whose Dockerfile knows nothing of Funker."""
    name = names("slow")
    (tmp_path / "Dockerfile").write_text(SLOW)
    (tmp_path / "server.py").write_text(SERVER)
    deploy = ["deploy", tmp_path, name, "--port", "81", "--public"]
    funker.ok(*deploy)
    page, versions = f"{url}/function/{name}/", list[str]()
    with ThreadPoolExecutor() as threads:
        update = threads.submit(funker.ok, *deploy, "-e", "VERSION=2", "-e", "START_S=10")
        while not wait([update], PAUSE_S).done:
            versions.append(get(page))
        update.result()
    assert versions[0] == "1"
    assert get(page) == "2"


def test_a_deploy_fails_if_the_replicas_exit_immediately(
    funker: Funker, image: Callable[[str], str], names: Names, url: str
) -> None:
    """The autoscaler soon stops restarting such a function, and then wants no replicas."""
    failed = funker("deploy", "--image", image(f'FROM {BASE}\nCMD ["false"]'), names("shop"))
    assert failed.code == 1, failed
    assert "Its image may need `--port PORT`." in failed.stderr


def test_a_new_app_is_ready_to_deploy(
    funker: Funker, names: Names, url: str, tmp_path: Path
) -> None:
    name = names("express")
    funker.ok("new", "--lang", "express", tmp_path / name)
    funker.ok("deploy", "--public", tmp_path / name)
    assert get(f"{url}/function/{name}?name=Ada").strip('"') == "Hello, Ada!"


@pytest.mark.parametrize("options", [(), ("--port", "81", "-e", "FUNKER_LOAD_TIMEOUT=15s")])
def test_the_error_for_a_missing_or_wrong_port_names_the_port(
    funker: Funker, image: Callable[[str], str], names: Names, options: tuple[str, ...]
) -> None:
    failed = funker("deploy", "--image", image(f"{BUSYBOX}EXPOSE 443\n"), names("shop"), *options)
    assert failed.code == 1, failed
    assert "`--port 80` or `--port 443`" in failed.stderr
    assert ("still loading. funker: nothing responds on" in failed.stderr) == bool(options)
