"""Measures the minimum cost of storing a job: one insert per commit, as durable as the job store.

    insert.py FILE SECONDS

Prints {"jobs", "seconds"}.
"""

from __future__ import annotations

import json
import os
import sqlite3
import sys
import time


def main(file: str, seconds: float) -> None:
    connection = sqlite3.connect(file, isolation_level=None)
    connection.execute("PRAGMA journal_mode=WAL")
    connection.execute("PRAGMA synchronous=FULL")
    connection.execute("CREATE TABLE jobs (id TEXT PRIMARY KEY, function TEXT, body BLOB)")
    jobs = 0
    began = time.monotonic()
    while time.monotonic() < began + seconds:
        row = (os.urandom(16).hex(), "add", b'{"x": 1, "y": 1}')
        connection.execute("INSERT INTO jobs VALUES (?, ?, ?)", row)
        jobs += 1
    print(json.dumps({"jobs": jobs, "seconds": time.monotonic() - began}))


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]))
