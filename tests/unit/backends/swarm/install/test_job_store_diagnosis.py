"""Explaining why jobs are pending. No engine."""

from typing import Any

from funker.backends.swarm.install.job_store.diagnosis import diagnose


def a_node(name: str, state: str = "ready", **labels: str) -> dict[str, Any]:
    return {
        "ID": f"id-{name}",
        "Spec": {"Availability": "active", "Labels": labels},
        "Description": {"Hostname": name},
        "Status": {"State": state},
    }


TWO = a_node("two")
SERVICE = {
    "Spec": {
        "Name": "funker_jobs",
        "TaskTemplate": {"Placement": {"Constraints": ["node.labels.funker.jobs==here"]}},
    }
}


def a_task(state: str, created: int, problem: str = "", code: int = 0) -> dict[str, Any]:
    at = f"1970-01-01T00:00:{created:02}Z"
    container = {"ExitCode": code}
    status = {"State": state, "Err": problem, "Timestamp": at, "ContainerStatus": container}
    return {"CreatedAt": at, "Status": status, "NodeID": "id-one"}


def test_the_diagnosis_names_the_job_store_s_node_when_it_is_down() -> None:
    jobs_node = a_node("one", "down", **{"funker.jobs": "here"})
    pending = a_task("pending", 2, "no suitable node (scheduling constraints not satisfied)")
    problem = diagnose(SERVICE, [a_task("running", 1), pending], [jobs_node, TWO], now=3)
    assert problem is not None
    assert "jobs wait for one, whose disk has them" in problem.message
    assert "down" in problem.message


def test_an_empty_volume_is_a_problem_while_the_process_tries_again() -> None:
    jobs_node = a_node("one", **{"funker.jobs": "here"})
    tasks = [a_task("failed", 1, "non-zero exit (3)", code=3), a_task("running", 2)]
    problem = diagnose(SERVICE, tasks, [jobs_node], now=3)
    assert problem is not None
    assert "store on one is deleted or empty" in problem.message
    assert diagnose(SERVICE, tasks, [jobs_node], now=60) is None, "its disk was put back"


def test_a_process_that_runs_or_is_about_to_has_no_problem() -> None:
    jobs_node = a_node("one", **{"funker.jobs": "here"})
    paused = {**jobs_node, "Spec": {**jobs_node["Spec"], "Availability": "pause"}}
    assert diagnose(SERVICE, [a_task("running", 1)], [paused], now=3) is None
    for tasks in ([a_task("failed", 1, code=1), a_task("running", 2)], [a_task("starting", 1)], []):
        assert diagnose(SERVICE, tasks, [jobs_node], now=3) is None
