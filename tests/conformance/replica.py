"""A replica as a bare process, without a process manager."""

from __future__ import annotations

import os
import secrets
import select
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path
from types import TracebackType
from typing import Self

from tests import warm_python
from tests.conformance.runtimes import HANDLERS_DIR, Runtime
from tests.conformance.wire import STEP_TIMEOUT_S
from tests.processes import TOKEN, is_gone, processes_with_token


class Replica:
    """Starts at once. `listen` is the endpoint, unless `environment` names another."""

    function = "act"

    def __init__(
        self, runtime: Runtime, environment: Mapping[str, str], pass_fds: tuple[int, ...] = ()
    ) -> None:
        self.runtime = runtime
        # Short: the path of a Unix socket has at most 107 bytes.
        self.directory = Path(tempfile.mkdtemp(prefix="fc-"))
        for handler_dir in runtime.handler_dirs:
            shutil.copytree(HANDLERS_DIR / handler_dir, self.directory / "app", dirs_exist_ok=True)
        self._report_socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._report_socket.bind(("127.0.0.1", 0))
        self._reports: list[str] = []
        self._token = secrets.token_hex(8)
        inherited = {k: v for k, v in os.environ.items() if not k.startswith("FUNKER_")}
        env = {
            **inherited,
            **runtime.environment,
            "FUNKER_FUNCTION": self.function,
            "FUNKER_REPLICA": "act.1",
            "FUNKER_ISOLATION": runtime.isolation,
            "FUNKER_PRELOAD": "True",  # for `process`, whose tests need several slots
            "FUNKER_LISTEN": f"ipc://{self.directory}/main",
            "FUNKER_STATE_DIR": "/nonexistent",  # the environment of the tests may name a router
            "FUNKER_ROUTER": "direct",
            "TMPDIR": str(self.directory),
            "REPORT_PORT": str(self._report_socket.getsockname()[1]),
            TOKEN: self._token,
            **environment,
        }
        self.listen = env["FUNKER_LISTEN"]
        with (
            (self.directory / "stdout").open("wb") as out,
            (self.directory / "stderr").open("wb") as err,
        ):
            self.process = warm_python.Popen(
                runtime.command,
                cwd=self.directory / "app",
                env={name: value for name, value in env.items() if value},
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                start_new_session=True,
                pass_fds=pass_fds,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.stop()

    def signal(self, number: int = signal.SIGTERM) -> None:
        self.process.send_signal(number)

    def wait_for_exit(self, within: float = STEP_TIMEOUT_S) -> int:
        """The exit status, after the replica has ended by itself."""
        return self.process.wait(within)

    def is_running(self) -> bool:
        return self.process.poll() is None

    def actions_run(self) -> list[str]:
        """The handler's acts, in order."""
        self._receive_reports(0)
        return [text.removeprefix("ran ") for text in self._reports if text.startswith("ran ")]

    def wait_for_report(self, word: str) -> str:
        """Wait for the handler's report that starts with `word`, and return the rest of it."""
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while not (matches := [text for text in self._reports if text.split()[0] == word]):
            remaining_s = deadline - time.monotonic()
            assert remaining_s > 0, f"the handler never reported {word!r}"
            self._receive_reports(remaining_s)
        return matches[0].removeprefix(word).strip()

    def _receive_reports(self, seconds: float) -> None:
        while select.select([self._report_socket], [], [], seconds)[0]:
            self._reports.append(self._report_socket.recv(1024).decode())
            seconds = 0

    def output(self) -> str:
        """The whole output, stdout first."""
        return "".join(
            (self.directory / name).read_text(errors="replace") for name in ("stdout", "stderr")
        )

    def stop(self) -> None:
        """End the replica. Raises AssertionError for processes left behind."""
        if self.is_running():
            os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait(STEP_TIMEOUT_S)
        survivors = [pid for pid in processes_with_token(self._token) if not is_gone(pid)]
        for pid in survivors:
            os.kill(pid, signal.SIGKILL)
        print(f"--- {self.runtime.id} wrote\n{self.output()[-4000:]}")
        shutil.rmtree(self.directory, ignore_errors=True)
        self._report_socket.close()
        assert not survivors, "the replica has left processes running"
