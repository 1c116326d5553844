"""Deliveries through Apprise to real HTTP and SMTP servers."""

from __future__ import annotations

import base64
import socket
from collections.abc import Iterator

import pytest
from apprise.plugins import pagerduty
from apprise.plugins.discord import NotifyDiscord
from apprise.plugins.slack import NotifySlack

from funker.notifications import delivery, messages, sender
from funker.notifications.alerts import Change, ChangeKind
from funker.notifications.delivery import DeliveryFailed
from funker.notifications.messages import Message
from funker.notifications.problems import MAX_TEXT_CHARS
from funker.protocol.conditions import Condition
from tests.notification_servers import SECRET, Webhook, mailbox, webhook
from tests.ports import free_port

MARKUP = (
    "Problem: pay: KeyError: user_id @everyone <!channel> <@U1> <@&2> &lt;!here&gt; "
    "[click](https://example.com) <b>*bold*</b> __under__ ~~gone~~ ||hidden|| `code` ünï"
)
MESSAGE = Message("Funker problems: 1 new", MARKUP, "failure")


@pytest.fixture
def server() -> Iterator[Webhook]:
    with webhook() as server:
        yield server


def assert_is_inert(text: str) -> None:
    assert "KeyError: user_id" in text
    assert "ünï" in text
    assert not {*text} & {*"@<>&[]*~|`"}
    assert "://" not in text
    assert "__" not in text


def test_a_plain_url_gets_json_with_its_path_query_and_login(server: Webhook) -> None:
    path = "/a/b%2Fc:d/?sig=x%2By%3D&format=1&sp=%2Frun"
    assert (
        delivery.send_message(f"http://ann:p%40ss@{server.address}{path}", MESSAGE) == "a webhook"
    )
    (request,) = server.received
    assert request.path == path
    assert request.headers["Authorization"] == f"Basic {base64.b64encode(b'ann:p@ss').decode()}"
    assert (request.json["title"], request.json["type"]) == (MESSAGE.title, "failure")
    assert_is_inert(request.json["message"])


def test_ntfy_gets_the_text_unchanged(server: Webhook) -> None:
    assert delivery.send_message(f"ntfy://{server.address}/alerts?mode=private", MESSAGE) == "ntfy"
    (request,) = server.received
    assert (request.json["topic"], request.json["message"]) == ("alerts", MARKUP)
    assert "X-Markdown" not in request.headers


def test_ntfy_with_markdown_gets_no_markup(server: Webhook) -> None:
    delivery.send_message(f"ntfy://{server.address}/alerts?mode=private&format=markdown", MESSAGE)
    assert "@everyone" not in server.received[0].json["message"]


def test_an_email_is_plain_text() -> None:
    with mailbox() as box:
        delivery.send_message(box.url, MESSAGE)
    (mail,) = box.mails
    assert (mail["To"], mail["Subject"]) == ("ops@example.com", MESSAGE.title)
    assert mail.get_content_type() == "text/plain"
    assert mail.get_content().strip() == MARKUP


def test_a_failed_email_names_its_cause() -> None:
    with mailbox() as box:
        box.response = "554 no thanks"
        with pytest.raises(DeliveryFailed, match="the mail server responded with status 554"):
            delivery.send_message(box.url, MESSAGE)
    with pytest.raises(DeliveryFailed, match="the connection was refused"):
        delivery.send_message(box.url, MESSAGE)


def test_slack_gets_no_mentions_or_markup(server: Webhook, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NotifySlack, "webhook_url", f"http://{server.address}")
    assert sender.send_message(f"slack://T0001/B0001/{SECRET}", MESSAGE) == "Slack"
    (request,) = server.received
    assert request.path == f"/T0001/B0001/{SECRET}"
    assert_is_inert(request.json["attachments"][0]["text"])


def test_discord_gets_no_mentions_or_markup(
    server: Webhook, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(NotifyDiscord, "notify_url", f"http://{server.address}")
    assert sender.send_message(f"discord://1234567890/{SECRET}", MESSAGE) == "Discord"
    assert_is_inert(server.received[0].json["content"])


def long_message(kind: ChangeKind = ChangeKind.BEGAN) -> Message:
    """Return a message with twelve changes of the greatest length."""
    problems = [
        Condition("bad", "start", f"f{n}: ".ljust(MAX_TEXT_CHARS, "x"), subject=f"f{n}")
        for n in range(12)
    ]
    return messages.compose([Change(kind, problem, 0.0) for problem in problems], "production")


@pytest.fixture
def services(server: Webhook, monkeypatch: pytest.MonkeyPatch) -> Webhook:
    """Return a server that stands in for Discord and PagerDuty."""
    address = f"http://{server.address}"
    monkeypatch.setattr(NotifyDiscord, "notify_url", address)
    monkeypatch.setattr(pagerduty, "PAGERDUTY_API_LOOKUP", {"us": address})
    return server


@pytest.mark.parametrize(
    ("url", "limit", "text_of"),
    [
        (f"discord://1234567890/{SECRET}", 2000, lambda fields: fields["content"]),
        ("pagerduty://integration@api", 1024, lambda fields: fields["payload"]["summary"]),
    ],
)
def test_a_message_fits_its_service_and_counts_what_is_left_out(services, url, limit, text_of):
    sender.send_message(url, long_message())
    (request,) = services.received
    text = text_of(request.json)
    line_chars = len("Problem:  (since 1970-01-01 00:00 UTC)") + MAX_TEXT_CHARS
    assert limit - line_chars - 40 < len(text) <= limit
    title, *problems, rest = text.splitlines()
    assert title == "Funker problems on production: 12 new"
    assert {len(line) for line in problems} == {line_chars}
    assert rest == f"And {12 - len(problems)} more: see `funker ls`"


def test_a_url_with_overflow_split_gets_several_messages(services: Webhook) -> None:
    sender.send_message(f"discord://1234567890/{SECRET}?overflow=split", long_message())
    assert len(services.received) == 2


@pytest.mark.parametrize(("query", "actions"), [("", []), ("?action=map&dedup=a", ["resolve"])])
def test_a_resolution_opens_no_incident_in_pagerduty(services, query, actions):
    sender.send_message(f"pagerduty://integration@api{query}", long_message(ChangeKind.ENDED))
    assert [request.json["event_action"] for request in services.received] == actions


@pytest.mark.parametrize(
    ("url", "service"),
    [
        (f"https://hooks.slack.com/services/T0001/B0001/{SECRET}", "Slack"),
        (f"https://discord.com/api/webhooks/1234567890/{SECRET}", "Discord"),
        ("https://ntfy.sh/alerts", "ntfy"),
        ("https://example.com/hook", "JSON"),
    ],
)
def test_the_native_webhook_urls_of_services_are_recognized(url: str, service: str) -> None:
    from apprise import AppriseAsset

    plugin = sender._plugin(url, AppriseAsset())  # only parses the URL
    assert plugin.service_name == service


@pytest.mark.parametrize("status", [301, 404, 500])
def test_a_refused_message_fails_with_its_status(server: Webhook, status: int) -> None:
    server.status = status
    with pytest.raises(DeliveryFailed, match=f"^a webhook responded with HTTP status {status}$"):
        delivery.send_message(server.url, MESSAGE)


@pytest.mark.parametrize(
    "template",
    [
        "http://127.0.0.1:{port}/{secret}",
        "mailto://ann:{secret}@127.0.0.1:{port}?from=a@example.com&mode=insecure",
        "unknown://127.0.0.1/{secret}",
        "http://[{secret}",
    ],
)
def test_an_error_never_contains_the_url(template: str, capfd: pytest.CaptureFixture[str]) -> None:
    url = template.format(port=free_port(), secret=SECRET)
    for send in (lambda: delivery.send_message(url, MESSAGE), lambda: delivery.send_heartbeat(url)):
        with pytest.raises(DeliveryFailed) as failure:
            send()
        assert SECRET not in f"{failure.value.message}{failure.value.hint}{capfd.readouterr()}"


def test_a_server_that_never_responds_fails_the_delivery(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(delivery, "DELIVERY_TIMEOUT_S", 1.0)
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        pytest.raises(DeliveryFailed, match="no response within"),
    ):
        delivery.send_heartbeat(f"http://127.0.0.1:{listener.getsockname()[1]}/")


def test_a_heartbeat_needs_a_successful_response(server: Webhook) -> None:
    delivery.send_heartbeat(server.heartbeat_url)
    assert server.heartbeats == 1
    server.status = 404
    with pytest.raises(DeliveryFailed, match="HTTP status 404"):
        delivery.send_heartbeat(server.heartbeat_url)
