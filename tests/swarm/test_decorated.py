"""The decorated functions of a source share one image, and each keeps its own handler."""

from __future__ import annotations

import json

import pytest

pytestmark = pytest.mark.usefixtures("control_plane")

APP = """
import funker

@funker.function(name={double!r}, isolation="process")
@funker.typed
def double(x: int) -> int:
    return {factor} * x

@funker.function(name={twice!r}, isolation="none")
def twice(x: int) -> int:
    return double(double(x))
"""


def test_one_image_serves_all_functions_through_updates_and_rollbacks(
    funker, engine, names, tmp_path
):
    double, twice = names("double"), names("twice")
    source = tmp_path / names("source")
    source.mkdir()

    def deploy(factor):
        (source / "app.py").write_text(APP.format(double=double, twice=twice, factor=factor))
        return funker.ok("deploy", source).stderr

    assert deploy(2).count("building funker/" + source.name) == 1
    services = [engine.services.get(name).attrs["Spec"] for name in (double, twice)]
    assert len({each["TaskTemplate"]["ContainerSpec"]["Image"] for each in services}) == 1
    assert "2 functions unchanged" in deploy(2)
    funker.ok("update", twice, "-e", "A=1")
    assert json.loads(funker.ok("call", twice, "x=1").stdout) == 4
    deploy(3)
    assert json.loads(funker.ok("call", twice, "x=1").stdout) == 9
    funker.ok("rollback", double)
    assert json.loads(funker.ok("call", twice, "x=1").stdout) == 4
