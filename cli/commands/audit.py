"""`freecloud audit`: show who changed what, and who signed in."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.audit import AuditEntries, AuditEntry

KINDS = ("change", "sign-in", "terminal", "data")
PAGE = 1_000


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("words", nargs="*", metavar="WORD", help="show only entries with all these words")
    parser.add_argument("--who", default="", metavar="NAME", help="show only this user or token, by name or id")
    parser.add_argument(
        "--kind", action="append", choices=KINDS, metavar="KIND", help=f"one of {', '.join(KINDS)} (repeatable)"
    )
    parser.add_argument("--since", default="", metavar="TIME", help="start at a time in UTC, or an age such as 2h")
    parser.add_argument("-n", "--limit", type=int, default=50, metavar="N", help="show the newest N (default: 50)")
    common(parser, run, "freecloud audit --since 2d")


def run(options: argparse.Namespace) -> int:
    if options.limit < 1:
        raise UsageError("--limit must be at least 1")
    client, kinds = client_of(options), ",".join(options.kind or ())
    query = {"search": " ".join(options.words), "who": options.who, "kind": kinds, "since": options.since}
    found: AuditEntries = {"entries": [], "next": "", "warnings": []}
    while found["next"] is not None and (left := options.limit - len(found["entries"])):
        page: AuditEntries = client.get("/v1/audit", **query, before=found["next"], limit=min(left, PAGE))
        found["entries"] += page["entries"]
        found["next"], found["warnings"] = page["next"], page["warnings"]
    if options.json:
        output.result(found)
        return 0
    rows = [_row(entry) for entry in reversed(found["entries"])]
    empty = "no entry matches" if any(query.values()) else "the audit log is empty"
    output.table(["time", "who", "from", "node", "outcome", "what"], rows, empty=empty)
    if found["next"]:
        output.note("there are older entries; raise --limit to see them")
    for text in found["warnings"]:
        output.warn(text)
    return 0


def _row(entry: AuditEntry) -> list[str]:
    who = entry["who"] + (f" ({entry['token_id']})" if entry["token_id"] else "")
    what = f"{entry['summary']}: {entry['target']}" if entry["target"] else entry["summary"]
    if entry["details"]:
        what += f" ({'; '.join(f'{name}: {text}' for name, text in entry['details'].items())})"
    if entry["count"] > 1:
        what += f", {entry['count']} times"
    outcome = entry["outcome"] + (f" ({entry['code']})" if entry["code"] else "")
    return [entry["at"], who, entry["address"] or "-", entry["node"], outcome, what]
