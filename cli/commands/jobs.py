"""`freecloud jobs`: list background jobs and their progress, or cancel a deploy."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common
from daemon.client import segment
from mesh.errors import UsageError

if TYPE_CHECKING:
    from daemon.documents.system import Jobs


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    parser.add_argument(
        "--cancel", metavar="ID", help="cancel this deploy; a release that it has created still rolls out"
    )
    common(parser, run, "freecloud jobs")


def run(options: argparse.Namespace) -> int:
    if options.cancel == "":
        raise UsageError("--cancel is empty", hint="give an id that `freecloud jobs` lists")
    client = client_of(options)
    answer: Jobs = client.delete(f"/v1/jobs/{segment(options.cancel)}") if options.cancel else client.get("/v1/jobs")
    if options.json:
        output.result(answer)
        return 0
    if options.cancel:
        output.line(f"cancelled job {options.cancel}")
        return 0
    rows = [[job["name"], job.get("id", "-"), job["progress"], job["text"]] for job in answer["jobs"]]
    output.table(["job", "id", "progress", "detail"], rows, empty="no background jobs")
    return 0
