"""Logging setup for long-running processes: one line per record on stderr.

    funker-router: serving tcp://*:5571, the reconciler on tcp://*:5572, epoch 2cd010b6

With FUNKER_LOG=json each line is a JSON object, with the function, replica and call as fields:

    {"time":"2026-01-31T12:00:00Z","process":"funker-reconciler","level":"info",
     "function":"add","text":"add: 2 → 10 replicas: 58 calls wait"}

The fields come from `extra`: `log.info("add is gone", extra={"function": "add"})`.

FUNKER_LOG        the log format: `json` or `plain` (`plain`)
FUNKER_LOG_LEVEL  the log level: `debug`, `info`, `warning` or `error` (info). `debug` logs each
                  step of a call, and each replica start and exit with its reason
"""

from __future__ import annotations

import faulthandler
import json
import logging
import os
import time

#: The valid values of FUNKER_LOG_LEVEL.
LEVELS = ("debug", "info", "warning", "error")
#: The optional fields of a JSON line, which are read from a record's `extra`.
FIELDS = ("function", "replica", "call")


def start(process: str) -> None:
    """Send the logs of Funker's modules to stderr, labelled with the name `process`.

    Also enables `faulthandler`, so that an interpreter crash prints a stack trace. Does nothing if
    logging is already set up.
    """
    root = logging.getLogger("funker")
    if root.handlers:
        return
    faulthandler.enable(2)
    handler = logging.StreamHandler()
    handler.setFormatter(LineFormatter(process, as_json=os.environ.get("FUNKER_LOG") == "json"))
    root.addHandler(handler)
    level = os.environ.get("FUNKER_LOG_LEVEL") or "info"
    root.setLevel(level.upper() if level.lower() in LEVELS else logging.INFO)
    root.propagate = False
    if level.lower() not in LEVELS:
        root.warning("FUNKER_LOG_LEVEL: expected %s, got %r", ", ".join(LEVELS), level)


class LineFormatter(logging.Formatter):
    """Formats a record as one line, including its traceback and the hint of a `FunkerError`."""

    def __init__(self, process: str, *, as_json: bool) -> None:
        super().__init__()
        self._process = process
        self._as_json = as_json

    def format(self, record: logging.LogRecord) -> str:
        hint = getattr(record.msg, "hint", "")
        sections = [f"{record.getMessage()}{'. ' if hint else ''}{hint}"]
        if record.exc_info:
            sections.append(self.formatException(record.exc_info))
        text = " ".join(": ".join(sections).split())
        if not self._as_json:
            return f"{self._process}: {text}"
        fields = {
            "time": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(record.created)),
            "process": self._process,
            "level": record.levelname.lower(),
            **{name: value for name in FIELDS if (value := getattr(record, name, ""))},
            "text": text,
        }
        return json.dumps(fields, ensure_ascii=False, separators=(",", ":"))
