"""A destination as a user pastes it, its checks, and its stored form."""

from __future__ import annotations

import json
from typing import Any

import pytest

from cli.commands.telemetry_input import has_secret, parse_target
from consensus.ledger.ledger_facts import LEDGER_LIMITS
from daemon.monitoring.export.destinations import DESTINATION_BYTES_MAX, DESTINATIONS_MAX, decode, encode
from daemon.monitoring.export.items import LogLine, Notice, Point, PointKind, Span
from daemon.monitoring.export.management import destination_of
from daemon.monitoring.export.messages import EMPTY_RECORD_BYTES, RECORD
from daemon.monitoring.export.wire import to_item, to_line
from daemon.secrets.keys import seal_secret
from mesh.errors import ExhaustedError, ManifestError, UsageError
from scheduler.service import parse_manifest

URL = "https://example.com/write?db=x"

PASTED = [
    (f"{URL}\n", None, False, [], "", {}),
    (f'# staging\r\n  "{URL}" \r\n\r\nToken: abc==\r\nX-Org = "a b"\r\n', None, False, [], "abc==", {"X-Org": "a b"}),
    (f"TOKEN=abc\nURL=<{URL}>", None, False, [], "abc", {}),
    (f"{URL}\nAuthorization: Basic dTpw", None, False, [], "", {"Authorization": "Basic dTpw"}),
    ("dG9rZW4=\n", URL, True, [], "dG9rZW4=", {}),
    ("dG9rZQ==\n", URL, True, [], "dG9rZQ==", {}),
    ("id:key\n", URL, True, [], "id:key", {}),
    ("token: abc\n", URL, True, [], "abc", {}),
    (f"{URL}\nabc\ndef\n", None, True, ["X-Key"], "abc", {"X-Key": "def"}),
    ("x-key: def\nabc\n", URL, True, ["X-Key"], "abc", {"x-key": "def"}),
]


@pytest.mark.parametrize(("text", "url", "wants_token", "names", "token", "headers"), PASTED)
def test_stdin_is_read_as_people_paste_it(text, url, wants_token, names, token, headers) -> None:
    assert parse_target(text, url, wants_token, names) == {"url": URL, "token": token, "headers": headers}


@pytest.mark.parametrize(
    ("text", "wants_token", "message"),
    [
        ("", False, "the URL is missing"),
        (URL, True, "the token is missing"),
        (f"{URL}\nhunter2", False, "cannot understand line 2"),
        (f"{URL}\ntoken: hunter2\ntoken: hunter2", False, "line 3 of stdin sets a value for the second time"),
    ],
)
def test_bad_input_is_named_by_its_line_and_not_quoted(text: str, wants_token: bool, message: str) -> None:
    with pytest.raises(UsageError, match=message) as caught:
        parse_target(text, None, wants_token, [])
    assert "hunter2" not in str(caught.value)


def test_a_url_with_a_secret_is_recognized() -> None:
    secret = ["https://u:p@host", "https://host/write?db=x&p=y", "https://host/hook/0123456789abcdef01234"]
    assert all(has_secret("webhook", url) for url in secret) and has_secret("slack", "https://host/services/T/B/x")
    assert not any(has_secret("influx", url) for url in (URL, "http://[::1]:8086/api/v2/write?org=a&bucket=b"))


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"kind": "hunter2"}, "unknown kind"),
        ({"name": "https://hunter2"}, "invalid destination name"),
        ({"url": "hunter2"}, "must start with http"),
        ({"url": "https://u:hunter2/x@host"}, "host or port is malformed"),
        ({"url": "https://host/hunter2\x1b"}, "control character"),
        ({"token": "hunter2\nX: y"}, "invalid token"),
        ({"headers": {"X-Key": "hunter2\r\nX: y"}}, "invalid value of header 1"),
        ({"headers": {"X-Key: hunter2": "x"}}, "invalid name of header 1"),
        ({"headers": {"Content-Length": "1"}}, "freecloud sets it"),
        ({"headers": {"A": "1", "a": "2"}}, "given twice"),
        ({"signals": []}, "invalid signals"),
        ({"signals": ["alerts"]}, "it accepts traces, metrics, logs"),
        ({"sample_rate": 1.5}, "invalid sample rate"),
        ({"sample_rate": float("nan")}, "invalid sample rate"),
        ({"interval_s": 0}, "invalid metrics interval"),
        ({"kind": "slack", "sample_rate": 0.5}, "gets no traces"),
    ],
)
def test_an_invalid_destination_is_refused_without_quoting_it(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(UsageError, match=message) as caught:
        destination_of({"kind": "otlp", "url": URL, **fields})
    assert "hunter2" not in str(caught.value)


def test_a_destination_has_defaults_and_shows_only_its_origin() -> None:
    found = destination_of({"kind": "otlp", "url": "https://u:hunter2@host:4318/hunter2?k=hunter2", "token": "hunter2"})
    assert (found.name, found.signals, found.sample_rate) == ("otlp", ("traces", "metrics", "logs"), 0.01)
    assert found.origin == "https://host:4318" and "hunter2" not in repr(found)
    assert decode(encode([found])) == {"otlp": found}


def test_the_largest_destinations_fit_into_one_secret() -> None:
    with pytest.raises(ExhaustedError) as caught:
        destination_of({"kind": "otlp", "url": URL, "token": "x" * DESTINATION_BYTES_MAX})
    assert caught.value.stable_code == "limit.destination"
    assert len(seal_secret(bytes(32), RECORD, encode([]))) == EMPTY_RECORD_BYTES
    assert LEDGER_LIMITS.secret_bytes >= DESTINATIONS_MAX * (DESTINATION_BYTES_MAX + 1) + EMPTY_RECORD_BYTES


def test_an_app_cannot_name_the_secret_of_the_destinations() -> None:
    with pytest.raises(ManifestError, match="secrets"):
        parse_manifest(f'name: web\ncommand: ./run\nsecrets: ["{RECORD}"]\n')


@pytest.mark.parametrize(
    ("signal", "item"),
    [
        ("metrics", Point("a", PointKind.HISTOGRAM, (("app", "web"),), 1, 2**62, 0.5, (0.1,), (1, 2))),
        ("logs", LogLine("id", 1, "two\nlines \u2028 \udc80", (("node", "n1"),))),
        ("traces", Span(bytes(16), b"12345678", b"", "GET", "server", 1, 2, (("a", "b"),), (("c", 3),), True)),
        ("alerts", Notice("id", "node-down", "n1", "critical", "down", "", "mesh", 1, 0)),
    ],
)
def test_an_item_crosses_the_pipe_unchanged_in_one_line(signal: str, item: Any) -> None:
    line = to_line({"item": item})
    assert line.count(b"\n") == 1 and to_item(signal, json.loads(line)["item"]) == item
