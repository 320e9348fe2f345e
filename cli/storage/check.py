"""`freecloud storage check`: ask the nodes for every piece that an object needs, and name what cannot be read."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of

if TYPE_CHECKING:
    from daemon.documents.files import FilesChecked


def run(options: argparse.Namespace) -> int:
    """1 if anything cannot be read, or was not checked."""
    progress = output.Progress()
    found: FilesChecked
    try:
        for found in client_of(options).lines(
            "GET", "/v1/files/check", query={"read": "true"} if options.read else None
        ):
            if not found["done"]:
                progress.show(f"{found['objects']} objects")
    finally:
        progress.end()
    if options.json:
        output.result(found)
    else:
        _tell(found)
    return 1 if found["lost"] or found["unchecked"] or found["stale_groups"] else 0


def _tell(found: FilesChecked) -> None:
    output.fields(
        {
            "checked": f"{found['objects']} objects, {found['pieces']} pieces",
            "short of copies": f"{found['short']} pieces",
            "unreadable": f"{found['lost']} objects",
            "no answer": ", ".join(found["silent"]) or "-",
        }
    )
    if found["unchecked"]:
        output.note(f"! {found['unchecked']} objects could not be checked; try again, or through another node")
    if found["stale_groups"]:
        output.note("! no quorum: there may be objects that this node does not know; see `freecloud status`")
    if found["lost"]:
        rows = [[each["bucket"], each["key"], each["version"] or "-"] for each in found["named"]]
        output.table(["bucket", "key", "old version"], rows, empty="")
        first = "bring back the nodes that do not answer, or " if found["silent"] else ""
        output.note(f"{first}put these again with `freecloud storage upload --force`, or remove them")
