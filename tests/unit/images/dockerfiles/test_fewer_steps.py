"""Removing needless steps from generated Dockerfiles."""

import pytest

from funker import packaged
from funker.images.dockerfiles.fewer_steps import with_fewer_steps
from funker.images.dockerfiles.runtime_dockerfile import plan_runtime

DEFAULTS = "USER root|WORKDIR /|STOPSIGNAL SIGTERM|HEALTHCHECK NONE"
OTHER = {
    "User": "app",
    "WorkingDir": "/srv",
    "StopSignal": "SIGQUIT",
    "Healthcheck": {"Test": ["CMD", "NONE"]},
}


@pytest.mark.parametrize(
    ("parent", "steps", "expected"),
    [
        ({}, f"{DEFAULTS}|RUN a|RUN a", "RUN a|RUN a"),
        ({"Healthcheck": {"Test": ["NONE"]}, "User": "root"}, f"{DEFAULTS}|RUN a", "RUN a"),
        (OTHER, DEFAULTS, DEFAULTS),
        ({"OnBuild": ["USER app"]}, DEFAULTS, DEFAULTS),
        ({}, "USER 7|USER 7|USER root", "USER 7|USER root"),
        ({"WorkingDir": "/app"}, "WORKDIR /|RUN a|WORKDIR /app", "WORKDIR /|RUN a|WORKDIR /app"),
        ({}, "USER 7|FROM x|USER 7", "USER 7|FROM x|USER 7"),
        ({}, "ENV A=1|USER root|ENV B=2 C=3|RUN a|ENV D=4", "ENV A=1 B=2 C=3|RUN a|ENV D=4"),
        ({}, "ENV A=1|ENV B=$A", "ENV A=1|ENV B=$A"),
    ],
)
def test_only_steps_without_an_effect_are_removed(parent, steps, expected):
    shorter = with_fewer_steps("FROM x\n" + steps.replace("|", "\n"), parent)
    assert shorter.splitlines() == ["FROM x", *expected.split("|")]


@pytest.mark.parametrize(("language", "count"), [("python", 8), ("node", 9)])
def test_the_runtime_needs_few_steps(language, count):
    plan = plan_runtime(base_id="sha256:aa", platform="linux/amd64", runtime={}, language=language)
    assert len(with_fewer_steps(plan.dockerfile, {}).splitlines()) == count


def test_the_controller_s_continued_lines_stay_whole():
    lines = with_fewer_steps(packaged.text("Dockerfile"), {}).splitlines()
    (variables,) = (line for line in lines if line.startswith("ENV "))
    assert variables.split()[-1].startswith("PYTHONPATH=")
    assert "USER root" not in lines
