"""The function as a FastAPI app."""

from fastapi import FastAPI  # type: ignore[import-not-found]
from fastapi.responses import PlainTextResponse  # type: ignore[import-not-found]

app = FastAPI(telemetry={"tracing": False, "metrics": False, "logs": False})


@app.get("/", response_class=PlainTextResponse)  # type: ignore[untyped-decorator]
def hello(name: str) -> str:
    return f"Hello, {name}!"
