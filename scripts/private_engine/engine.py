"""Start and stop the lab's engines and their swarm."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import time
from pathlib import Path

from private_engine import (
    api,
    base_image,
    kernel_modules,
    mount_points,
    network,
    permission,
    processes,
)
from private_engine.commands import run, say
from private_engine.debian import CACHE, Release
from private_engine.errors import LabError
from private_engine.state import BASE_IMAGE, REGISTRY_PORT, Lab, Node, locked
from private_engine.surroundings import LABEL

#: Seconds for an engine or the registry to start. Two are usual.
START_TIMEOUT_S = 60
#: An engine exits with this if containerd takes 15 s to start, as on a busy machine. On a real
#: node, systemd then starts the engine again.
CONTAINERD_TIMEOUT = "timeout waiting for containerd to start"
RESTART_ATTEMPTS = 3
SWARM_PORT = 2377
#: Log lines to print after an engine has crashed.
LAST_LINES = 60
#: The path inside an engine's mount namespace, where /run belongs to the engine.
SOCKET = "/var/run/docker.sock"
#: Bytes for a node's images and containers. The file is sparse and grows with them.
DATA_SIZE = 40 << 30
#: The engines' proxy is a closed port, so they reach no registry outside the lab, and no test
#: depends on one. Containers don't inherit it, so apt and pip work in builds.
CLOSED_PROXY = "http://127.0.0.1:3"

# Runs in the engine's own mount namespace, so that the engine's mounts disappear with the engine.
# /run is separate, because engines keep locks and plugin sockets there. /usr comes from the lab's
# Debian and everything else from the machine: engines of any release run here, and containers can
# mount any directory.
# Not `ip netns exec`, which mounts /sys again, so that the engine finds no cgroups.
START = """
set -e
hostname "$NODE_NAME"
mount --bind "$NODE/run" /run
mount --bind "$NODE/etc" /etc/docker
mount --bind "$NODE/opt" /opt/containerd
# Without loop devices the data lies in the machine's own file system, which is slower.
mount -o loop,noatime,nobarrier "$NODE/data.ext4" /var/lib/docker ||
    mount --bind "$NODE/data" /var/lib/docker
mount -o bind,ro "$NODE_PROGRAMS" /usr
export PATH=/usr/sbin:/usr/bin
exec dockerd "$@"
"""


def up(*, nodes: int = 1, private_engine: bool = False, temporary: bool = False) -> Lab:
    """Start nodes until the lab has at least this many. Healthy nodes stay as they are.

    Raises NotPossible or NotAllowed if we may not change this machine.
    """
    if not is_up(Lab.load(), nodes):
        permission.require(private_engine=private_engine)
    with locked():
        lab = Lab.load()
        if lab.slot is not None and lab.release != Release.wanted(lab.release.name):
            raise LabError(
                f"the lab is up with the engine of Debian {lab.release.name}",
                hint="run scripts/lab down first, or unset FUNKER_LAB_DEBIAN",
            )
        permission.ensure_commands(permission.PACKAGES)
        lab.temporary = temporary and (lab.temporary or lab.slot is None)
        _bring_up(lab, nodes)
        lab.save()
        return lab


def down(*, purge: bool = False) -> None:
    """Stop the lab and remove everything that the lab made. Only `purge` removes the cache."""
    with locked():
        lab = Lab.load()
        _take_down(lab)
        if purge and CACHE.exists():
            if network.bridges():
                raise LabError("another lab is up, and its engine runs from the cache")
            shutil.rmtree(CACHE)


def environment(lab: Lab) -> dict[str, str]:
    """Return the variables that programs need, such as the addresses of the engines."""
    variables = {
        "DOCKER_HOST": lab.node(1).host,
        "FUNKER_DOCKER_SOCKET": SOCKET,
        "FUNKER_BASE": BASE_IMAGE,
        "FUNKER_LAB_DEBIAN": lab.release.name,
        "FUNKER_LAB_DIR": str(lab.directory),
        "FUNKER_LAB_NODES": " ".join(node.host for node in lab.nodes),
        "PATH": os.pathsep.join(dict.fromkeys([str(lab.release.plugins), *os.get_exec_path()])),
    }
    return {**variables, "FUNKER_LAB_REGISTRY": lab.registry_address} if lab.registry else variables


def restart(number: int) -> None:
    """Kill a node's engine and containers, then start the engine again with its stored data."""
    with locked():
        node = Lab.load().node(number)
        for attempt in range(1, RESTART_ATTEMPTS + 1):
            try:
                _relaunch(node)
                return
            except LabError as error:
                if CONTAINERD_TIMEOUT not in str(error) or attempt == RESTART_ATTEMPTS:
                    raise
                say(f"starting the engine of {node.name} again: {CONTAINERD_TIMEOUT}")


def _relaunch(node: Node) -> None:
    processes.kill_node(node)
    for file in (node.directory / "dockerd.pid", *(node.directory / "exec").rglob("*.pid")):
        file.unlink(missing_ok=True)  # another process may have this ID now
    _launch(node)


def start_registry() -> Lab:
    """Start an image registry on the bridge, for images that several nodes need."""
    with locked():
        lab = Lab.load()
        if not processes.alive(lab.registry):
            _start_registry(lab)
        return lab


def _bring_up(lab: Lab, nodes: int) -> None:
    if lab.slot is not None and not is_up(lab):
        # Node 1 is the only manager, so the other nodes are useless without node 1.
        _take_down(lab)
    if lab.slot is None:
        lab.slot = network.choose_slot()
        lab.save()
    network.make_bridge(lab)
    lab.release.provide()
    kernel_modules.load()
    wanted = max(nodes, *lab.engines, 1)
    for node in map(lab.node, range(1, wanted + 1)):
        if not healthy(node):
            _replace(node)
        base_image.provide(node)


def _take_down(lab: Lab) -> None:
    if lab.slot is not None and os.geteuid() != 0:
        raise LabError("taking the lab down needs root")
    if lab.registry:
        processes.kill([lab.registry])
    if lab.slot is not None:
        for node in lab.nodes:
            _end(node)
        network.remove_bridge(lab)
        if not network.bridges():
            mount_points.remove()
    shutil.rmtree(lab.directory / "registry", ignore_errors=True)
    lab.file.unlink(missing_ok=True)
    if lab.directory.exists() and not any(lab.directory.iterdir()):
        lab.directory.rmdir()
    lab.slot = None
    lab.engines = {}
    lab.registry = None


def _start_registry(lab: Lab) -> None:
    gateway = lab.gateway  # raises if the lab isn't up
    permission.ensure_commands({"docker-registry": "docker-registry"})
    data = lab.directory / "registry"
    data.mkdir(exist_ok=True)
    settings = data / "settings.yml"
    settings.write_text(
        "version: 0.1\n"
        f"storage: {{filesystem: {{rootdirectory: {data / 'images'}}}}}\n"
        f"http: {{addr: {gateway}:{REGISTRY_PORT}}}\n"
    )
    with (data / "log").open("wb") as log:
        started = subprocess.Popen(
            ["docker-registry", "serve", str(settings)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    lab.registry = processes.identify(started.pid)
    lab.save()
    deadline = time.monotonic() + START_TIMEOUT_S
    while not _listens(gateway, REGISTRY_PORT):
        if started.poll() is not None or time.monotonic() > deadline:
            raise LabError(f"the registry doesn't start:\n{(data / 'log').read_text()}")
        time.sleep(0.05)


def is_up(lab: Lab, nodes: int = 1) -> bool:
    """Whether the lab's first nodes are healthy, up to this number."""
    return lab.slot is not None and all(healthy(lab.node(n)) for n in range(1, nodes + 1))


def healthy(node: Node) -> bool:
    """Whether the node's engine responds and is active in the swarm."""
    return (
        processes.alive(node.engine)
        and api.responds(node.socket)
        and bool(swarm_state(node) == "active")
    )


def swarm_state(node: Node) -> str:
    return str(api.get(node.socket, "/info")["Swarm"]["LocalNodeState"])


def _replace(node: Node) -> None:
    _forget(node)
    _start(node)
    _join(node)


def _start(node: Node) -> None:
    say(f"starting the engine of {node.name}")
    _end(node)
    # Recorded first: after a crash here, `down` cleans up what this function made.
    node.lab.engines[node.number] = None
    node.lab.save()
    mount_points.make()
    for name in ("run", "etc", "opt", "data"):
        (node.directory / name).mkdir(parents=True)
    _write_resolvers(node.directory / "run")
    settings = {"features": {"containerd-snapshotter": node.lab.release.has_containerd_store}}
    (node.directory / "etc/daemon.json").write_text(json.dumps(settings))
    _make_file_system(node.directory / "data.ext4")
    network.make_namespace(node)
    _launch(node)


def _launch(node: Node) -> None:
    """Start the engine's process in the node's namespace, with the node's directories."""
    enter = ("nsenter", f"--net={network.NAMESPACES / node.namespace}")
    unshare = ("unshare", "--mount", "--uts", "--propagation", "private")
    environment = {
        **os.environ,
        processes.MARK: str(node.directory),
        "NODE": str(node.directory),
        "NODE_NAME": node.name,
        "NODE_PROGRAMS": str(node.lab.release.programs),
    }
    if not os.environ.get("FUNKER_LAB_ONLINE"):
        # The loopback is always exempt.
        environment |= {"HTTPS_PROXY": CLOSED_PROXY, "NO_PROXY": node.lab.subnet}
    with node.log.open("wb") as log:
        engine = subprocess.Popen(
            [*enter, *unshare, "sh", "-c", START, "sh", *_options(node)],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            env=environment,
            # Ctrl-C in the terminal must not reach the engine.
            start_new_session=True,
        )
    process = processes.identify(engine.pid)
    if process is None:
        raise LabError(f"the engine of {node.name} ended at once:\n{node.log.read_text()}")
    node.lab.engines[node.number] = process
    node.lab.save()
    if os.environ.get("FUNKER_LAB_GOES_FIRST"):
        processes.prefer(node, engine.pid)
    _wait_until_up(node, engine)


def _options(node: Node) -> list[str]:
    return [
        f"--host={node.host}",
        # Services in the swarm use this path for their node's engine.
        f"--host=unix://{SOCKET}",
        f"--exec-root={node.directory / 'exec'}",
        f"--pidfile={node.directory / 'dockerd.pid'}",
        f"--label={LABEL}={node.lab.directory}",
        # `processes.of_node` finds containers by their cgroup.
        "--exec-opt=native.cgroupdriver=cgroupfs",
        f"--cgroup-parent=/{node.cgroup}",
        f"--insecure-registry={node.lab.subnet}",
        f"--mtu={network.outward_mtu()}",
        # Imaginary units, so that tests can reserve resources as with GPUs.
        "--node-generic-resource=made-up=2",
        *(f"--dns={server}" for server in network.name_servers()),
    ]


def _make_file_system(file: Path) -> None:
    """Create a file system in a file, for the thousands of small files that the engine stores.

    Writes never wait for the machine's disk, and removing the file removes everything at once.
    """
    with file.open("wb") as sparse:
        sparse.truncate(DATA_SIZE)
    run("mkfs.ext4", "-q", "-O", "^has_journal", "-E", "nodiscard", str(file))


def _write_resolvers(run_directory: Path) -> None:
    """Write the resolvers to the engine's own /run, if /etc/resolv.conf is a link into /run."""
    target = Path("/etc/resolv.conf").resolve()
    if target.is_relative_to("/run"):
        file = run_directory / target.relative_to("/run")
        file.parent.mkdir(parents=True)
        file.write_text("".join(f"nameserver {server}\n" for server in network.name_servers()))


def _wait_until_up(node: Node, engine: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + START_TIMEOUT_S
    while not api.responds(node.socket):
        ended = engine.poll() is not None
        if ended or time.monotonic() > deadline:
            log = node.log.read_text(errors="replace")[-3000:]
            raise LabError(
                f"the engine of {node.name} {'ended' if ended else 'does not respond'}; "
                f"the end of {node.log}:\n{log}"
            )
        time.sleep(0.05)


def _join(node: Node) -> None:
    """Create the swarm on node 1. Other nodes join as workers."""
    listen = {
        "ListenAddr": f"{node.address}:{SWARM_PORT}",
        "AdvertiseAddr": f"{node.address}:{SWARM_PORT}",
    }
    if node.number == 1:
        api.request(node.socket, "POST", "/swarm/init", listen)
        return
    manager = node.lab.node(1)
    token = api.get(manager.socket, "/swarm")["JoinTokens"]["Worker"]
    join = {**listen, "JoinToken": token, "RemoteAddrs": [f"{manager.address}:{SWARM_PORT}"]}
    api.request(node.socket, "POST", "/swarm/join", join)


def _forget(node: Node) -> None:
    """Remove a broken worker from the swarm, so that a new node can join under the same name."""
    manager = node.lab.node(1)
    if node.number == 1 or not healthy(manager):
        return
    for member in api.get(manager.socket, "/nodes"):
        if member["Description"]["Hostname"] == node.name:
            api.request(manager.socket, "DELETE", f"/nodes/{member['ID']}", force="true")


def _end(node: Node) -> None:
    if node.engine is not None and not processes.alive(node.engine) and node.log.exists():
        say(f"the engine of {node.name} had ended by itself:\n{_crash_log(node.log)}")
    processes.kill_node(node)
    network.remove_namespace(node)
    if node.directory.exists():
        shutil.rmtree(node.directory)
    node.lab.engines.pop(node.number, None)


def _crash_log(log: Path) -> str:
    """Return the log lines around the crash, or the last lines. Go prints pages of stack traces."""
    lines = log.read_text(errors="replace").splitlines()
    crashes = (
        n for n, line in enumerate(lines) if line.startswith(("panic:", "fatal error:", "SIG"))
    )
    at = next(crashes, len(lines))
    return "\n".join(lines[max(0, at - LAST_LINES // 2) : at + LAST_LINES])


def _listens(address: str, port: int) -> bool:
    try:
        socket.create_connection((address, port), timeout=5).close()
    except OSError:
        return False
    return True
