"""Where a restore puts a volume, and what it tells its users' owners. Nothing is copied."""

import pytest

from funker.backends.errors import NoNodeFits, VolumeUnavailable
from funker.backends.swarm.backend import Swarm
from funker.backends.swarm.copier.client import Copier, Usage
from funker.backends.swarm.install import saved_settings
from funker.backends.swarm.volume_commands import restore
from funker.backends.swarm.volumes.record import constraint_for, key_of
from funker.backends.swarm.volumes.survey import Survey
from funker.backup.archive_format import SavedVolume
from funker.migrations.swarm.volumes import announce_backups
from funker.progress_log import progress_handler
from tests.unit.backends.swarm.volumes.test_homes import app, swarm

__all__ = ["swarm"]

DATA = SavedVolume(name="data", member="data/0", size=2**30, node="c")


@pytest.fixture
def run(swarm, monkeypatch):
    """Restores `data`, and returns the node, the volume for its present files, and the warnings."""
    installs = []

    def install(_self, _mount, node, _stream, *, kept):
        assert swarm.spec()["Mode"]["Replicated"]["Replicas"] == 0
        installs.append((node["ID"], kept))

    def run(node="", *, free=2**40):
        def measure(_self, _mounts, on):
            return Usage(used=0, free=free, has_files=on["ID"] == "b")

        monkeypatch.setattr(Copier, "measure", measure)
        swarm.replicas["app"], warnings = "", []
        ((chosen, volumes),) = restore._by_node(swarm.engine, [DATA], node)
        operations = Swarm(swarm.engine).operations
        with progress_handler(lambda _: None, warn=warnings.append):
            restore._restore(swarm.engine, operations, volumes, chosen, lambda: [(DATA, [])])
        assert swarm.spec()["Mode"]["Replicated"]["Replicas"] == 1
        return *installs[0], warnings

    monkeypatch.setattr(Copier, "install", install)
    return run


@pytest.mark.parametrize(
    ("steps", "named", "home"),
    [("", "", "b"), ("down", "", "c"), ("drain", "", "c"), ("", "a", "a")],
)
def test_a_function_starts_on_the_node_with_the_restored_files(swarm, run, steps, named, home):
    swarm.run(app(), "b")
    swarm.play(*steps.split())
    node, kept, warnings = run(named)
    assert (node, swarm.allowed(), warnings) == (home, home, [])
    assert kept.startswith("data-before-") == (home == "b")


def test_the_owner_of_another_service_is_told_its_new_constraint(swarm, run):
    swarm.run(app(constraints=["node.hostname==b"]) | {"Labels": {}}, "b")
    swarm.play("down")
    _, _, (warning,) = run("a")
    options = f"--constraint-rm node.hostname==b --constraint-add {constraint_for(key_of('data'))}"
    assert f"`docker service update {options} app`" in warning


def test_a_function_whose_constraint_names_the_lost_node_is_restored_first(swarm, run):
    swarm.run(app(constraints=["node.hostname==b"]), "b")
    swarm.play("down")
    node, _, (warning,) = run("a")
    assert (node, swarm.allowed()) == ("a", "")
    assert "`funker update app --unset constraint`" in warning
    assert swarm.homes.obstacle(app()) is None, "the update would be refused"


def test_nothing_is_stopped_for_a_node_that_is_ruled_out_or_too_full(swarm, run):
    swarm.run(app(constraints=["node.hostname!=a"]), "b")
    swarm.play()
    with pytest.raises(NoNodeFits, match="app may not run on a"):
        run("a")
    with pytest.raises(VolumeUnavailable, match="c needs 257 MiB more"):
        run("c", free=2**30)
    assert swarm.spec()["Mode"]["Replicated"]["Replicas"] == 1
    assert swarm.homes.record("data").node_ids == {"b"}


def test_an_upgrade_says_how_much_scheduled_archives_grow(swarm, monkeypatch):
    swarm.run(app(), "b")
    monkeypatch.setattr(Survey, "sizes", lambda _: {"a": {"x": 2**40}, "b": {"data": 2**30 - 1}})
    warnings = []
    with progress_handler(lambda _: None, warn=warnings.append):
        announce_backups(swarm.engine)
        saved_settings.save(swarm.engine, {"settings": {"FUNKER_BACKUP": "/backups"}})
        announce_backups(swarm.engine)
    (warning,) = warnings
    assert "the volumes data, so each archive grows by up to 1024 MiB" in warning
