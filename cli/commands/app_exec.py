"""`freecloud apps exec`: run a command in a replica's environment."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import about, client_of
from daemon.client import segment

if TYPE_CHECKING:
    from daemon.documents.apps import ExecLine


def configure(parser: argparse.ArgumentParser) -> None:
    about(parser, "--replica", "replica", help="replica to use (default: any)")
    parser.add_argument("words", nargs="+", metavar="COMMAND", help="command and its arguments, after --")


def run(options: argparse.Namespace) -> int:
    request = {"command": options.words, "replica": options.replica}
    status = 1
    event: ExecLine
    for event in client_of(options).lines("POST", f"/v1/apps/{segment(options.app)}/exec", body=request):
        if options.json:
            output.result(event)
        elif event["stream"] != "freecloud":
            text = event["text"].removesuffix("\n")
            if event["stream"] == "stderr":
                output.note(text, as_is=True)
            else:
                output.line(text)
        if event["exit_code"] is not None:
            status = 0 if event["exit_code"] == 0 else 1
            if status and not options.json:
                output.note(f"freecloud: the command exited with status {event['exit_code']}")
    return status
