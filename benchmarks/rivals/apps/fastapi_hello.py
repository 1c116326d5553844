"""The functions as a FastAPI app. Each one's path is its name."""

from fastapi import FastAPI  # type: ignore[import-not-found]
from fastapi.responses import PlainTextResponse  # type: ignore[import-not-found]

from benchmarks.rivals.apps.handlers import computing, empty, waiting

app = FastAPI(telemetry={"tracing": False, "metrics": False, "logs": False})
for handler in (empty, waiting, computing):
    app.get(f"/{handler.__name__}", response_class=PlainTextResponse)(handler)
