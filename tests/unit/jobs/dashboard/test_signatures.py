"""What `/openapi.json` is told about a function while the cached list has another version."""

from types import SimpleNamespace

import pytest

from funker.jobs.dashboard.signatures import handle_signatures
from funker.protocol.key_permissions import ANONYMOUS_OWNER
from funker.protocol.messages import Call
from funker.spec.settings_table import SETTINGS
from funker.spec.signature import LABEL

PRIVATE = {LABEL: "private schema"}
PUBLIC = {LABEL: "public schema", SETTINGS["public"].label: "true"}


@pytest.mark.parametrize(
    ("cached", "granted", "schemas"),
    [
        pytest.param(PRIVATE, ["report"], [], id="just rolled back to the public version"),
        pytest.param(PUBLIC, ["report"], ["public schema"], id="public"),
        pytest.param(PUBLIC, [], [], id="just made private"),
    ],
)
async def test_an_anonymous_reader_gets_only_a_public_version_of_a_public_function(
    cached, granted, schemas
):
    async def grants(owner):
        return {ANONYMOUS_OWNER: granted}[owner]

    async def functions(*, bypass_cache):
        return [{"name": "report", "labels": PUBLIC if bypass_cache else cached}]

    async def hidden_from(call, grants):
        return frozenset()

    context = SimpleNamespace(
        hidden_from=hidden_from, history=SimpleNamespace(grants=grants), functions=functions
    )
    call = Call(id="0" * 32, function="funker.signatures", body=b'{"do": "ls"}')
    result = await handle_signatures(context, call)
    assert [function["label"] for function in result["functions"]] == schemas
