"""Which revision of a project's secret the versions of a function get."""

import pytest

from funker.migrations.project_secrets import (
    LiveFunction,
    replacements,
    secret_names,
    with_replacements,
)
from funker.spec.content import StoredContent

REVISIONS = [StoredContent("shop_db", number, "") for number in (1, 2, 3, 4)]
VERSIONS = [
    {"spec": {}},
    "edited",
    {"spec": {"secrets": [{"source": "shop_db.3", "target": "db"}]}},
    {"spec": {"secrets": [{"source": "shop_db.1", "target": "db"}, {"source": "own.1"}]}},
]


@pytest.mark.parametrize(
    ("function", "other", "live"),
    [
        (LiveFunction("shop", {"shop_db.2"}), LiveFunction("shop", {"shop_db.4"}), "shop_db.2"),
        (LiveFunction("shop", ()), LiveFunction("shop", {"shop_db.4"}), "shop_db.4"),
        (LiveFunction("shop", ()), LiveFunction("shop/test", {"shop_db.4"}), "shop_db.3"),
        (LiveFunction("", ()), LiveFunction("", {"shop_db.4"}), "shop_db.3"),
    ],
)
def test_all_versions_get_the_revision_that_is_live(function, other, live):
    names = replacements(function, VERSIONS, [function, other], REVISIONS)
    converted = [with_replacements(version, names) for version in VERSIONS]
    assert converted[:2] == VERSIONS[:2]
    assert [*map(secret_names, converted[2:])] == [{live}, {live, "own.1"}]
    names = replacements(function, converted, [function, other], REVISIONS)
    assert [with_replacements(version, names) for version in converted] == converted
