"""Gets the JSON schema of a typed handler's arguments from pydantic, in the function's image."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any

from funker.backends.base import Backend
from funker.backends.errors import BackendError
from funker.backends.models import PreparedImage
from funker.images.source.reader import Source
from funker.progress_log import report_progress

#: Seconds for the imports that the annotations need, which may include large libraries.
DESCRIBE_TIMEOUT_S = 60.0


def schema_of(
    source: Source, image: PreparedImage, backend: Backend, *, env: Mapping[str, str]
) -> dict[str, Any]:
    """Return the schema, or report why it can't be generated and return {}."""
    assert source.handler_file is not None
    file = PurePosixPath(source.handler_file).relative_to(source.function_dir)
    arguments = ("-m", "funker_runtime.sdk.validation.describe", str(file), source.handler)
    try:
        output = backend.run_python(image, arguments, env=env, timeout_s=DESCRIBE_TIMEOUT_S)
        report = json.loads(output.rstrip().rpartition("\n")[2])
        if "schema" in report:
            return dict(report["schema"])
        reason = report["error"]
    except BackendError as error:
        reason = error.message
    except (ValueError, TypeError, KeyError):
        reason = "its imports have ended the process"
    report_progress(f"can't generate the schema of the arguments: {reason}")
    return {}
