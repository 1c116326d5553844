"""An operator who relies on scheduled backups."""

from __future__ import annotations

import json
import time
from datetime import datetime

from tests.journeys.day.deployment import BACKUP_INTERVAL_S, BACKUPS_KEPT
from tests.journeys.day.user import User
from tests.waiting import until

#: Allows for two backups in a row that a killed reconciler has interrupted, and a busy machine.
MAX_AGE_S = 3 * BACKUP_INTERVAL_S + 60


class BackupVerifier(User):
    """Checks that the newest backup is complete and recent, and that old ones are removed."""

    interval_s = 40.0
    # On a swarm, a backup rightly fails while a node is lost, and `ls` says so until a retry.
    backends = ("local",)

    def set_up(self) -> None:
        until(lambda: any(self.soak.deployment.backups.glob("funker-*.age")), "the first backup")

    def step(self) -> None:
        deployment = self.soak.deployment
        with self.operation(runs=0):
            began = time.time()
            words = (
                "backup",
                "--verify",
                deployment.backups,
                "--key",
                deployment.backup_key,
                "--json",
            )
            created = datetime.fromisoformat(json.loads(self.run(*words))["created"])
            assert began - created.timestamp() < MAX_AGE_S, f"the newest backup is of {created}"
            # A new archive is complete before an old one is removed.
            files = [*deployment.backups.iterdir()]
            assert len(files) <= BACKUPS_KEPT + 2, files
