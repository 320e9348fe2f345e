"""`freecloud health`: a liveness or readiness check for containers and scripts."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common
from mesh.errors import FreecloudError, Kind, UpgradeNeeded

if TYPE_CHECKING:
    from daemon.documents.system import Health


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument("--ready", action="store_true", help="also require that the node has joined and is serving")
    common(parser, run, "freecloud health --ready")


def run(options: argparse.Namespace) -> int:
    try:
        answer: Health = client_of(options, tell_age=False).get("/readyz" if options.ready else "/healthz")
    except FreecloudError as error:
        if error.kind is Kind.MISSING:
            hint = "upgrade freecloud on that node and restart its daemon"
            raise UpgradeNeeded("the node's version has no health check", hint=hint) from error
        raise
    if options.json:
        output.result(answer)
    else:
        output.line("ready" if options.ready else "live")
    return 0
