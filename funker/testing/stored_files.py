"""Replaces `funker.files` in users' tests, and keeps the files in memory."""

from __future__ import annotations

import json
from collections import defaultdict

from funker.client.call_encoding import encode_value
from funker.protocol import attached
from funker.protocol.file_references import CHUNK_BYTES, secret_of
from funker.protocol.messages import Call, Error, Result


class StoredFiles:
    def __init__(self) -> None:
        self._uploads: dict[str, dict[int, bytes]] = defaultdict(dict)
        self._files: dict[str, bytes] = {}

    def run(self, call: Call) -> Result | Error:
        """Handle a request of `funker.client.file_transfer`."""
        reply: object = {}
        if call.content_type == attached.ATTACHED:
            fields, data = attached.unpack(call.body or b"")
            self._uploads[fields["upload"]][fields["start"]] = data
        else:
            fields = json.loads(call.body or b"")
        if fields["do"] == "finish":
            chunks = self._uploads.pop(fields["upload"])
            content = b"".join(chunks[start] for start in sorted(chunks))
            facts = {name: fields[name] for name in ("name", "content_type")}
            secret = secret_of("testing", fields["digest"], facts)
            self._files[secret] = content
            reply = {"$file": secret, **facts, "size": len(content)}
        elif fields["do"] == "read":
            if fields["file"] not in self._files:
                return Error(code="function_error", message="this test has stored no such file")
            reply = self._files[fields["file"]][fields["start"] : fields["start"] + CHUNK_BYTES]
        content_type, body = encode_value(reply)
        return Result(id=call.id, content_type=content_type, body=body)


#: A test may make a file before it replaces functions, and use it again in a later block.
STORED_FILES = StoredFiles()
