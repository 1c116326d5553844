"""Funker's overlay networks: `funker` for callers and functions, and those of `separation`.

The first deploy or the controller's stack creates them. They are attachable, so standalone
containers can join. The subnets are large because every replica start allocates an address, and the
previous one is only released a little later.

Docker doesn't derive an overlay's MTU from the links between the nodes. If it is too large, small
packets pass and large ones are lost. So a new network takes the MTU of the swarm's other overlays.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

import docker.errors

from funker.backends.errors import NetworkUnusable, SubnetClash
from funker.backends.swarm.engine.client import Engine
from funker.backends.swarm.engine.objects import Network
from funker.backends.swarm.services.placement import hostname
from funker.progress_log import report_progress
from funker.spec import SpecError
from funker.spec.environments import is_copy, is_preview

NETWORK = "funker"
#: The network of production's web apps that only the gateway may reach.
PRIVATE_NETWORK = "funker-private"
#: The same for environments with a suffix, `dev` and `run`, whose code isn't released yet.
STAGING_NETWORK = "funker-staging"
#: The same for previews, whose code nobody may have reviewed.
PREVIEW_NETWORK = "funker-previews"
#: These networks, with their default subnets.
SEPARATE_NETWORKS = {
    PRIVATE_NETWORK: "10.212.16.0/20",
    PREVIEW_NETWORK: "10.212.32.0/20",
    STAGING_NETWORK: "10.212.48.0/20",
}
#: The networks on which replicas reach the router and the gateway.
FUNCTION_NETWORKS = (NETWORK, *SEPARATE_NETWORKS)
#: The network between the built-in registry and its proxies.
REGISTRY_NETWORK = "funker-registry"
#: Lies outside Docker's default address pools, which start at 10.0.0.0 and 172.17.0.0.
DEFAULT_SUBNET = "10.213.0.0/16"
#: The name of the controller's stack. The network carries this stack's label, so the stack uses
#: it.
STACK = "funker"

#: Docker's label for the name of the stack that a resource belongs to.
STACK_LABEL = "com.docker.stack.namespace"
#: The driver's option with the MTU of the links between the nodes. Docker subtracts its headers.
MTU_OPTION = "com.docker.network.driver.mtu"
DEFAULT_MTU = 1500
#: The option in which an overlay network has the VXLAN ID that its swarm has allocated.
_VXLAN_OPTION = "com.docker.network.driver.overlay.vxlanid_list"
#: Alternative subnets to suggest when the requested one overlaps with another.
_CANDIDATE_SUBNETS = [f"10.{second}.0.0/16" for second in (*range(213, 255), *range(100, 213))]


def network_names(engine: Engine) -> dict[str, str]:
    return {str(network["Id"]): str(network["Name"]) for network in engine.api.networks()}


def separate_network(labels: Mapping[str, str]) -> str:
    """Return the network of a restricted web app with these labels."""
    if is_preview(labels):
        return PREVIEW_NETWORK
    return STAGING_NETWORK if is_copy(labels) else PRIVATE_NETWORK


def nat_networks(networks: Sequence[Network]) -> list[str]:
    """Return the source addresses that Docker gives to connections whose client it hides."""
    translated = []
    for network in networks:
        for config in (network.get("IPAM") or {}).get("Config") or ():
            if network.get("Ingress"):
                translated.append(config.get("Subnet", ""))
            elif network["Name"] == "docker_gwbridge":  # for IPv6 and loopback clients
                translated.append(config.get("Gateway", ""))
    return sorted(filter(None, translated))


def parse_subnet(text: str | None) -> ipaddress.IPv4Network:
    try:
        subnet = ipaddress.IPv4Network(text or DEFAULT_SUBNET)
    except ValueError as exc:
        raise SpecError("subnet", str(exc), hint=f"Write it like `{DEFAULT_SUBNET}`.") from exc
    if subnet.prefixlen > 24:
        raise SpecError(
            "subnet",
            f"{subnet} has {subnet.num_addresses} addresses, and replicas need many",
            hint=f"Give a /16, like `{DEFAULT_SUBNET}`.",
        )
    return subnet


class NetworkGone(NetworkUnusable):
    """The network was removed from the swarm, but the engine still lists it.

    A node keeps its local instance of a removed overlay network until the last container detaches.
    """

    def __init__(self, network_id: str) -> None:
        super().__init__(f"the network {network_id} was removed meanwhile", hint="Deploy again.")
        self.network_id = network_id


def retry_without_removed_networks[T](attempt: Callable[[Collection[str]], T]) -> T:
    """Call `attempt` with the IDs of removed networks, retrying for each new `NetworkGone`."""
    removed_networks: set[str] = set()
    while True:
        try:
            return attempt(removed_networks)
        except NetworkGone as error:
            if error.network_id in removed_networks:
                raise
            removed_networks.add(error.network_id)


def removed_network_error(error: docker.errors.APIError) -> NetworkGone | None:
    """Return a `NetworkGone` if the API error is about a missing network, or else None."""
    match = re.search(r"network (\w+) not found", str(error.explanation))
    return NetworkGone(match[1]) if match else None


def ensure_network(
    engine: Engine,
    *,
    subnet: str | None,
    removed_networks: Collection[str] = (),
    name: str = NETWORK,
    mtu: int = 0,
    like: Network | None = None,
) -> str:
    """Return the ID of the network with this `name`, creating the network if necessary.

    Networks whose ID is in `removed_networks` are ignored. `mtu` is as for `choose_mtu`. A new
    network has the options and labels of `like`.
    """
    requested = parse_subnet(subnet)
    with engine.errors():
        networks = [
            network for network in engine.api.networks() if network["Id"] not in removed_networks
        ]
        if (existing := find_network(networks, name)) is not None:
            return _require_attachable(existing)
        taken = [*_subnets(networks), *_addresses_of_nodes(engine)]
        _check_free(name, requested, taken)
        report_progress(f"creating the network {name} ({requested})")
        like = like or {"Labels": {STACK_LABEL: STACK}}
        mtu = choose_mtu(mtu, networks, like)
        return _create(engine, {**like, "Name": name, "Attachable": True}, requested, mtu)


def ensure_separate_network(
    engine: Engine, name: str, *, removed_networks: Collection[str] = (), subnet: str | None = None
) -> str:
    """Return the ID of one of `SEPARATE_NETWORKS`, creating the network if necessary.

    A new one has the MTU and the options of `funker`, such as `encrypted`. If `subnet` or its
    default is taken, it gets a free one.
    """
    with engine.errors():
        networks = [net for net in engine.api.networks() if net["Id"] not in removed_networks]
        if (existing := find_network(networks, name)) is not None:
            return _require_attachable(existing)
        taken = [taken for taken, _ in (*_subnets(networks), *_addresses_of_nodes(engine))]
    subnet = subnet or SEPARATE_NETWORKS[name]
    main = find_network(networks, NETWORK) or {}
    return ensure_network(
        engine,
        name=name,
        subnet=str(_first_free([subnet, *_CANDIDATE_SUBNETS], taken) or subnet),
        removed_networks=removed_networks,
        mtu=mtu_of(main),
        like={**main, "Labels": {STACK_LABEL: STACK}},
    )


def mtu_of(network: Network) -> int:
    text = (network.get("Options") or {}).get(MTU_OPTION, "")
    return int(text) if text.isdecimal() and int(text) else DEFAULT_MTU


def choose_mtu(given: int, existing: Sequence[Network], like: Network) -> int:
    """Return the MTU for a new network, or 0 for the engine's default. Pure.

    Unless one is `given`, it is the smallest of the swarm's overlays and of an archived network.
    """
    models = [network for network in existing if network.get("Driver") == "overlay"]
    if MTU_OPTION in (like.get("Options") or {}):
        models.append(like)
    smallest = min(map(mtu_of, models), default=DEFAULT_MTU)
    return given or (0 if smallest == DEFAULT_MTU else smallest)


def create_overlay(engine: Engine, like: Network, mtu: int) -> str:
    """Create a network like one that the API has described, and return its ID.

    An `mtu` of 0 is the engine's default. Raises Docker's errors.
    """
    options = {
        name: value
        for name, value in (like.get("Options") or {}).items()
        if name not in (_VXLAN_OPTION, MTU_OPTION)
    }
    created = engine.api.create_network(
        like["Name"],
        driver="overlay",
        scope="swarm",
        options=options | ({MTU_OPTION: str(mtu)} if mtu else {}),
        attachable=like.get("Attachable"),
        internal=like.get("Internal"),
        labels=like.get("Labels"),
        ipam=like.get("IPAM"),
    )
    return str(created["Id"])


def find_network(networks: Sequence[Network], name: str) -> Network | None:
    """Return the network with this name or ID, preferring swarm scope to local scope."""
    matches = [network for network in networks if network["Name"] == name or network["Id"] == name]
    matches.sort(key=lambda network: network.get("Scope") != "swarm")
    return matches[0] if matches else None


def check_subnet(network: Network, required: str) -> None:
    """Raise `NetworkUnusable` if a subnet is required, and the network has another."""
    configs = (network.get("IPAM") or {}).get("Config") or [{}]
    current = configs[0].get("Subnet")
    if required and current and parse_subnet(required) != parse_subnet(current):
        raise NetworkUnusable(
            f"the network {network['Name']} has {current}, and that can't be changed",
            hint="Leave --subnet out. Or remove the network's services, run `funker down`, and "
            "bring the controller up again.",
        )


def is_function_network(network: Network) -> bool:
    return bool(network["Name"] in FUNCTION_NETWORKS and network.get("Scope") == "swarm")


def is_attachable(network: Network) -> bool:
    """Whether this is an overlay network that standalone containers, such as relays, can join."""
    return bool(network.get("Driver") == "overlay" and network.get("Attachable"))


def funker_network_id(networks: Sequence[Network]) -> str:
    network = find_network(networks, NETWORK)
    if network is None:
        raise NetworkUnusable(
            f"there is no network {NETWORK} yet", hint="The first `funker deploy` makes it."
        )
    return _require_attachable(network)


def attachable_network_id(
    networks: Sequence[Network], network_ids: Sequence[str], *, function: str
) -> str:
    """Return the ID of an attachable network among `network_ids`, preferably Funker's own."""
    joined = [network for network in networks if network["Id"] in network_ids]
    usable = [network for network in joined if is_attachable(network)]
    usable.sort(
        key=lambda network: (not is_function_network(network), network_ids.index(network["Id"]))
    )
    if usable:
        return str(usable[0]["Id"])
    names = ", ".join(network["Name"] for network in joined) or "none"
    raise NetworkUnusable(
        f"{function} is on no attachable network (its networks: {names})",
        hint=f"Add `networks: [{NETWORK}]` to the service, and at the end of its stack file "
        f"`networks: {{{NETWORK}: {{external: true}}}}`; or declare one of its own networks "
        "with `attachable: true`.",
    )


def _require_attachable(network: Network) -> str:
    """Return the network's ID. Raises `NetworkUnusable` if it isn't attachable."""
    if is_attachable(network):
        return str(network["Id"])
    problem = "not attachable" if network.get("Driver") == "overlay" else "no overlay of the swarm"
    name = network["Name"]
    raise NetworkUnusable(
        f"there is a network {name}, but it is {problem}",
        hint=f"Remove it (`docker network rm {name}`) and try again, to create it anew.",
    )


def _create(engine: Engine, like: Network, subnet: ipaddress.IPv4Network, mtu: int) -> str:
    name = like["Name"]
    try:
        return create_overlay(engine, {**like, "IPAM": {"Config": [{"Subnet": str(subnet)}]}}, mtu)
    except docker.errors.APIError as exc:
        message = str(exc.explanation)
        if "already exists" in message or "name conflicts" in message:  # another deploy was faster
            if (existing := find_network(engine.api.networks(), name)) is not None:
                return _require_attachable(existing)
        elif "overlap" in message:
            raise _overlap_error(name, subnet, "a network of another node", []) from exc
        raise


def _check_free(
    name: str, requested: ipaddress.IPv4Network, taken: Sequence[tuple[ipaddress.IPv4Network, str]]
) -> None:
    for other, owner in taken:
        if requested.overlaps(other):
            raise _overlap_error(
                name, requested, f"{owner} ({other})", [subnet for subnet, _ in taken]
            )


def _overlap_error(
    name: str, requested: ipaddress.IPv4Network, owner: str, taken: Sequence[ipaddress.IPv4Network]
) -> SubnetClash:
    suggestion = _first_free(_CANDIDATE_SUBNETS, [requested, *taken])
    setting = "--subnet " if name == NETWORK else "FUNKER_REGISTRY_SUBNET="
    return SubnetClash(
        f"the network {name} would have {requested}, which overlaps with {owner}",
        hint=f"Choose another: `{setting}{suggestion or 'CIDR'}`.",
    )


def _first_free(
    candidates: Sequence[str], taken: Sequence[ipaddress.IPv4Network]
) -> ipaddress.IPv4Network | None:
    subnets = map(ipaddress.IPv4Network, candidates)
    return next((subnet for subnet in subnets if not any(map(subnet.overlaps, taken))), None)


def _subnets(networks: Sequence[Network]) -> Iterator[tuple[ipaddress.IPv4Network, str]]:
    for network in networks:
        for config in (network.get("IPAM") or {}).get("Config") or []:
            subnet = _network_or_none(str(config.get("Subnet") or ""))
            if subnet is not None:
                yield subnet, f"the network {network['Name']}"


def _addresses_of_nodes(engine: Engine) -> Iterator[tuple[ipaddress.IPv4Network, str]]:
    for node in engine.api.nodes():
        address = _network_or_none(str((node.get("Status") or {}).get("Addr") or ""))
        if address is not None and address.network_address != ipaddress.IPv4Address(0):
            yield address, f"the address of node {hostname(node)}"


def _network_or_none(text: str) -> ipaddress.IPv4Network | None:
    try:
        return ipaddress.IPv4Network(text)
    except ValueError:
        return None  # IPv6, or empty
