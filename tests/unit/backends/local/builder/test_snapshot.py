"""Reading the manifests of snapshots."""

import pytest

from funker.backends.errors import ImageMissing
from funker.backends.local.builder import snapshot
from funker.backends.local.state import StateDirectory


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"python": 1}'])
def test_a_snapshot_with_an_invalid_manifest_counts_as_missing(tmp_path, text):
    state = StateDirectory(tmp_path)
    (state.code / "abc").mkdir(parents=True)
    (state.code / "abc.json").write_text(text)
    with pytest.raises(ImageMissing, match="the function's files are missing"):
        snapshot.load(state, "abc")
