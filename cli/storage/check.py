"""`freecloud storage check`: verify that the nodes have every chunk of each object, and list unreadable objects."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of

if TYPE_CHECKING:
    from daemon.documents.files import FilesChecked, LostObject


def run(options: argparse.Namespace) -> int:
    """1 if anything cannot be read, or was not checked."""
    progress = output.Progress()
    found: FilesChecked
    try:
        for found in client_of(options).lines(
            "GET", "/v1/files/check", query={"read": "true"} if options.read else None
        ):
            if not found["done"]:
                progress.show(f"checked {output.count(found['objects'], 'object')}")
    finally:
        progress.end()
    if options.json:
        output.result(found)
    else:
        _tell(found)
    return 1 if found["lost"] or found["unchecked"] or found["stale_groups"] else 0


def _version_of(lost: LostObject) -> str:
    return "(incomplete upload)" if lost["is_upload"] else lost["version"] or "-"


def _tell(found: FilesChecked) -> None:
    missing = output.count(found["short"], "chunk")
    if single := found.get("single"):  # a node of 0.3.0 does not send it
        missing += f", of which {single} with one copy"
    output.fields(
        {
            "checked": f"{output.count(found['objects'], 'object')}, {output.count(found['pieces'], 'chunk')}",
            "missing copies": missing,
            "unreadable": output.count(found["lost"], "object"),
            "not responding": ", ".join(found["silent"]) or "-",
        }
    )
    if found["unchecked"]:
        output.warn(f"could not check {output.count(found['unchecked'], 'object')}; try again, or use another node")
    if found["stale_groups"]:
        output.warn("no quorum, so recent objects may not have been checked; see `freecloud status`")
    if found["lost"]:
        rows = [[each["bucket"], each["key"], _version_of(each)] for each in found["named"]]
        output.table(["bucket", "key", "old version"], rows, empty="")
        first = "restart the nodes that are not responding, or " if found["silent"] else ""
        output.note(f"{first}upload these objects again with `freecloud storage upload --force`, or remove them")
