"""`freecloud storage sync`: make a folder here and one in a bucket the same, by what differs.

Nothing is remembered between two runs: sizes are compared, and then the bytes themselves by their hash. So one that was
interrupted goes on where it was, and what is there already is not sent again.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output, partials, storage, transfers
from cli.options import client_of
from cli.parallel import Reached, in_parallel
from daemon.client import Client
from mesh.errors import FailedError, NoQuorumError, UsageError

if TYPE_CHECKING:
    from cli.documents import Action, SyncStep
    from daemon.documents.files import StoredObject

SIGNS = {"upload": "+", "download": "+", "replace": "~", "remove": "-"}


@dataclass(frozen=True, slots=True)
class Step:
    """One file that differs, and what is to be done about it."""

    action: Action
    key: str
    path: Path
    size_bytes: int


def run(options: argparse.Namespace) -> int:
    client, folder = client_of(options), Path(options.folder)
    if not options.down and not folder.is_dir():
        raise UsageError(f"{folder} is no folder here", hint="name one, or get one with --down")
    prefix = (options.prefix or folder.resolve().name).strip("/") + "/"
    if options.bucket == storage.BUCKET:
        storage.make_if_missing(client)
    objects = {each["key"]: each for each in storage.listed(client, options.bucket, prefix)}
    begun: list[Path] = []
    is_old = client.was_stale
    steps = list(_down(folder, prefix, objects, begun) if options.down else _up(folder, prefix, objects, is_old=is_old))
    if not options.delete:
        steps = [step for step in steps if step.action != "remove"]
    if options.dry_run:
        for step in steps:
            _tell(options, step, done=False)
        return 0
    if is_old and (options.delete or (options.down and any(step.action == "replace" for step in steps))):
        why = "what this node knows of the bucket may be old"
        hint = "nothing was changed; --down into an empty folder, without --delete, gets what it has"
        raise NoQuorumError("no quorum: nothing is removed or replaced", why=why, hint=hint)

    downloads = transfers.Downloads(client, options.bucket, folder)

    def carry_out(step: Step, reached: Reached) -> Step:
        if step.action == "remove":
            _remove(client, options, step)
        elif options.down:
            downloads.get(objects[step.key], step.path, reached)
        else:
            transfers.put_file(client, options.bucket, step.path, step.key, reached)
        return step

    sizes = [0 if step.action == "remove" else step.size_bytes for step in steps]
    status = in_parallel(steps, carry_out, "done", lambda step: _tell(options, step, done=True), sizes)
    if begun:
        # All objects are here now. What was begun for another file is some other command's to go on with.
        here = {partials.stem_of(folder / transfers.place_of(key.removeprefix(prefix))) for key in objects}
        for path in begun:
            if options.delete or partials.stem_in(path) in here:
                partials.remove_unused(path)
    if not steps and not options.json:
        output.note("nothing differs")
    return status


def _up(folder: Path, prefix: str, objects: dict[str, StoredObject], *, is_old: bool) -> Iterator[Step]:
    """What makes the bucket as the folder is; what an old listing has may be gone long since."""
    missing = dict(objects)
    for path in sorted(transfers.files_in(folder)):
        key = prefix + path.relative_to(folder).as_posix()
        there = missing.pop(key, None)
        if there is None or is_old or not transfers.is_same(path, there):
            yield Step("upload" if there is None else "replace", key, path, path.stat().st_size)
    for key, there in missing.items():
        yield Step("remove", key, folder / key.removeprefix(prefix), there["size_bytes"])


def _down(folder: Path, prefix: str, objects: dict[str, StoredObject], begun: list[Path]) -> Iterator[Step]:
    """What makes the folder as the bucket is; the partial files in it are added to `begun`."""
    left = set(transfers.files_in(folder, begun.append)) if folder.exists() else set()
    places = {key: folder / transfers.place_of(key.removeprefix(prefix)) for key in objects}
    transfers.check_apart((str(path), key) for key, path in places.items())
    for key, there in objects.items():
        path = places[key]
        if path not in left:
            yield Step("download", key, path, there["size_bytes"])
        elif not transfers.is_same(path, there):
            yield Step("replace", key, path, there["size_bytes"])
        left.discard(path)
    for path in sorted(left):
        yield Step("remove", prefix + path.relative_to(folder).as_posix(), path, path.stat().st_size)


def _remove(client: Client, options: argparse.Namespace, step: Step) -> None:
    if not options.down:
        client.delete(storage.path_of(options.bucket, step.key))
        return
    try:
        step.path.unlink(missing_ok=True)
    except OSError as error:
        raise FailedError(f"cannot remove {step.path}", why=error.strerror or "") from error


def _tell(options: argparse.Namespace, step: Step, *, done: bool) -> None:
    told: SyncStep = {
        "action": step.action,
        "key": step.key,
        "path": str(step.path),
        "size_bytes": step.size_bytes,
        "done": done,
    }
    if options.json:
        output.result(told)
    else:
        output.line(str(step.path) if options.down else step.key, mark=SIGNS[step.action])
