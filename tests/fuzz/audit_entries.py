"""The fields of a request as the audit log records them, and a segment of that log as a search reads it."""

from __future__ import annotations

import json
from types import SimpleNamespace

from daemon.audit.entries import ADMINS, TEXT_MAX, Entry
from daemon.audit.search import Filter, search
from daemon.audit.statements import Statements

SECRET = "hunter2"
REQUESTS = (
    {"name": "a\nb", "app": "b", "force": True, "all": False, "to": [], "key": "a", "command": ["sh", "-c"]},
    {"manifest": "name: shop\n", "secrets": {"A": "b"}, "unset": ["A=b"], "sql": "/* a */ drop table a"},
    {"ref": f"https://ada:{SECRET}@example.com/a"},
)


def _entry() -> Entry:
    return Entry(1, ADMINS, "change", "ada", "", "", "127.0.0.1", "POST /v1/apps", "Deploy", id="0" * 26)


def _line(entry: Entry) -> bytes:
    return json.dumps(entry.document("n1"), separators=(",", ":")).encode() + b"\n"


LINE = _line(_entry())
EXAMPLES = (*(json.dumps(each).encode() for each in REQUESTS), LINE * 2, LINE.replace(b'"user"', b'"id"'))
WORDS = (b'"', b"[", b"]", b"{}", b"null", b"1", b"\n", b"\\ud800", b"\\u001b", b"\\u202e", b"/*", b"--", b"://", b"@")
PARSERS = {"daemon/audit/entries.py": "Entry.note_answer Entry.fail Entry.end"}


def parse(raw: bytes) -> None:
    """Check that a search finds the entry as it was written, whatever is before it in the segment."""
    entry = _entry()
    try:
        fields = json.loads(raw)
    except ValueError, RecursionError:
        fields = None
    if isinstance(fields, dict):
        entry.note_request(fields | {"token": SECRET, "values": {"A": SECRET}})
        Statements(entry, str(fields.get("sql")))
    entry.outcome, document = "ok", entry.document("n1")
    for text in (document["target"], *document["details"].values()):
        assert len(text) <= TEXT_MAX and not {*text} & {*"\n\r\x1b\u202e"}
        assert SECRET not in text or SECRET[1:-1].encode() in raw
    segments = SimpleNamespace(sizes=lambda: {"admins-0": 0}, read=lambda name: raw + b"\n" + _line(entry))
    assert entry.document("n1") in search(segments, Filter(words=("deploy",)), 10_000)[0]
