"""`freecloud events`: show recent events, or follow new ones with -f."""

from __future__ import annotations

import argparse
import re
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common, verbose

if TYPE_CHECKING:
    from daemon.documents.system import Event

RAFT_POSITION = re.compile(r" \((?:(?:epoch|term|index) \d+(?:, )?)+\)")
"""The part of an event's text that only --verbose and --json show."""

LIMIT_CODE = re.compile(r"^limit\.\S+(?= was hit [^:]+: )")


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("-f", "--follow", action="store_true", help="keep printing new events")
    verbose(parser)
    common(parser, run, "freecloud events -f")


def run(options: argparse.Namespace) -> int:
    event: Event
    for event in client_of(options).lines("GET", "/v1/events", query={"follow": int(options.follow)}):
        if options.json:
            output.result(event)
        else:
            kind, text = (event["kind"], event["text"]) if options.verbose else plain(event)
            output.sentence(f"{kind.ljust(18)} {text}", mark=event["at"] or "-")
    return 0


def plain(event: Event) -> tuple[str, str]:
    """Return an event's kind and text without Raft positions and codes, as the dashboard shows them."""
    kind = "app.running" if event["kind"] == "app.stable" else re.sub(r"^ledger\.", "cluster.", event["kind"])
    return kind, LIMIT_CODE.sub("a limit", RAFT_POSITION.sub("", event["text"]))
