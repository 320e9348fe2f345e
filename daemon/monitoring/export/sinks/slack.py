"""Posts alerts to a Slack incoming webhook.

Users' text is sent in `plain_text` blocks, in which Slack recognizes no mention, link or formatting. The message's
`text` repeats it for notifications and for compatible services that ignore blocks, and is made inert for them.
"""

from __future__ import annotations

import html
import json
import re
from collections.abc import Sequence

from daemon.monitoring.export.items import Notice
from daemon.monitoring.export.sinks.base import Delivery, Sink, Target
from daemon.monitoring.export.sinks.http import Poster, Reply, check_http_target
from daemon.monitoring.export.sinks.notices import TEST_CODE, as_datetime, end_ns
from mesh.errors import UsageError

# Escaping makes text up to five times longer, and a block holds 3,000 characters.
SUMMARY_CHARS_MAX = 350
HINT_CHARS_MAX = 200
NAME_CHARS_MAX = 100

WEBHOOK_PATHS = ("/services/", "/triggers/", "/workflows/")

ZERO_WIDTH_SPACE = "\u200b"
_STARTS_MENTION_OR_LINK = re.compile(r"[@#!.:\]](?=\S)")
_FORMATTING = str.maketrans({"`": "'", "*": "\u2217", "~": "\u223c", "|": "\u2223"})
_ITALICS = re.compile(r"(?<![^\W_])_|_(?![^\W_])")  # an underscore inside a word formats nothing


def check_target(target: Target) -> None:
    example = "https://hooks.slack.com/services/T000/B000/XXXX"
    parts = check_http_target(target, example)
    if f".{parts.hostname}".endswith(".slack.com") and not parts.path.startswith(WEBHOOK_PATHS):
        raise UsageError(
            "invalid destination URL", why="it is not an incoming webhook's URL", hint=f"example: {example}"
        )


def open_sink(target: Target, signal: str, node: str, mesh: str) -> Sink[Notice]:
    return SlackSink(target)


class SlackSink:
    """Posts a batch of alerts to Slack as one message, because Slack accepts about one message a second."""

    items_max = 8  # at most 40,000 characters of `text`

    def __init__(self, target: Target) -> None:
        self._poster = Poster(target)

    def send(self, batch: Sequence[Notice]) -> Delivery:
        message = message_of(batch)
        reply = self._post(message)
        if reply.status == 400:  # the service may not accept blocks
            reply = self._post({name: value for name, value in message.items() if name != "blocks"})
        return self._poster.delivery(reply, len(batch))

    def close(self) -> None:
        self._poster.close()

    def _post(self, message: dict[str, object]) -> Reply:
        return self._poster.post(json.dumps(message).encode(), {"Content-Type": "application/json"})


def message_of(notices: Sequence[Notice]) -> dict[str, object]:
    blocks: list[dict[str, object]] = []
    paragraphs = []
    for notice in notices:
        body, footer = _body_of(notice), _footer_of(notice)
        blocks += [{"type": "section", "text": _plain(body)}, {"type": "context", "elements": [_plain(footer)]}]
        paragraphs.append(_inert(f"{body}\n{footer}"))
    return {
        "text": "\n\n".join(paragraphs),
        "blocks": blocks,
        "mrkdwn": False,
        "parse": "none",
        "unfurl_links": False,
        "unfurl_media": False,
    }


def _body_of(notice: Notice) -> str:
    summary, hint = _one_line(notice.summary, SUMMARY_CHARS_MAX), _one_line(notice.hint, HINT_CHARS_MAX)
    if notice.code == TEST_CODE:
        return f"\N{BELL} Test: {summary}"
    if notice.resolved_ns:
        return f"\N{WHITE HEAVY CHECK MARK} Resolved: {summary}"
    severity = "\N{LARGE RED CIRCLE} Critical" if notice.severity == "critical" else "\N{LARGE ORANGE CIRCLE} Warning"
    return f"{severity}: {summary}" + (f"\nHint: {hint}" if hint else "")


def _footer_of(notice: Notice) -> str:
    mesh, alert_id = _one_line(notice.mesh, NAME_CHARS_MAX), _one_line(notice.alert_id, NAME_CHARS_MAX)
    if notice.code == TEST_CODE:
        return f"freecloud mesh {mesh} · this is only a test · id {alert_id}"
    period = f"since {as_datetime(notice.opened_ns):%Y-%m-%d %H:%M} UTC"
    if notice.resolved_ns:
        hours, minutes = divmod(max(1, round((end_ns(notice) - notice.opened_ns) / 60e9)), 60)
        period = f"lasted {hours} h {minutes} min" if hours else f"lasted {minutes} min"
    problem = _one_line(f"{notice.code} {notice.subject}", NAME_CHARS_MAX)
    return f"freecloud mesh {mesh} · {problem} · {period} · id {alert_id}"


def _one_line(text: str, chars_max: int) -> str:
    """Remove line breaks and control characters, with which text could imitate a second alert, and shorten it."""
    line = " ".join("".join(each if each.isprintable() else " " for each in text).split())
    return line if len(line) <= chars_max else line[: chars_max - 1] + "…"


def _plain(text: str) -> dict[str, object]:
    return {"type": "plain_text", "text": html.escape(text, quote=False), "emoji": False}


def _inert(text: str) -> str:
    """Rewrite text so that it looks nearly the same, but mentions nobody, links nowhere and has no formatting."""
    text = _ITALICS.sub("\uff3f", text.translate(_FORMATTING))
    return html.escape(_STARTS_MENTION_OR_LINK.sub(rf"\g<0>{ZERO_WIDTH_SPACE}", text), quote=False)
