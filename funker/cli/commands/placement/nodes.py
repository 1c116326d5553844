"""`funker nodes`: lists the nodes and what runs on them."""

from __future__ import annotations

from dataclasses import asdict

import typer

from funker.cli import options, output
from funker.cli.output import Format, columns_of
from funker.cli.session import backend_of

_COLUMNS = {
    **columns_of("name", "state", "role", "functions", "controller"),
    "MISSING": "lacks",
    "LARGE PACKETS": "large_packets",
    "ITS LOSS TAKES DOWN": "takes_down",
}


def nodes(ctx: typer.Context, format: options.Output = None, json: options.Json = False) -> None:
    """List the nodes, with their functions and problems.

    The last column shows what would be unavailable for as long as a node is down. LARGE PACKETS
    shows whether the MTU of Funker's networks fits the link from this node to each other one.
    """
    output_format = options.resolve_format(format, json, default=Format.TABLE)
    reports = backend_of(ctx).nodes()
    items = [asdict(report) for report in reports]
    if output_format is Format.TABLE:
        for item in items:
            counts = item["functions"].items()
            item["functions"] = (
                ", ".join(name if count == 1 else f"{name} ({count})" for name, count in counts)
                or None
            )
            for column in ("controller", "lacks", "takes_down"):
                item[column] = ", ".join(item[column]) or None
    columns = dict(_COLUMNS)
    if len(reports) < 2:
        del columns["LARGE PACKETS"]
    output.data(output.render(items, output_format, columns=columns))
    problems = (text for report in reports for text in (report.network_problem, *report.waiting))
    for problem in dict.fromkeys(problems):
        if problem:
            output.warn(problem)
