"""The one rule for unreadable records, and the records that release 0.4.0 has written."""

from dataclasses import replace

import pytest

from funker.adoption.record import AdoptionRecord
from funker.backends.labelled_store import BACKUP_KEY_LABEL, OPERATION_LABEL
from funker.backends.local.state import StateDirectory
from funker.backends.local.store import FileStore
from funker.backends.operations.store import OperationStore
from funker.backends.records import Records, Revisions, model_codec, revision_of
from funker.backends.store_backend import RESTORE_MARKER, StoreBackend
from funker.backends.swarm.services.adoption_records import ADOPTIONS
from funker.backup.restore_state import RestoreMarker
from tests.unit.cli.fake_backend import MemoryStore

VALUE = RestoreMarker(archive="a")
UNREADABLE = [b"", b"\xff", b"1", b"[]", b"{}", b'{"format": 2, "archive": "a"}']


@pytest.fixture(params=["memory", "files"])
def store(request, tmp_path):
    return MemoryStore() if request.param == "memory" else FileStore(StateDirectory(tmp_path))


@pytest.mark.parametrize("content", UNREADABLE)
def test_an_unreadable_record_is_missing_or_unknown_until_it_is_replaced(store, content):
    store.put("config", "old", content, {RESTORE_MARKER.label: "true"})
    assert Records(RESTORE_MARKER.label, "", RESTORE_MARKER.codec).get(store) is None
    assert RESTORE_MARKER.get(store) == RestoreMarker(archive="unknown")
    RESTORE_MARKER.put(store, VALUE)
    assert RESTORE_MARKER.all(store) == {"true": VALUE}


@pytest.mark.parametrize("content", UNREADABLE)
def test_only_a_writer_that_has_seen_an_unreadable_revision_replaces_it(store, content):
    kind = Revisions(OPERATION_LABEL, ".test-", model_codec(RestoreMarker))
    store.put("config", "a.test-7", content, {kind.label: "a"})
    assert (kind.get(store, "a"), kind.save(store, VALUE, "a", 1)) == (None, False)
    assert [item.content for item in store.items("config", kind.label)] == [content]
    assert kind.save(store, VALUE, "a", replace(kind, unknown=revision_of).get(store, "a") + 1)
    assert kind.all(store) == {"a": VALUE}


def test_a_stale_writer_does_not_bring_back_a_removed_record(store):
    kind = Revisions(OPERATION_LABEL, ".test-", model_codec(RestoreMarker))
    assert [kind.save(store, VALUE, "a", number) for number in (1, 1, 2)] == [True, False, True]
    kind.remove_up_to(store, "a", 1)
    assert kind.get(store, "a") == VALUE
    kind.remove_up_to(store, "a", 2)
    assert not kind.save(store, VALUE, "a", 3)


def test_the_records_of_release_0_4_0_open(store):
    def put(name, label, key, text):
        store.put("config", name, b'{"format": 1, %s}' % text.encode(), {label: key})

    put("funker-backup-key-0a1b2c3d", BACKUP_KEY_LABEL, "true", '"public_key": "age1x"')
    assert StoreBackend(store).backup_key() == "age1x"
    operation = (
        '"function": "a", "id": "1", "holder": "ann@laptop", "process": "", "kind": "deploy", '
        '"phase": "writing", "deploy_id": "", "unverified": "", "started": 1.0, "expires": 0.0, '
        '"revision": 3'
    )
    put("a.funker-operation-3", OPERATION_LABEL, "a", operation)
    assert str(OperationStore(store).read()["a"]) == "deploy by ann@laptop (writing)"
    adoption = b'{"format": 1, "served_image": "wiki:7", "node_id": "n", "started": {"t": 1}}'
    assert ADOPTIONS.codec.decode(adoption) == AdoptionRecord(
        served_image="wiki:7", started={"t": 1.0}
    )
