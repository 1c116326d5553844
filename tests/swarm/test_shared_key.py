"""The key that stack files share sees its own jobs, and the command line sees all."""

from __future__ import annotations

import json

import pytest

from tests.waiting import until

#: Calls a built-in function with the key in the variable KEY, and prints the outcome.
CALL = """
import json, os, sys
os.environ["FUNKER_KEY_FILE"] = "/tmp/client-key"
with open("/tmp/client-key", "w") as file:
    file.write(os.environ["KEY"])
import funker
try:
    print(json.dumps(funker.call(sys.argv[1], **json.loads(sys.argv[2]))))
except funker.CallError as error:
    print(json.dumps({"error": error.message}))
"""

pytestmark = pytest.mark.usefixtures("control_plane")


def test_the_shared_key_sees_only_its_own_jobs_and_no_records(funker, tmp_path, start_caller, name):
    (tmp_path / "handler.py").write_text("def handle(x=0, y=0): return x + y")
    funker.ok("deploy", tmp_path, name, "--replicas=1", "--record", "--schedule=@every 2s")
    container = start_caller("funker").container
    key = funker.ok("keys", "shared").stdout

    def shared(builtin, **fields):
        command = ["python3", "-c", CALL, builtin, json.dumps(fields)]
        code, output = container.exec_run(command, environment={"KEY": key})
        assert code == 0, output.decode()
        return json.loads(output)

    def all_jobs():
        return funker.ok("jobs", "ls", name, "--json").stdout

    other = funker.ok("submit", name, "x=1", "y=2").stdout.strip()
    own = shared("funker.jobs", do="submit", function=name, value={"x": 3, "y": 4})["id"]
    until(lambda: "schedule:" in all_jobs(), "a scheduled run")
    assert own in all_jobs()
    assert funker.ok("jobs", "result", own).stdout == "7\n"
    assert [job["id"] for job in shared("funker.jobs", do="ls", function=name)] == [own]
    assert shared("funker.jobs", do="inspect", id=own)["state"] == "done"
    assert "there is no job" in shared("funker.jobs", do="inspect", id=other)["error"]

    call = funker.ok("calls", name, "-n1", "-o", "name").stdout.strip()
    until(lambda: funker("call", "funker.page", "do=call", f"id={call}").code == 0, "the record")
    assert "isn't on record" in shared("funker.page", do="call", id=call)["error"]
    assert shared("funker.jobs", do="calls")["calls"] == []
    assert "settings" not in shared("funker.page", do="function", name=name)
    invitation = {"do": "invite_to_app", "credential": "0" * 64, "lasts": 60}
    assert "may not invite" in shared("funker.page", **invitation)["error"]
    assert funker("call", "funker.page", "-d", json.dumps(invitation)).code == 0
