"""What Funker stores about an adopted service, because the swarm forgets it during sleep. Pure.

A scale-down deletes the tasks, and each write replaces the previous spec.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

#: A start whose end no probe has seen is taken to last this long after the task runs. It is short,
#: because files that are written until then never count as data.
UNSEEN_START_S = 2.0


class AdoptionRecord(NamedTuple):
    #: The hash and the image of the last task template that has served.
    served_template: str = ""
    served_image: str = ""
    #: Why its last start has failed. Empty if it hasn't.
    start_failure: str = ""
    #: Why Funker has rolled back a newer version. Empty if it hasn't since that one served.
    rolled_back: str = ""
    #: The Unix time at which the start of each recent task has ended, by task ID.
    started: Mapping[str, float] = {}
    #: A hash of the labels by which a Traefik may select it, as they were last seen.
    selectors: str = ""
    #: Identifies its latest rollback. The default is for those up to release 0.4.0.
    rollback_id: str = "0"

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> AdoptionRecord:
        texts = {name: str(fields[name]) for name in fields.keys() & {*cls._fields} - {"started"}}
        started = {task: float(at) for task, at in fields.get("started", {}).items()}
        return cls(**texts, started=started)
