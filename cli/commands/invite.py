"""`freecloud invite`: create a token that lets machines join the mesh. Only the token goes to stdout."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common, duration_ms

if TYPE_CHECKING:
    from daemon.documents.nodes import Invite


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--uses", type=int, metavar="N", help="number of nodes that can join with it (default: 1)")
    parser.add_argument("--expires", default="1h", metavar="TIME", help="time until it expires (default: 1h; max: 30d)")
    untrusted = "invite untrusted nodes, which get only encrypted file chunks and the apps that allow it"
    parser.add_argument("--untrusted", action="store_true", help=untrusted)
    parser.add_argument(
        "--label", action="append", default=[], metavar="K=V", help="label for the nodes that join (repeatable)"
    )
    common(parser, run, "freecloud invite --uses 3 --expires 10m")


def run(options: argparse.Namespace) -> int:
    answer: Invite = client_of(options).post(
        "/v1/invites",
        {
            "uses": 1 if options.uses is None else options.uses,
            "life_ms": duration_ms(options.expires),
            "labels": options.label,
            "untrusted": options.untrusted,
        },
    )
    for notice in answer["notices"]:
        output.note(notice)
    if options.json:
        output.result(answer)
    else:
        if options.uses is None:
            output.note(
                f"this token is valid for one node and expires in {options.expires}; use --uses N to invite more"
            )
        output.line(answer["token"])
    return 0
