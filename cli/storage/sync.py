"""`freecloud storage sync`: make a folder here and one in a bucket the same, by what differs.

Nothing is remembered between two runs: sizes are compared, and then the bytes themselves by their hash. So one that was
interrupted goes on where it was, and what is there already is not sent again.
"""

from __future__ import annotations

import argparse
import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of
from cli.storage import file_names, partials, paths, transfers
from cli.storage.parallel import Reached, in_parallel
from daemon.client import Client
from mesh.errors import FailedError, FreecloudError, MissingError, NoQuorumError, UsageError

if TYPE_CHECKING:
    from cli.documents import Action, SyncStep
    from daemon.documents.files import StoredObject

SIGNS = {"upload": "+", "download": "+", "replace": "~", "remove": "-"}

NODE_KEY = "identity/node.pem"


@dataclass(frozen=True, slots=True)
class Step:
    """One file that differs, and what is to be done about it."""

    action: Action
    key: str
    path: Path
    size_bytes: int


def run(options: argparse.Namespace) -> int:
    if "" in (options.folder, options.prefix):  # as an unset variable of a script gives it
        raise UsageError(
            "DIR or --prefix is empty", hint="use `.` for the current folder, `--prefix /` for the whole bucket"
        )
    client, folder = client_of(options), Path(options.folder)
    if not options.down and not folder.is_dir():
        raise UsageError(f"{folder} is not a folder", hint="check the path, or use --down to download it")
    prefix = ((options.prefix or folder.resolve().name).strip("/") + "/").lstrip("/")
    if options.bucket == paths.BUCKET:
        paths.make_if_missing(client)
    objects = {each["key"]: each for each in paths.listed(client, options.bucket, prefix)}
    if options.down and not objects:  # a slip of the finger must not empty the folder
        hint = f"see `freecloud storage ls --bucket {options.bucket}`"
        raise MissingError(f"no objects under {prefix or '/'!r} in bucket {options.bucket}", hint=hint)
    places = {key: folder / transfers.place_of(objects[key], prefix) for key in objects} if options.down else {}
    begun: list[Path] = []
    is_old = client.was_stale
    if options.down:
        steps = list(_down(folder, prefix, objects, places, begun))
    else:
        steps = list(_up(folder, prefix, objects, is_old=is_old))
    if not options.delete:
        steps = [step for step in steps if step.action != "remove"]
    if options.down:
        steps += _links_to(steps, objects, places)
        _spare_homes(steps)
    elif options.delete and steps and not any(names for _, _, names in os.walk(folder)):  # a disk that is not mounted
        raise UsageError(
            f"refusing to sync with --delete: {folder} has no files",
            hint="to remove every object, use `freecloud storage rm --recursive`",
        )
    if options.dry_run:
        for step in steps:
            _tell(options, step, done=False)
        return 0
    if is_old and (options.delete or (options.down and any(step.action == "replace" for step in steps))):
        why = "this node has no quorum, so its listing of the bucket may be out of date"
        hint = "nothing was changed; to download what it has, use --down with an empty folder and without --delete"
        raise NoQuorumError("refusing to delete or replace files", why=why, hint=hint)

    if options.down and options.delete:
        status = _mirror(client, options, steps, objects, places, begun)
    else:
        status = _carry_out(client, options, steps, objects)
        if begun:
            # All objects are here now. What was begun for another file is some other command's to go on with.
            here = {partials.stem_of(path) for path in places.values() if path != folder}
            for path in begun:
                if partials.stem_in(path) in here:
                    partials.remove_unused(path)
    if not steps and not options.json:
        output.note("already up to date")
    return status


def _carry_out(client: Client, options: argparse.Namespace, steps: list[Step], objects: dict[str, StoredObject]) -> int:
    """Nothing is removed before all has arrived: what was renamed would else be there under neither name."""
    downloads = transfers.Downloads(client, options.bucket, Path(options.folder))

    def take(step: Step, reached: Reached) -> Step:
        if step.action == "remove":
            _remove(client, options, step)
        elif options.down:
            downloads.get(objects[step.key], step.path, reached)
        else:
            transfers.put_file(client, options.bucket, step.path, step.key, reached)
        return step

    for are_removed in (False, True):
        some = [step for step in steps if (step.action == "remove") is are_removed]
        sizes = [] if are_removed else [step.size_bytes for step in some]
        in_parallel(
            some, take, "done", lambda step: _tell(options, step, done=True), sizes, [step.key for step in some]
        )
    return 0


def _links_to(steps: list[Step], objects: dict[str, StoredObject], places: dict[str, Path]) -> list[Step]:
    """Links that have the right bytes only until these steps are taken become files."""
    links = {key: path for key, path in places.items() if path.is_symlink() and path.is_file()}
    taken, changed = {step.key for step in steps}, {os.path.realpath(step.path) for step in steps if links}
    return [
        Step("replace", key, path, objects[key]["size_bytes"])
        for key, path in links.items()
        if key not in taken and os.path.realpath(path) in changed
    ]


def _spare_homes(steps: list[Step]) -> None:
    """Raises UsageError if something would be removed or replaced that a node keeps: its key, or the files' copies."""
    folders = {each.resolve() for each in {step.path.parent for step in steps if step.action != "download"}}
    for above in {above for folder in folders for above in (folder, *folder.parents)}:
        if os.access(above / NODE_KEY, os.F_OK):
            raise UsageError(
                f"refusing to change {above}",
                why="it is a node's state directory",
                hint="nothing was changed; choose a folder that does not contain it",
            )


def _mirror(
    client: Client,
    options: argparse.Namespace,
    steps: list[Step],
    objects: dict[str, StoredObject],
    places: dict[str, Path],
    begun: list[Path],
) -> int:
    """`--down --delete`: a file that is to be a folder goes first, and so does a folder that is to be a file."""
    top, status = Path(options.folder), 0
    files = {path for key, path in places.items() if not transfers.is_folder(objects[key])}
    folders = {top, *(set(places.values()) - files), *(above for path in places.values() for above in path.parents)}
    gone = [step.path for step in steps if step.action == "remove"]
    in_the_way = {path for path in (*gone, *begun) if path in folders or not files.isdisjoint(path.parents)}
    first = [step for step in steps if step.action == "remove" and step.path in in_the_way]
    rest = [step for step in steps if step.action != "remove" or step.path not in in_the_way]
    try:
        _carry_out(client, options, first, objects)
    except FreecloudError as error:  # the others go on
        status = output.fail(error)
    for path in in_the_way.intersection(begun):
        partials.remove_unused(path)
    for name, _, _ in os.walk(top, topdown=False):  # it follows no link
        if not files.isdisjoint((Path(name), *Path(name).parents)):
            _prune(Path(name), folders)
    try:
        _carry_out(client, options, rest, objects)
        for path in begun:
            partials.remove_unused(path)
    finally:
        for emptied in {path.parent for path in (*gone, *begun)}:
            _prune(emptied, folders)
    return status


def _prune(folder: Path, kept: set[Path]) -> None:
    """Remove it if it is empty, and so those above it, up to one that is kept."""
    with suppress(OSError):
        while folder not in kept:
            folder.rmdir()
            folder = folder.parent


def _up(folder: Path, prefix: str, objects: dict[str, StoredObject], *, is_old: bool) -> Iterator[Step]:
    """What makes the bucket as the folder is; what an old listing has may be gone long since."""
    missing, left_out = dict(objects), set[Path]()
    for path in sorted(transfers.files_in(folder, on_other=left_out.add)):
        key = prefix + path.relative_to(folder).as_posix()
        there = missing.pop(key, None)
        if there is None or is_old or not transfers.is_same(path, there):
            yield Step("upload" if there is None else "replace", key, path, path.stat().st_size)
    for key, there in missing.items():
        path = folder / key.removeprefix(prefix)
        if left_out.isdisjoint((path, *path.parents)) and not (transfers.is_folder(there) and path.is_dir()):
            yield Step("remove", key, path, there["size_bytes"])


def _down(
    folder: Path, prefix: str, objects: dict[str, StoredObject], places: dict[str, Path], begun: list[Path]
) -> Iterator[Step]:
    """What makes the folder as the bucket is; the partial files in it are added to `begun`."""
    left = set(transfers.files_in(folder, begun.append)) if folder.exists() else set()
    transfers.check_apart(((str(path), key) for key, path in places.items()), file_names.folded)
    spellings: dict[str, set[Path]] = {}
    for path in left:
        spellings.setdefault(file_names.folded(path), set()).add(path)
    for key, there in objects.items():
        path = places[key]
        if transfers.is_folder(there):
            if not path.is_dir():
                yield Step("download", key, path, 0)
            continue
        # Where letter case is ignored, the folder may list this very file under another spelling.
        alike = spellings.get(file_names.folded(path), ())
        found = {each for each in alike if each == path or (path.exists() and each.samefile(path))}
        if not found:
            yield Step("download", key, path, there["size_bytes"])
        elif not transfers.is_same(path, there):
            yield Step("replace", key, path, there["size_bytes"])
        left -= found
    for path in sorted(left):
        yield Step("remove", prefix + path.relative_to(folder).as_posix(), path, path.stat().st_size)


def _remove(client: Client, options: argparse.Namespace, step: Step) -> None:
    if not options.down:
        client.delete(paths.path_of(options.bucket, step.key))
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
        output.line(output.one_line(str(step.path) if options.down else step.key), mark=SIGNS[step.action])
