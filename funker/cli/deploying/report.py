"""Prints the events of a deploy, and derives the command's exit code from them."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from funker.admin.fleet_api import Endpoint
from funker.cli import exit_codes, output
from funker.cli.deploying.changes import show_changes
from funker.cli.deploying.target import Target
from funker.cli.examples import example
from funker.cli.output import Format
from funker.cli.views.next_steps import is_public, schedule_lines, url_lines
from funker.deploy.events import Deployed, Event, Failed, Finished, Previewed, Result
from funker.deploy.request import DeployRequest
from funker.protocol.errors import FunkerError
from funker.spec.environments import EnvironmentLabel


@dataclass
class Report:
    request: DeployRequest
    output_format: Format
    #: Whether the command has named one function outside of a project. Its result is no list.
    is_single: bool
    environment: EnvironmentLabel | None = None
    show_secrets: bool = False
    #: Whether to print the steps of builds. An error has the failed one in any case.
    verbose: bool = False
    _code: int = exit_codes.OK
    _results: Sequence[Result] | None = None
    _endpoints: Sequence[Endpoint] | None = None
    _has_changes: bool = False
    _usage_error: FunkerError | None = None

    def run(self, target: Target) -> int:
        """Apply the request, and return the exit code. Raises `FunkerError`."""
        with output.progress(step=output.note if self.verbose else lambda _: None):
            target.apply(self.request, self._show)
        if self._usage_error:  # `main` names the option that has caused it
            raise self._usage_error
        if self.request.dry_run:
            return self._code or (
                exit_codes.CHANGES_PENDING if self._has_changes else exit_codes.OK
            )
        if self.is_single:
            if not (self.request.canary_weight and self._code):  # or the new version is gone again
                for result in self._results or ():
                    self._show_next_steps(result)
        elif self._results is None:
            self._show_results([])
            output.note("nothing was deployed")
        elif self._endpoints is not None:
            self._show_project(self._endpoints)
        return self._code

    def _show(self, event: Event) -> None:
        match event:
            case Failed(error) if self.is_single and error.exit_code == exit_codes.USAGE:
                self._usage_error = error
            case Failed(error, function):
                if function and not self.is_single:
                    output.note(f"{function} {'would fail' if self.request.dry_run else 'failed'}:")
                output.fail(error)
                self._code = self._code or error.exit_code
            case Previewed(changes):
                show_changes(changes, self.output_format, show_secrets=self.show_secrets)
                self._has_changes = any(each.is_change for each in changes)
            case Deployed(results):
                self._results = results
                self._show_results(results)
            case Finished(endpoints):
                self._endpoints = endpoints

    def _show_results(self, results: Sequence[Result]) -> None:
        """Print a summary on stderr, and for scripts, the functions' names on stdout."""
        is_brief = self.output_format is Format.TABLE and output.is_terminal()
        changed = [result for result in results if _is_changed(result)]
        for result in results:
            for warning in result.warnings:
                output.warn(warning)
            if _is_changed(result) and not self.is_single:
                output.note(result.summary)
        count = len(results) - len(changed)
        if count and not (self.is_single or (is_brief and changed)):
            output.note(f"{count} function{'' if count == 1 else 's'} unchanged")
        items = [_fields(result) for result in results]
        if is_brief:
            return
        if self.is_single:
            for item in items:
                output.data(output.render_one(item, self.output_format, key="name"))
        else:
            list_format = Format.NAME if self.output_format is Format.TABLE else self.output_format
            output.data(output.render(items, list_format, columns={}))

    def _show_project(self, endpoints: Sequence[Endpoint]) -> None:
        """Print an environment's expiry date, the URLs and the next scheduled runs on stderr."""
        changed = [each.fields["name"] for each in self._results or () if _is_changed(each)]
        if changed and output.is_terminal():
            endpoints = [endpoint for endpoint in endpoints if endpoint["name"] in changed]
        label = self.environment
        if label and (label.branch or label.expires):
            expires_at = time.localtime(label.expires)
            date = f"{expires_at.tm_mday} {time.strftime('%B', expires_at)}"
            expiry = f", and expires on {date} unless it is redeployed" if label.expires else ""
            output.note(f"{label.environment} is up{expiry}.")
        elif endpoints and not output.is_terminal():
            output.note("URLs:")
        _show_endpoints(endpoints, with_names=True)

    def _show_next_steps(self, result: Result) -> None:
        """Print the result of a single function, how to use it, and its next runs on stderr."""
        endpoints = self._endpoints
        if endpoints is None or not result.is_usable:  # an error or a warning has said why
            output.note(result.summary)
            return
        name = result.fields["name"]
        config = next((function.config for function in self.request.functions), None)
        if config is None:  # an update
            output.note(result.summary)
        elif config.worker:
            output.note(f"{result.summary}. Follow its output:")
            output.note(f"  funker logs -f {name}")
        elif config.port is not None or any(endpoint["is_app"] for endpoint in endpoints):
            output.note(f"{result.summary}. Open it:")
            if not any(map(is_public, endpoints)):
                output.note(f"  funker open {name}   # signs you in")
        else:
            output.note(f"{result.summary}. Call it:")
            example_call = example(name, self.request.sources.get(name))
            network = result.fields["network"]
            place = f"on the network {network}" if network else "on this machine"
            output.note(f"  {example_call.command}")
            output.note(f"  {example_call.python}   # in Python, {place}")
            if config.command and not config.is_server:
                output.note(
                    "Its command runs once for each call. `--worker` would keep it running."
                )
        _show_endpoints(endpoints, with_names=False)


def _is_changed(result: Result) -> bool:
    return bool(result.fields["outcome"] != "unchanged")


def _fields(result: Result) -> dict[str, Any]:
    return {**result.fields, "warnings": [*map(output.without_hidden, result.fields["warnings"])]}


def _show_endpoints(endpoints: Sequence[Endpoint], *, with_names: bool) -> None:
    urls = url_lines(endpoints, with_names=with_names)
    for line in (*urls, *schedule_lines(endpoints, time.time())):
        output.note(line)
    for endpoint in endpoints:
        if warning := endpoint.get("warning"):
            output.warn(warning)
