"""Gets the JSON schemas of a typed handler from pydantic, in the function's image."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any

from funker.backends.base import Backend
from funker.backends.errors import BackendError
from funker.backends.models import PreparedImage
from funker.images.source.handler_arguments import declares_result
from funker.images.source.reader import Source
from funker.progress_log import report_progress, report_warning
from funker.spec.signature import Signature
from funker.spec.signature import read as read_signature

#: Seconds for the imports that the annotations need, which may include large libraries.
DESCRIBE_TIMEOUT_S = 60.0


def with_schemas(
    signature: Signature,
    source: Source,
    image: PreparedImage,
    backend: Backend,
    *,
    env: Mapping[str, str],
) -> Signature:
    """Return the signature with the schemas that can be generated, and warn about the others."""
    report = _report(source, image, backend, env)
    if "schema" not in report:  # `source_warnings` has the warning
        report_progress(f"can't generate the schema of the arguments: {report.get('error')}")
        return signature
    signature = signature._replace(
        types={},
        schema=report["schema"],
        result_kind=report.get("result_kind", ""),
        result_schema=report.get("result_schema", {}),
    )
    if reason := report.get("inexact"):
        report_warning(
            f"the schema of {source.handler} may be incomplete: a statement that changes a value "
            f"in its annotations has failed without the function's secrets and network ({reason})"
        )
    is_dropped = signature.result_schema and not read_signature(signature.label()).result_schema
    if reason := report.get("result_error", "it is too large" if is_dropped else ""):
        report_warning(f"{source.handler} validates its result, but publishes no schema: {reason}")
    return signature


def _report(
    source: Source, image: PreparedImage, backend: Backend, env: Mapping[str, str]
) -> dict[str, Any]:
    assert source.handler_file is not None
    file = PurePosixPath(source.handler_file).relative_to(source.function_dir)
    arguments = ["-m", "funker_runtime.sdk.validation.describe", str(file), source.handler]
    if declares_result(source):
        arguments.append("result")
    try:
        output = backend.run_python(image, arguments, env=env, timeout_s=DESCRIBE_TIMEOUT_S)
        return dict(json.loads(output.rstrip().rpartition("\n")[2]))
    except BackendError as error:
        return {"error": error.message}
    except (ValueError, TypeError):
        return {"error": "its imports have ended the process"}
