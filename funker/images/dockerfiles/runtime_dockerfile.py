"""Generates the Dockerfile of the runtime image, which all functions of a language share.

On top of the base image, it installs tini, Python, pyzmq and the replica's code, plus Node.js for
JavaScript functions.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import NamedTuple

from funker.images.languages.language_versions import OLDEST_NODE, OLDEST_PYTHON, PYZMQ
from funker.images.plan import (
    LABEL_BASE,
    LABEL_PLATFORM,
    LABEL_RUNTIME,
    TAG_DIGITS,
    Plan,
    digest,
    file_digests,
    join_lines,
)
from funker.images.runtime import SECRET_SUPPORT, VERSION_VARIABLE, runtime_version
from funker.protocol.key_files import CLIENT_FILE
from funker.spec.web_defaults import is_root

#: The user that runs handlers. Secrets refer to this ID in `uid=`. It also gets a passwd entry,
#: because some programs look up the user's name.
UID = 10001

#: The launcher that every function image starts, regardless of the handler's language.
REPLICA_LAUNCHER = "/usr/bin/funker-replica"
ENTRYPOINT = ["/usr/bin/tini", "--", REPLICA_LAUNCHER]

#: Directory of the runtime with its self-contained Python in web server images (see `web_image`).
RELOCATABLE_DIR = "/opt/funker"
#: Command prefix that runs a program with the bundled shared libraries instead of the image's.
_LOADER = [f"{RELOCATABLE_DIR}/ld.so", "--library-path", f"{RELOCATABLE_DIR}/lib"]
RELOCATABLE_PYTHON = [*_LOADER, f"{RELOCATABLE_DIR}/bin/python3", "-I"]
RELOCATABLE_TINI = [*_LOADER, f"{RELOCATABLE_DIR}/bin/tini"]
RELOCATABLE_ENTRYPOINT = [*RELOCATABLE_TINI, "--", *RELOCATABLE_PYTHON, "-m", "funker_runtime"]
#: The health check for web server images, which may lack a shell.
AWAIT_READY = [*RELOCATABLE_PYTHON, f"{RELOCATABLE_DIR}/await_ready.py"]

APT_INSTALL = (
    "apt-get update && DEBIAN_FRONTEND=noninteractive "
    "apt-get install -y --no-install-recommends {} "
    "&& apt-get clean && rm -rf /var/lib/apt/lists/*"
)

_INSTALL_PYTHON = (
    f"command -v python3 > /dev/null || {{ {APT_INSTALL.format('python3 python3-pip')}; }}"
)
_CHECK_PYTHON = (
    f"python3 -c 'import sys; sys.exit(sys.version_info < {OLDEST_PYTHON} and "
    f""""the base image has Python %d.%d, and {".".join(map(str, OLDEST_PYTHON))} """
    """is the oldest that works" """
    "% sys.version_info[:2])' && { python3 -c 'import ctypes' "
    "|| { echo 'the base image has a Python without ctypes, which replicas need' >&2; false; }; }"
)

# `unchecked-hash` .pyc files don't depend on modification times, so layers and registries needn't
# preserve those, and a starting replica saves one stat call per module.
COMPILE = "python3 -m compileall -q --invalidation-mode unchecked-hash"

# Official Python images contain no .pyc files, and the replica's user can't write any.
_COMPILE_STDLIB = (
    f"{COMPILE} -x '/(dist-packages|site-packages|ensurepip|idlelib|lib2to3|test|tests|tkinter"
    """|turtledemo)/' "$(python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')" """
).strip()

# `find -newer` skips the runtime image's packages, which are already compiled. Compile errors are
# ignored, as pip does, because packages may contain files for old Python versions.
INSTALL_PACKAGES = (
    "touch /tmp/before && "
    "export PIP_NO_CACHE_DIR=1 PIP_COMPILE=0 PIP_DISABLE_PIP_VERSION_CHECK=1 && {} && "
    """find "$(python3 -c 'import sysconfig; print(sysconfig.get_path("platlib"))')" """
    f"-name '*.py' -newer /tmp/before -print0 | {{{{ xargs -0r {COMPILE} -q || true; }}}} && "
    "rm /tmp/before"
)

_VARIABLES = "PYTHONUNBUFFERED=1 PIP_BREAK_SYSTEM_PACKAGES=1 PIP_ROOT_USER_ACTION=ignore"
_INSTALL_PYZMQ = INSTALL_PACKAGES.format(f"python3 -m pip install pyzmq=={PYZMQ}")

#: Moves Funker's packages into site-packages, compiles them, and checks that they import.
_INSTALL_RUNTIME = (
    """site="$(python3 -c 'import sysconfig; print(sysconfig.get_path("purelib"))')" && """
    f'cp -r /opt/funker/. "$site" && {COMPILE} "$site/funker" "$site/funker_runtime" '
    "&& rm -r /opt/funker && python3 -I -c 'import funker.client, funker_runtime'"
)

#: A stack file's function has no seed from a backend. It derives one from the router's public key,
#: which only holders of a key know, and which stays when the function's key is replaced.
_DEFAULT_HASH_SEED = (
    f'if [ -z "$PYTHONHASHSEED" ] && [ -r {CLIENT_FILE} ]; then '
    f'PYTHONHASHSEED=$(grep -o "ROUTER_PUBLIC=[[:graph:]]*" {CLIENT_FILE} | cksum); '
    'export PYTHONHASHSEED="${PYTHONHASHSEED%% *}"; fi'
)
# The launcher is isolated from the function, which may set PATH or PYTHONPATH, or have a `json.py`.
_INSTALL_REPLICA = (
    "printf '%s\\n' '#!/bin/sh' 'export FUNKER_PYTHONPATH=\"$PYTHONPATH\"; unset PYTHONPATH' "
    f"'{_DEFAULT_HASH_SEED}' "
    """"exec $(command -v python3) -P -m funker_runtime \\"\\$@\\"" """
    f"> {REPLICA_LAUNCHER} && chmod +x {REPLICA_LAUNCHER}"
)

#: Where Node.js is copied to. It is linked from there unless the base image has its own.
_NODE_DIR = "/opt/node"
# Node.js 25 and later need libatomic, which slim images lack.
_LINK_NODE = (
    f"command -v node > /dev/null || {{ ln -s {_NODE_DIR}/bin/node /usr/local/bin/ && "
    f"ln -s {_NODE_DIR}/lib/node_modules/npm/bin/npm-cli.js /usr/local/bin/npm && "
    f"ln -s {_NODE_DIR}/lib/node_modules/npm/bin/npx-cli.js /usr/local/bin/npx && "
    # Otherwise `npm install --global` would put programs in a directory that isn't on PATH.
    f"echo prefix=/usr/local > {_NODE_DIR}/lib/node_modules/npm/npmrc && "
    f"{{ node --version > /dev/null 2>&1 || {{ {APT_INSTALL.format('libatomic1')}; }}; }}; }}"
)
_CHECK_NODE = (
    f"node -e 'if (parseInt(process.versions.node) < {OLDEST_NODE}) {{ "
    f'console.error("the base image has Node.js %s, and {OLDEST_NODE} is the oldest that works", '
    "process.versions.node); process.exit(1) }'"
)
_INSTALL_TINI = (
    f"if ! command -v tini > /dev/null; then {APT_INSTALL.format('tini')}; fi && "
    '{ test -x /usr/bin/tini || ln -s "$(command -v tini)" /usr/bin/tini; }'
)

# The home directory is set in passwd rather than with ENV, so that build steps keep root's HOME.
_ADD_USER = (
    f"grep -q '^[^:]*:[^:]*:{UID}:' /etc/group || echo 'funker:x:{UID}:' >> /etc/group; "
    f"grep -q '^[^:]*:[^:]*:{UID}:' /etc/passwd "
    f"|| echo 'funker:x:{UID}:{UID}:funker:/tmp:/usr/sbin/nologin' >> /etc/passwd"
)


class NodeImage(NamedTuple):
    """An official image of Node.js, from which a runtime image copies `node` and npm."""

    #: Like `node:26-slim`.
    name: str
    id: str

    @property
    def major(self) -> int:
        return int(self.name.rpartition(":")[2].partition("-")[0])


def plan_runtime(
    *,
    base_id: str,
    platform: str,
    runtime: Mapping[str, bytes],
    language: str = "python",
    node: NodeImage | None = None,
) -> Plan:
    """Plan a language's runtime image on a base image. `runtime` maps paths to file contents.

    Without `node`, JavaScript runs on the Node.js of the base image.
    """
    current = runtime_version(runtime)
    is_node = language == "node"
    dockerfile = join_lines(
        f"FROM {base_id}",
        "USER root",
        _run(_ADD_USER, _INSTALL_TINI, _INSTALL_PYTHON, _CHECK_PYTHON, _INSTALL_REPLICA),
        _run(f"export {_VARIABLES}", _INSTALL_PYZMQ, _COMPILE_STDLIB),
        *(_node_steps(node) if is_node else []),
        # Last, because the runtime changes most often.
        "COPY runtime/ /opt/funker/",
        f"RUN {_INSTALL_RUNTIME}",
        f"ENV {_VARIABLES} {SECRET_SUPPORT}",
        *(["ENV FUNKER_JAVASCRIPT=node"] if is_node else []),
        f"ENV {VERSION_VARIABLE}={current}",
        "WORKDIR /app",
        "STOPSIGNAL SIGTERM",
        "HEALTHCHECK NONE",
        f"ENTRYPOINT {json.dumps(ENTRYPOINT)}",
    )
    version = digest([dockerfile, platform, file_digests(runtime), node])
    return Plan(
        tag=f"funker/{language}:{version[:TAG_DIGITS]}",
        dockerfile=dockerfile,
        labels={
            LABEL_RUNTIME: version,
            LABEL_BASE: base_id,
            LABEL_PLATFORM: platform,
        },
        alias=f"funker-{language}",
    )


def _node_steps(node: NodeImage | None) -> list[str]:
    if node is None:
        return [_run(_CHECK_NODE)]
    copies = [
        f"COPY --from={node.name} /usr/local/{path} {_NODE_DIR}/{path}"
        for path in ("bin/node", "lib/node_modules/npm")
    ]
    return [*copies, _run(_LINK_NODE, _CHECK_NODE)]


def _run(*commands: str) -> str:
    """Return one step for the commands, because each step costs time. It ends at a failure."""
    return "RUN " + " && ".join(f"{{ {command}; }}" for command in commands)


def unprivileged_user(user: str) -> str:
    """Return the user that runs calls in an image with this `USER`. Never root."""
    return f"{UID}:{UID}" if is_root(user) else user
