"""Gets the JSON schemas of a typed handler from pydantic, in the function's image."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any

from funker.backends.errors import BackendError
from funker.backends.interfaces.images import ImageBuilder
from funker.backends.models import PreparedImage
from funker.images.source.reader import Source
from funker.progress_log import report_progress, report_warning
from funker.spec.signature import Signature
from funker.spec.signature import read as read_signature

#: Seconds for the imports that the annotations need, which may include large libraries.
DESCRIBE_TIMEOUT_S = 60.0
#: A shorter value of a variable, such as `1` or `on`, is no credential, and occurs by chance.
_MIN_HIDDEN_CHARS = 4


def with_schemas(
    signature: Signature,
    source: Source,
    image: PreparedImage,
    backend: ImageBuilder,
    *,
    env: Mapping[str, str],
) -> Signature:
    """Return the signature with the schemas that can be generated, and warn about the others."""
    report = without_defaults_from(env, _report(source, image, backend, env))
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


def without_defaults_from(env: Mapping[str, str], schema: Any) -> Any:
    """Remove the defaults that contain the value of a variable, because a schema may be public."""
    values = [value for value in env.values() if len(value) >= _MIN_HIDDEN_CHARS]

    def is_hidden(value: Any) -> bool:
        text = json.dumps(value)
        return any(json.dumps(variable)[1:-1] in text for variable in values)

    def cleaned(value: Any, *, has_names: bool = False) -> Any:
        if isinstance(value, list):
            return [*map(cleaned, value)]
        if not isinstance(value, dict):
            return value
        return {
            key: cleaned(item, has_names=not has_names and key in ("properties", "$defs"))
            for key, item in value.items()
            if has_names or key != "default" or not is_hidden(item)
        }

    return cleaned(schema)


def _report(
    source: Source, image: PreparedImage, backend: ImageBuilder, env: Mapping[str, str]
) -> dict[str, Any]:
    assert source.handler_file is not None
    file = PurePosixPath(source.handler_file).relative_to(source.function_dir)
    arguments = ["-m", "funker_runtime.sdk.validation.describe", str(file), source.handler]
    try:
        output = backend.run_python(image, arguments, env=env, timeout_s=DESCRIBE_TIMEOUT_S)
        return dict(json.loads(output.rstrip().rpartition("\n")[2]))
    except BackendError as error:
        return {"error": error.message}
    except ValueError, TypeError:
        return {"error": "its imports have ended the process"}
