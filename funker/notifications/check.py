"""Sends the test message and the first heartbeat of `funker up`, before the controller changes.

On a swarm this module runs as a temporary service, so that it has the reconciler's network access.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence

from funker.notifications import delivery, messages, swarm_name, urls
from funker.notifications.delivery import DeliveryFailed
from funker.notifications.urls import HEARTBEAT, NOTIFY, UrlOption
from funker.protocol.errors import FunkerError

#: The result of `funker up` in place of a test.
PAUSED_NOTE = "sent no test message: the controller is paused"
_DEFAULT_HINT = "Check the URL, and that the controller's machine can reach it."


def send_tests(
    new_urls: Mapping[UrlOption, Sequence[str]], settings: Mapping[str, str]
) -> list[str]:
    """Test each URL, and return a line for each. Raises `DeliveryFailed`."""
    lines = []
    subject = ""
    message = messages.compose_test(swarm_name.read(settings))
    try:
        for number, url in enumerate(new_urls.get(NOTIFY, ()), start=1):
            subject = f"a test message to notification URL {number}"
            lines.append(f"sent a test message to {delivery.send_message(url, message)}")
        for url in new_urls.get(HEARTBEAT, ()):
            subject = "a heartbeat"
            delivery.send_heartbeat(url)
            lines.append("sent a heartbeat")
    except DeliveryFailed as error:
        raise DeliveryFailed(
            f"can't send {subject}: {error.message}",
            hint=f"{error.hint or _DEFAULT_HINT} The controller wasn't changed.",
        ) from None
    return lines


def parse_output(line: str) -> list[str]:
    """Return the lines that `main` has reported. Raises `DeliveryFailed`."""
    try:
        result = json.loads(line)
    except ValueError:
        raise DeliveryFailed(
            f"the notification URLs can't be tested: {line}",
            hint="Check that the controller's image is from this release, and try again.",
        ) from None
    if "error" in result:
        raise DeliveryFailed(result["error"], hint=result["hint"])
    return [*result["lines"]]


def main() -> None:
    try:
        new_urls = {option: urls.read(option, os.environ) for option in urls.OPTIONS}
        lines = send_tests(new_urls, os.environ)
        print(json.dumps({"lines": lines}))
    except FunkerError as error:
        print(json.dumps({"error": error.message, "hint": error.hint}))


if __name__ == "__main__":
    main()
