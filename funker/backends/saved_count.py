"""The one record of a replica count that an unfinished change has to restore. Pure."""

from __future__ import annotations

from typing import Literal, NamedTuple

#: The change that has saved a count, which says who restores it:
#:
#: - `stop`: an update, a move or a restore has stopped the service. The next holder of its
#:   operation record starts it.
#: - `mtu`: it is stopped, and detached from its networks. Only the change of the MTU can start it.
#: - `surge`: the gateway has an additional replica, while it moves to another node.
type Reason = Literal["stop", "mtu", "surge"]


class SavedCount(NamedTuple):
    """Each backend stores it beside the count, so one write changes both, and one undoes that."""

    #: The replica count and the pin to restore.
    replicas: int
    was_pinned: bool = False
    #: The app for whose release command a worker has stopped.
    app: str = ""
    reason: Reason = "stop"
