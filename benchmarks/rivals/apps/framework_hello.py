"""The function for Google's functions-framework."""

from typing import Any

import functions_framework  # type: ignore[import-not-found]


@functions_framework.http  # type: ignore[untyped-decorator]
def hello(request: Any) -> str:
    return f"Hello, {request.args['name']}!"
