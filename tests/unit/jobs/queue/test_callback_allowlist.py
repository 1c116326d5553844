"""SSRF protection: the URLs that job callbacks may call."""

from __future__ import annotations

from ipaddress import IPv4Network, ip_address

import pytest

from funker.jobs.queue.callback_allowlist import AllowedHosts, Url, connected_networks

OWN = [IPv4Network("10.213.0.0/16")]


def is_refused(
    url: str, address: str = "", *, is_anonymous: bool = False, setting: str = ""
) -> bool:
    hosts = AllowedHosts.parse(setting, OWN)
    resolved = ip_address(address) if address else None
    return bool(hosts.denial_reason(Url.parse(url), resolved, is_anonymous=is_anonymous))


@pytest.mark.parametrize(
    "address",
    [
        "169.254.169.254", "100.100.100.200", "168.63.129.16", "fd00:ec2::254", "fe80::1",
        "::ffff:169.254.169.254", "64:ff9b::a9fe:a9fe", "0.0.0.0", "::", "255.255.255.255",
        "10.213.0.7",
    ],
)  # fmt: skip
def test_no_url_reaches_a_machine_s_credentials_or_the_controller(address: str) -> None:
    assert is_refused("http://example.com", address)
    host = f"[{address}]" if ":" in address else address
    assert is_refused(f"http://{host}/latest/meta-data")


@pytest.mark.parametrize("address", ["192.168.1.5", "10.0.0.1", "127.0.0.1", "::1", "100.64.0.1"])
def test_private_addresses_need_a_key(address: str) -> None:
    assert not is_refused("http://printer", address)
    assert is_refused("http://printer", address, is_anonymous=True)
    assert not is_refused("http://example.com", "93.184.215.14", is_anonymous=True)


def test_only_web_ports_and_unprivileged_ports_are_allowed() -> None:
    assert is_refused("http://example.com:25")
    assert not is_refused("http://example.com:8443")
    assert not is_refused(
        "http://funker-gateway:8080/function/add", "10.213.0.3", is_anonymous=True
    )
    assert is_refused("http://funker-gateway:5571", "10.213.0.3")


def test_the_setting_decides_for_every_caller_which_hosts_are_allowed() -> None:
    setting = "*.example.com, 10.0.0.0/8"
    for url, address in (("http://a.example.com", "127.0.0.1"), ("http://a", "10.213.0.1")):
        assert not is_refused(url, address, is_anonymous=True, setting=setting)
    assert is_refused("http://example.org", "93.184.215.14", setting=setting)
    assert is_refused("http://example.org", setting="none")


def test_a_container_s_networks_are_read_from_its_routes() -> None:
    routes = """Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT
eth1 00000000 010012AC 0003 0 0 0 00000000 0 0 0
eth0 0000D50A 00000000 0001 0 0 0 0000FFFF 0 0 0
"""
    assert connected_networks(routes) == OWN
    assert all(isinstance(network, IPv4Network) for network in connected_networks())
