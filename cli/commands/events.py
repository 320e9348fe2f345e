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
            text = event["text"] if options.verbose else RAFT_POSITION.sub("", event["text"])
            output.sentence(f"{event['kind'].ljust(18)} {text}", mark=event["at"] or "-")
    return 0
