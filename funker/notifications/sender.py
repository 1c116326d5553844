"""The child process of `delivery`: sends one message through Apprise, or one heartbeat.

It reads a JSON request from standard input, and prints a JSON result. The messages of libraries may
contain the URL, so only status codes and exception types are passed on.
"""

from __future__ import annotations

import io
import json
import logging
import re
import sys
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from funker.notifications.delivery import DeliveryFailed
from funker.notifications.messages import Message, fitted, without_markup

if TYPE_CHECKING:
    from apprise import AppriseAsset, NotifyBase

#: Timeout for connecting to the heartbeat's server, and for its response.
HEARTBEAT_TIMEOUT_S = 10.0
#: Apprise's plugins for services that show plain text as it is.
_PLAIN_TEXT_PLUGINS = ("NotifyEmail", "NotifyNtfy")
#: What Apprise may add to a title in the body: markup, a line break or a counter.
_TITLE_OVERHEAD_CHARS = 16
#: Explanations, by a phrase in the library's error.
_CONNECTION_ERRORS = {
    "Connection refused": "the connection was refused",
    "Name or service not known": "its host name can't be resolved",
    "name resolution": "its host name can't be resolved",
    "CERTIFICATE_VERIFY_FAILED": "its TLS certificate isn't trusted",
    "STARTTLS": "it doesn't offer TLS",
    "timed out": "it doesn't respond",
}


def send_message(url: str, message: Message) -> str:
    """Send a message, and return the name of the service. Raises `DeliveryFailed`."""
    try:
        import apprise
    except ImportError:
        raise DeliveryFailed(
            "Apprise isn't installed", hint="Install it: `pip install 'funker-swarm[notify]'`."
        ) from None

    # Without image URLs, messages don't make their readers load Apprise's icons.
    asset = apprise.AppriseAsset(
        app_id="Funker", app_desc="Funker", app_url="", image_url_mask="", image_url_logo=""
    )
    plugin = _plugin(url, asset)
    plugin_name = type(plugin).__name__
    service = "a webhook" if plugin_name == "NotifyJSON" else str(plugin.service_name)
    text_format = apprise.NotifyFormat.TEXT
    is_plain = (
        plugin_name in _PLAIN_TEXT_PLUGINS and plugin.resolve_format(text_format) == text_format
    )
    if message.type == "success" and _opens_incidents(plugin):
        return service
    if not is_plain:
        message = message._replace(
            title=without_markup(message.title), body=without_markup(message.body)
        )
    if not re.search(r"(?i)[?&;]overflow=", url):
        message = fitted(message, _max_body_chars(plugin, message.title))
        # Apprise's conversion to the service's format may still make the text longer.
        plugin.overflow_mode = apprise.OverflowMode.TRUNCATE

    library_log = io.StringIO()
    handler = logging.StreamHandler(library_log)
    apprise.logger.addHandler(handler)
    apprise.logger.setLevel(logging.DEBUG)  # only this level has the causes of failures
    try:
        is_sent = apprise.Apprise(plugin, asset=asset).notify(
            message.body, message.title, notify_type=message.type, body_format=text_format
        )
    finally:
        apprise.logger.removeHandler(handler)
    if not is_sent:
        raise _failure(service, library_log.getvalue())
    return service


def _opens_incidents(plugin: NotifyBase) -> bool:
    """Whether any message pages somebody, even a resolution, as by PagerDuty's default action."""
    return type(plugin).__name__ == "NotifyPagerDuty" and getattr(plugin, "action", "") == "trigger"


def _max_body_chars(plugin: NotifyBase, title: str) -> int:
    """Return the room for the body. For some services, the title counts towards their limit."""
    shares_limit = plugin.title_maxlen <= 0 or plugin.overflow_amalgamate_title
    title_chars = len(title) + _TITLE_OVERHEAD_CHARS if shares_limit else 0
    return int(plugin.body_maxlen - plugin.overflow_buffer - title_chars)


def _failure(service: str, library_log: str) -> DeliveryFailed:
    """Return the error for a failed delivery, with the cause that Apprise has logged."""
    # Other lines may quote the message, which is a user's text.
    causes = "\n".join(re.findall(r"(?m)^(?:Socket Exception: |Failed to ).*", library_log))
    if status := re.search(r"(?m)\berror=(\d{3})\.?$", library_log):
        return DeliveryFailed(f"{service} responded with HTTP status {status[1]}")
    if status := re.search(r"\((\d{3}), b['\"]", causes):
        hint = (
            "Check the addresses and the login. Percent-encode a password's `#`, `/`, `?` and `%`."
        )
        return DeliveryFailed(f"the mail server responded with status {status[1]}", hint=hint)
    for phrase, cause in _CONNECTION_ERRORS.items():
        if phrase in causes:
            return DeliveryFailed(f"{service} is unreachable: {cause}")
    return DeliveryFailed(f"{service} is unreachable, or has refused the message")


def _plugin(url: str, asset: AppriseAsset) -> NotifyBase:
    from apprise import Apprise

    plugin = Apprise.instantiate(url, asset=asset)
    if plugin is None and url.lower().startswith(("http://", "https://")):
        plugin = Apprise.instantiate(_as_json_webhook(url), asset=asset)
    if plugin is None:
        raise DeliveryFailed(
            "Apprise doesn't support this URL",
            hint="See https://github.com/caronc/apprise#supported-notifications for the formats.",
        )
    return plugin


def _as_json_webhook(url: str) -> str:
    """Convert an HTTP URL to Apprise's notation, in which query parameters start with `-`."""
    parts = urlsplit(url)
    scheme = "jsons" if parts.scheme == "https" else "json"
    parameters = [f"-{parameter}" for parameter in parts.query.split("&") if parameter]
    # After a redirect, the request would be repeated without its body, and appear to succeed.
    return f"{scheme}://{parts.netloc}{parts.path}?{'&'.join([*parameters, 'redirect=no'])}"


def send_heartbeat(url: str) -> None:
    """Raises `DeliveryFailed`."""
    import requests

    try:
        with requests.get(url, timeout=HEARTBEAT_TIMEOUT_S, stream=True) as response:
            status = response.status_code
    except requests.RequestException as error:
        raise DeliveryFailed(f"the monitor is unreachable ({type(error).__name__})") from None
    if not 200 <= status < 300:
        raise DeliveryFailed(f"the monitor responded with HTTP status {status}")


def main() -> None:
    request = json.load(sys.stdin)
    try:
        if "message" in request:
            result = {"service": send_message(request["url"], Message(**request["message"]))}
        else:
            send_heartbeat(request["url"])
            result = {"service": ""}
    except DeliveryFailed as error:
        result = {"error": error.message, "hint": error.hint}
    except Exception as error:  # noqa: BLE001 - its message may contain the URL
        result = {"error": f"the URL can't be used ({type(error).__name__})", "hint": ""}
    print(json.dumps(result))


if __name__ == "__main__":
    main()
