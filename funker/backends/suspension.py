"""The record of a replica count that an unfinished change has to restore. Pure."""

from __future__ import annotations

from typing import NamedTuple


class Suspension(NamedTuple):
    """A service has no replicas until an update, a move, a restore or a change of the MTU ends.

    Each backend stores it with the count, so one write makes both changes, and one undoes them.
    """

    #: The replica count and the pin to restore.
    replicas: int
    was_pinned: bool = False
    #: The app for whose release command a worker has stopped.
    app: str = ""
    #: Whether the service is detached from its networks. Only the change of the MTU can resume it.
    is_for_mtu: bool = False
