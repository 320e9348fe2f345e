"""`freecloud storage mv`: rename or move objects and folders within a bucket. The node copies the content."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from typing import TYPE_CHECKING

from cli.options import client_of
from cli.storage import paths
from cli.storage.object_store import ObjectStore
from cli.storage.parallel import Reached, in_parallel
from daemon.client import segment
from mesh.errors import MissingError, OutcomeUnknown, UsageError

if TYPE_CHECKING:
    from daemon.documents.files import RenameProgress, StoredObject

SILENCE_S = 120.0


def run(options: argparse.Namespace) -> int:
    store, target = ObjectStore(client_of(options), options.bucket), options.target
    if not target:
        raise UsageError("the target is empty", hint="use / for the top of the bucket")
    if len(options.keys) > 1 and not target.endswith("/"):
        raise UsageError(f"cannot give several objects the name {target!r}", hint="end a folder's name with /")
    moves = list({each["key"]: (each, to) for key in options.keys for each, to in _plan(store, key, target)}.values())

    def move(planned: tuple[StoredObject, str], reached: Reached) -> RenameProgress:
        stored, to = planned
        path, body = f"/v1/renames/{segment(store.bucket)}", {"key": stored["key"], "to": to}
        lines: Iterator[RenameProgress] = store.client.lines("POST", path, body=body, timeout=SILENCE_S)
        for line in lines:
            if line["done"]:
                return line
            reached(line["copied_bytes"])
        raise OutcomeUnknown(f"the rename of {stored['key']!r} was interrupted", hint="see `freecloud storage ls`")

    def report(moved: RenameProgress) -> None:
        paths.tell(options, moved, f"moved {moved['key']} to {moved['to']}")

    sizes, names = [each["size_bytes"] for each, _ in moves], [each["key"] for each, _ in moves]
    return in_parallel(moves, move, "moved", report, sizes, names)


def _plan(store: ObjectStore, key: str, target: str) -> list[tuple[StoredObject, str]]:
    """Return the objects that `key` names, each with its new key. An object wins over a folder of the same name."""
    if not key.strip("/"):  # an unset variable in a script
        raise UsageError(f"refusing to move the whole bucket ({key!r})", hint="name each folder to move")
    name = key.removesuffix("/")
    if target.endswith("/"):
        target = ("" if target == "/" else target) + name.rpartition("/")[2]
    if key == name and (stored := store.find(key)) is not None:
        return [(stored, target)]
    folder = f"{name}/"
    if f"{target}/".startswith(folder):
        raise UsageError(f"cannot move the folder {folder!r} into itself")
    found = store.listing(folder)
    if not found:
        raise MissingError(f"no object or folder {key!r} in bucket {store.bucket}", hint="see `freecloud storage ls`")
    return [(each, f"{target}/{each['key'].removeprefix(folder)}") for each in found.values()]
