"""Generates the reference page for call errors and exit statuses."""

from __future__ import annotations

import inspect

from reference_pages import markdown, sources
from reference_pages.comments import comments


def page() -> str:
    return markdown.page(
        "Errors",
        "A failed call ends with one of these errors. In [Python](python.md#errors), "
        "`function_error` is the exception `funker.FunctionError`, and so on.",
        markdown.table(
            (
                *("Code", "Cause", "What helps", "At fault", "Safe to retry", "HTTP status"),
                "Exit status",
            ),
            map(_row, sorted(sources.call_errors.CODES.values(), key=lambda kind: kind.fault)),
        ),
        "Retrying is safe if the function never started. For codes without *always*, check the "
        "error's field `retry_safe`.",
        "The gateway has more codes: `address_not_allowed` (status 403) and `rate_limited` (status "
        "429) from [admission policies](../guides/http.md#restricting-clients), "
        "`headers_too_large` (status 431, see the "
        "[limits](../limits.md#payload-sizes)), and `bad_event` (status 400) for an invalid event.",
        "## Exit statuses",
        markdown.table(("Status", "Meaning"), _statuses()),
        "An error is one line on stderr that says what is wrong, then its details, then a line "
        "that says what to do. `--debug` adds a traceback.",
    )


def _row(kind: type[sources.call_errors.CallError]) -> tuple[str, ...]:
    cause, _, remedy = (inspect.getdoc(kind) or "").partition("\n\n")
    return (
        f"`{kind.code}`",
        markdown.prose(markdown.sentence(cause.removeprefix("Raised when "))),
        markdown.prose(remedy),
        f"the {kind.fault}",
        "always" if kind.safe else "",
        str(kind.status),
        str(kind.exit_code),
    )


def _statuses() -> list[tuple[str, str]]:
    module = sources.exit_codes
    descriptions = comments(module)
    statuses = {value: name for name, value in vars(module).items() if _is_status(name, value)}
    return [
        (f"`{status}`", markdown.prose(markdown.sentence(descriptions[name])))
        for status, name in sorted(statuses.items())
    ]


def _is_status(name: str, value: object) -> bool:
    return name.isupper() and not name.startswith("_") and type(value) is int
