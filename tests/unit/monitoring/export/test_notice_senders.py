"""The webhook and Slack senders against doubles, and the Alertmanager sender against the real server."""

import html
import json
import re
import time
from contextlib import closing
from dataclasses import replace
from datetime import datetime

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from daemon.monitoring.export.items import Notice
from daemon.monitoring.export.sinks import alertmanager, slack, webhook
from daemon.monitoring.export.sinks.base import Delivery, Target
from mesh.errors import UsageError
from tests.e2e.alertmanager import alertmanager as running_alertmanager
from tests.e2e.alertmanager import needs_alertmanager
from tests.e2e.cluster import wait_until
from tests.e2e.receivers import HANG_UP, Reply, check_slack_message, slack_double, text_objects, webhook_double

MINUTE_NS = 60 * 10**9
OPENED = Notice("a1b2c3", "node-down", "n1", "critical", "n1 is down", "run `freecloud nodes why n1`", "m1", 10**18, 0)
RESOLVED = replace(OPENED, resolved_ns=OPENED.opened_ns + 75 * MINUTE_NS)
TEST = replace(OPENED, alert_id="t1", code="test", subject="", severity="warning", summary="This is a test", hint="")


def send(kind, url, *notices, token=""):
    target = Target(url, token)
    kind.check_target(target)
    with closing(kind.open_sink(target, "alerts", "n2", "m1")) as sink:
        return sink.send(notices)


def test_a_webhook_gets_a_signed_payload_when_an_alert_opens_and_resolves():
    with webhook_double(secret="the key") as hook:
        assert send(webhook, hook.url, OPENED, RESOLVED, token="the key") == Delivery()
        assert send(webhook, hook.url, OPENED, token="another key").is_misconfigured
    opened, resolved = hook.alerts(alertname="NodeDown", code="node-down", subject="n1", severity="critical", mesh="m1")
    assert (opened["status"], opened["startsAt"]) == ("firing", "2001-09-09T01:46:40.000Z")
    assert opened["endsAt"] == "0001-01-01T00:00:00Z"
    assert (resolved["status"], resolved["endsAt"]) == ("resolved", "2001-09-09T03:01:40.000Z")
    assert opened["fingerprint"] == resolved["fingerprint"]
    assert opened["annotations"] == {"alert_id": "a1b2c3", "summary": "n1 is down", "description": OPENED.hint}
    assert [request.headers["fc-event"] for request in hook.accepted()] == ["alert.firing", "alert.resolved"]
    assert not [request for request in hook.requests if "key" in str(request.headers)]


def test_a_webhook_delivery_keeps_its_id_across_retries_and_senders():
    with webhook_double() as hook:
        hook.script(HANG_UP, Reply(429, retry_after="7"))
        assert send(webhook, hook.url, OPENED).retry == (0,)
        assert send(webhook, hook.url, OPENED).retry_after_s == 7
        assert send(webhook, hook.url, OPENED, RESOLVED, replace(OPENED, alert_id="other")) == Delivery()
    ids = [request.headers["fc-delivery"] for request in hook.requests]
    assert (len(ids), len(set(ids[:3])), len(set(ids))) == (5, 1, 3)
    assert "fc-signature" not in hook.requests[0].headers


@pytest.mark.parametrize(("status", "rejected", "retry"), [(503, 0, (1, 2)), (400, 1, (2,)), (413, 1, (2,))])
def test_a_webhook_failure_accounts_for_every_notice(status, rejected, retry):
    with webhook_double() as hook:
        hook.script(Reply(200), Reply(status))
        delivery = send(webhook, hook.url, OPENED, RESOLVED, TEST)
    assert (delivery.rejected, delivery.retry, delivery.is_too_large) == (rejected, retry, False)
    assert str(status) in delivery.error


def test_a_test_notice_opens_no_incident_at_a_webhook():
    with webhook_double() as hook:
        assert send(webhook, hook.url, TEST) == Delivery()
    assert len(hook.alerts(alertname="Test", status="resolved")) == 1
    assert hook.requests[0].headers["fc-event"] == "test"


def test_slack_gets_one_readable_message_for_a_batch():
    with slack_double() as channel:
        assert send(slack, channel.url, OPENED, RESOLVED, TEST) == Delivery()
    (text,) = channel.texts()
    assert text.splitlines() == [
        "🔴 Critical: n1 is down",
        "Hint: run `freecloud nodes why n1`",
        "freecloud mesh m1 · node-down n1 · since 2001-09-09 01:46 UTC · id a1b2c3",
        "✅ Resolved: n1 is down",
        "freecloud mesh m1 · node-down n1 · lasted 1 h 15 min · id a1b2c3",
        "🔔 Test: This is a test",
        "freecloud mesh m1 · this is only a test · id t1",
    ]


def test_slack_gets_plain_text_if_it_refuses_the_blocks():
    with slack_double() as channel:
        channel.script(Reply(400, "invalid_blocks"))
        assert send(slack, channel.url, OPENED) == Delivery()
        channel.outage = Reply(400, "invalid_payload")
        assert send(slack, channel.url, OPENED, RESOLVED).rejected == 2
    (request,) = channel.accepted()
    assert "blocks" not in request.json
    assert re.search(r"(?s)Critical: n1 is down.*id a1b2c3", request.json["text"])


def test_slack_errors_say_whether_to_retry_and_hide_the_url():
    with slack_double() as channel:
        channel.script(Reply(429, retry_after="3"), Reply(410, "channel_is_archived"))
        limited, archived = send(slack, channel.url, OPENED, RESOLVED), send(slack, channel.url, OPENED)
    assert (limited.retry, limited.retry_after_s, limited.is_misconfigured) == ((0, 1), 3, False)
    assert archived.is_misconfigured
    assert "channel_is_archived" in archived.error
    assert "secret" not in archived.error


MARKUP = [
    "<!channel>",
    "<@U1>",
    "@here",
    "#general",
    "<http://a.example|b>",
    "https://a.example",
    "www.a.example",
    "&lt;",
]
MARKUP += [
    "[a](b)",
    "*",
    "_",
    "~",
    "`",
    "```",
    "\n",
    "\r\n> ",
    "\u2028",
    "\u202e",
    ":smile:",
    " ",
    "\ud800",
    "&" * 5000,
]
users_text = st.lists(st.sampled_from(MARKUP) | st.text(max_size=4), max_size=6).map("".join)
notices = st.builds(
    Notice,
    alert_id=st.just("a1b2c3"),
    code=st.sampled_from(["app-failing", "test"]),
    subject=users_text,
    severity=st.sampled_from(["critical", "warning"]),
    summary=users_text,
    hint=users_text,
    mesh=users_text,
    opened_ns=st.just(OPENED.opened_ns),
    resolved_ns=st.sampled_from([0, 1, RESOLVED.resolved_ns]),
)
LONGEST = replace(OPENED, subject="&" * 5000, summary="&" * 5000, hint="&" * 5000, mesh="&" * 5000)


@given(st.lists(notices, min_size=1, max_size=2))
@example([LONGEST] * slack.SlackSink.items_max)
@example([replace(OPENED, summary=" ".join(MARKUP))])
def test_users_text_cannot_break_out_of_a_slack_message(batch):
    message = slack.message_of(batch)
    assert check_slack_message(json.dumps(message, ensure_ascii=False).encode()) == Reply(200, "ok")
    assert (message["mrkdwn"], message["parse"]) == (False, "none")
    parts = text_objects(message)
    assert {(part["type"], part["emoji"]) for part in parts} == {("plain_text", False)}
    for text in (message["text"], *(part["text"] for part in parts)):
        assert not re.search(r"[<>\u202e]|&(?!amp;|lt;|gt;)", text)
    for part in parts:
        assert all(line.startswith("Hint: ") for line in part["text"].splitlines()[1:])
    assert all(footer["text"].endswith("id a1b2c3") for footer in parts[1::2])
    assert len(message["text"].split("\n\n")) == len(batch)
    assert not re.search(r"[*~`]|\b_|_\b|[@#!.:]\w|://|\]\(", html.unescape(message["text"]))


@pytest.mark.parametrize("kind", [webhook, slack, alertmanager])
@pytest.mark.parametrize("url", ["", "example.com/secret", "ftp://example.com/secret"])
def test_a_bad_url_is_refused_with_an_example(kind, url):
    with pytest.raises(UsageError, match="invalid destination URL") as caught:
        kind.check_target(Target(url))
    assert caught.value.hint.startswith("example: http")


def test_a_link_to_a_slack_channel_is_not_a_webhook():
    slack.check_target(Target("https://hooks.slack.com/services/T0/B0/x"))
    with pytest.raises(UsageError, match="invalid destination URL"):
        slack.check_target(Target("https://app.slack.com/client/T0/C0"))


@pytest.mark.parametrize("prefix", ["", "/behind/a/proxy"])
@pytest.mark.parametrize("path", ["", "/", "/#/alerts", "/api/v2", "/api/v2/alerts/", "/api/v1/alerts"])
def test_an_alertmanager_url_is_completed(prefix, path):
    assert alertmanager.endpoint_of(f"http://host:9093{prefix}{path}") == f"http://host:9093{prefix}/api/v2/alerts"


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """Yield an Alertmanager and the webhook that it notifies. An alert without an end would expire at once."""
    folder = tmp_path_factory.mktemp("alertmanager")
    with webhook_double() as hook, running_alertmanager(folder, forward_to=hook.url, resolve_timeout="1ms") as server:
        yield server, hook


def ends_ns(alert):
    return datetime.fromisoformat(alert["endsAt"]).timestamp() * 1e9


@pytest.mark.slow
@needs_alertmanager
def test_alertmanager_keeps_a_repeated_alert_open_until_it_resolves(servers):
    server, hook = servers
    opened = replace(OPENED, summary='n1 is "down"\n☃', opened_ns=time.time_ns() - 600 * MINUTE_NS)
    for _ in range(2):
        sent_ns = time.time_ns()
        assert send(alertmanager, server.url, opened) == Delivery()
        (alert,) = server.open_alerts(subject="n1")
        assert ends_ns(alert) > sent_ns + 5 * MINUTE_NS
    assert alert["labels"] == {
        "alertname": "NodeDown",
        "code": "node-down",
        "mesh": "m1",
        "severity": "critical",
        "subject": "n1",
    }
    assert alert["annotations"] == {"alert_id": "a1b2c3", "summary": opened.summary, "description": opened.hint}
    wait_until("Alertmanager passes the alert on", lambda: hook.alerts(subject="n1", status="firing"))

    assert send(alertmanager, server.url, replace(opened, resolved_ns=time.time_ns())) == Delivery()
    assert server.open_alerts(subject="n1") == []
    wait_until("Alertmanager passes the end on", lambda: hook.alerts(subject="n1", status="resolved"))

    theirs, ours = hook.requests[0].json, webhook.payload_of(opened)
    assert (theirs.keys(), theirs["alerts"][0].keys()) == (ours.keys(), ours["alerts"][0].keys())


@pytest.mark.slow
@needs_alertmanager
def test_alertmanager_keeps_a_recurrence_open_and_accepts_an_end_before_the_start(servers):
    server, _ = servers
    first = replace(OPENED, subject="n2", opened_ns=time.time_ns() - 9 * MINUTE_NS)
    second = replace(first, alert_id="second", opened_ns=first.opened_ns + 5 * MINUTE_NS)
    assert send(alertmanager, server.url, first) == Delivery()
    assert send(alertmanager, server.url, second, replace(first, resolved_ns=first.opened_ns - 10**9)) == Delivery()
    assert [alert["annotations"]["alert_id"] for alert in server.open_alerts(subject="n2")] == ["second"]


@pytest.mark.slow
@needs_alertmanager
def test_a_test_notice_ends_by_itself_in_alertmanager(servers, monkeypatch):
    server, _ = servers
    monkeypatch.setattr(alertmanager, "TEST_OPEN_FOR_S", 300)  # so that a stalled machine still sees it
    assert send(alertmanager, server.url, replace(TEST, opened_ns=time.time_ns())) == Delivery()
    (alert,) = server.open_alerts(alertname="Test")
    assert ends_ns(alert) <= time.time_ns() + 5 * MINUTE_NS
