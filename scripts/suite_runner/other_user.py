"""`scripts/test --user NAME`: runs the tests as an ordinary user, in a copy of the clone."""

from __future__ import annotations

import os
import pwd
import shutil
import tempfile
from collections.abc import Sequence
from pathlib import Path

import workspace
from private_engine import permission
from private_engine.commands import run, works
from private_engine.errors import LabError, NotPossible

from suite_runner.plan import POSTGRESQL, QUICK_TOOLS

#: Without root's own directories, which the user can't read.
SYSTEM_PATH = "/usr/local/bin:/usr/bin:/bin"


def run_as(name: str, arguments: Sequence[str], *, flaky_file: Path | None) -> int:
    """Run `scripts/test` with these arguments, and return its exit code. Raises LabError."""
    if os.geteuid() != 0:
        raise NotPossible("--user needs root", hint="leave it out")
    try:
        user = pwd.getpwnam(name)
    except KeyError:
        raise LabError(f"there is no user {name}", hint="try `--user nobody`") from None
    permission.ensure_commands(QUICK_TOOLS | POSTGRESQL)
    if not works(workspace.DEBIANS_PYTHON, "-c", "import ensurepip"):
        permission.install(["python3-venv"])
    with tempfile.TemporaryDirectory(prefix="funker-user-") as home:
        clone = str(Path(home, "clone"))
        # Without hard links, or `chown` would change this clone's files, too.
        run("git", "clone", "--quiet", "--no-hardlinks", "-n", str(workspace.ROOT), clone)
        run("git", "-C", clone, "reset", "--quiet")
        if workspace.copy_files(clone):
            raise LabError("the clone can't be copied, see above")
        users_flaky_file = Path(home, "flaky-tests")  # the user may be unable to write ours
        if flaky_file:
            shutil.copyfile(flaky_file, users_flaky_file)
            arguments = ["--rerun", str(users_flaky_file), *arguments]
        run("chown", "-R", f"{user.pw_uid}:{user.pw_gid}", home)
        as_user = ("setpriv", f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups")
        variables = (f"HOME={home}", f"USER={name}", f"LOGNAME={name}", f"PATH={SYSTEM_PATH}")
        without_ours = ("env", "--chdir", clone, "--unset", "VIRTUAL_ENV", *variables)
        code = workspace.child(*as_user, *without_ours, "scripts/test", *arguments)
        if flaky_file:
            shutil.copyfile(users_flaky_file, flaky_file)
        return code
