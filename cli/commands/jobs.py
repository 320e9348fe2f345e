"""`freecloud jobs`: list background jobs and their progress."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of, common

if TYPE_CHECKING:
    from daemon.documents.system import Jobs


def configure(parser: argparse.ArgumentParser, name: str) -> None:
    common(parser, run, "freecloud jobs")


def run(options: argparse.Namespace) -> int:
    answer: Jobs = client_of(options).get("/v1/jobs")
    if options.json:
        output.result(answer)
        return 0
    rows = [[job["name"], job["progress"], job["text"]] for job in answer["jobs"]]
    output.table(["job", "progress", "detail"], rows, empty="no background jobs")
    return 0
