"""The flag, the question and the report of the commands that end a user or a token with the access that it set up."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from typing import TYPE_CHECKING

from cli import confirmation, output
from daemon.client import Client

if TYPE_CHECKING:
    from daemon.documents.credentials import Dependent, Dependents

KEEP_HELP = "keep this item, such as token:ID, an S3 key's ID or `logins`, or keep `all`; repeatable"


def add_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--keep", action="append", default=[], metavar="ID", help=KEEP_HELP)


def confirm(options: argparse.Namespace, client: Client, question: str, **maker: object) -> str | None:
    """Ask on a terminal if something ends with the user or the token. Return the value of the parameter `keep`."""
    if confirmation.is_due(options):
        answer: Dependents = client.get("/v1/dependents", **maker)
        ending = [each for each in answer["dependents"] if not each["end_with"] and each["id"] not in options.keep]
        if "all" in options.keep:
            ending = []
        for each in ending:
            output.note(f"this ends {each['text']}; to keep that, add `--keep {each['id']}`")
        if ending or confirmation.is_wanted(options):
            confirmation.require(question)
    return ",".join(options.keep) or None


def report(ended: Sequence[Dependent]) -> None:
    for each in ended:
        output.note(f"ended {each['text']}")
