"""Sends a request with a long response or a long request body.

    stream.py ticks ADDRESS COUNT PAUSE     receive lines that carry their creation time
    stream.py down ADDRESS FILE             download a file
    stream.py up ADDRESS FILE               upload a file

Prints {"seconds", "bytes", "late_ms": the age of each line on arrival}. For `ticks`, "bytes" is the
number of lines.
"""

from __future__ import annotations

import http.client
import json
import sys
import time
from pathlib import Path


def main(what: str, address: str, *arguments: str) -> None:
    connection = http.client.HTTPConnection(address, timeout=600, blocksize=1 << 16)
    began = time.monotonic()
    summary: dict[str, object]
    if what == "up":
        length = str(Path(arguments[0]).stat().st_size)
        with Path(arguments[0]).open("rb") as file:
            headers = {"content-length": length, "content-type": "application/octet-stream"}
            connection.request("PUT", "/function/up", file, headers)
        result = connection.getresponse().read()
        assert result == length.encode(), result
        summary = {"bytes": int(length)}
    else:
        query = "path={}" if what == "down" else "count={}&pause={}"
        connection.request("GET", f"/function/{what}?{query.format(*arguments)}")
        response = connection.getresponse()
        assert response.status == 200, response.read()
        summary = ticks(response) if what == "ticks" else {"bytes": length_of(response)}
    print(json.dumps({"seconds": time.monotonic() - began, **summary}))


def ticks(response: http.client.HTTPResponse) -> dict[str, object]:
    late = []
    rest = b""
    while data := response.read1(1 << 16):
        now = time.time_ns()
        *lines, rest = (rest + data).split(b"\n")
        late += [(now - int(line)) / 1e6 for line in lines]
    return {"bytes": len(late), "late_ms": late}


def length_of(response: http.client.HTTPResponse) -> int:
    read = 0
    while data := response.read1(1 << 16):
        read += len(data)
    return read


if __name__ == "__main__":
    main(*sys.argv[1:])
