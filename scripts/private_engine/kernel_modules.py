"""Loads the kernel modules that an engine would load with `modprobe`.

The lab's engines can't do that: their /usr has neither `modprobe` nor this kernel's modules.
"""

from __future__ import annotations

from private_engine.commands import works

#: Without br_netfilter, no task can join an overlay network. The others are for virtual IPs.
MODULES = ("br_netfilter", "ip_vs", "ip_vs_rr")


def load() -> None:
    """Load what this machine has. The modules stay loaded, because others may use them, too."""
    for module in MODULES:
        # This fails in a container, for example, where the kernel may still have what is needed.
        works("modprobe", "--quiet", module)
