"""With FUNKER_LOG_LEVEL=debug, every process logs its steps of a call."""

from __future__ import annotations

from tests.integration.local.conftest import Machine
from tests.waiting import until


def test_each_process_logs_the_steps_of_a_call_by_its_id(machine: Machine) -> None:
    machine.environ["FUNKER_LOG_LEVEL"] = "debug"
    machine.funker.ok("up", "--backend", "local", "--http", "off")
    machine.deploy("def handle(x): return x", env={"FUNKER_LOG_LEVEL": "debug"})

    done = machine.funker.ok("call", "add", "x=secret", "-v")

    (id,) = {line.split()[1] for line in done.stderr.splitlines() if line.startswith("call ")}
    about = [line for line in done.stderr.splitlines() if id in line]
    assert any(f"Submitted CALL {id} function='add'" in line for line in about)
    assert any(f"EndCall RESULT {id}" in line for line in about)
    replica = machine.funker.ok("logs", "add").stderr
    assert f"Start CALL {id} function='add'" in replica
    machine.funker.ok("scale", "add=0")
    until(lambda: not machine.replicas(), "none of them")
    controller = machine.state.agent_log.read_text()
    steps = [line.partition(id)[2] for line in controller.splitlines() if id in line]
    assert " of add: QUEUED → SENT" in steps
    assert " of add: COMPLETED → over" in steps
    assert "is started: slot 1 is empty" in controller
    assert "is stopped: scaled down to 0" in controller
    assert "secret" not in done.stderr + replica + controller
