"""`freecloud invite`: one token on stdout, nothing else."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common, duration_ms

if TYPE_CHECKING:
    from daemon.documents.nodes import Invite


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--uses", type=int, default=1, metavar="N", help="how many machines it admits (1)")
    parser.add_argument("--expires", default="1h", metavar="TIME", help="how long it is good for (1h; at most 30d)")
    parser.add_argument(
        "--untrusted", action="store_true", help="who joins holds sealed pieces of files, and reads nothing"
    )
    parser.add_argument("--label", action="append", default=[], metavar="K=V", help="a label for who joins")
    common(parser, run, "freecloud invite --uses 3 --expires 10m")


def run(options: argparse.Namespace) -> int:
    answer: Invite = client_of(options).post(
        "/v1/invites",
        {
            "uses": options.uses,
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
        output.line(answer["token"])
    return 0
