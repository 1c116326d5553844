"""Users who replace secrets."""

from __future__ import annotations

from tests.journeys.day.user import User

CODE = """
import os
from pathlib import Path
from notes import begin

PASSWORD = Path(os.environ.get("VAULT_PASSWORD_FILE", "/run/secrets/vault-password")).read_text()
if PASSWORD == "typo":
    raise PermissionError("the database refuses the password")

def handle(key):
    begin(key)
    return PASSWORD
"""


class PasswordChanger(User):
    """Replaces a function's password, after mistyping it. The function never stops working."""

    interval_s = 90.0

    def set_up(self) -> None:
        self._steps = 0
        self.run("secret", "create", "vault-password", "--replace", stdin=b"password-0")
        self.deploy("vault", CODE, "--isolation", "process", "--secret", "vault-password")

    def step(self) -> None:
        replace = ("secret", "create", "vault-password", "--replace")
        self._steps += 1
        password = f"password-{self._steps}"
        with self.operation() as operation:
            self.run(*replace, stdin=b"typo", exit_code=1)
            assert "password-" in self.call("vault", key=operation.key)
        with self.operation() as operation:
            self.run(*replace, stdin=password.encode())
            assert password in self.call("vault", key=operation.key)
