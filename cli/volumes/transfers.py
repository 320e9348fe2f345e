"""`freecloud volumes export` and `import`."""

from __future__ import annotations

import argparse
import os
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, BinaryIO, cast

from cli import confirmation, output
from cli.options import client_of
from cli.volumes.names import path_of, split_name
from cli.volumes.operations import SILENCE_S, follow, last_line
from daemon.base.sizes import format_size
from daemon.client import Client, segment
from mesh.errors import FailedError, FreecloudError, MissingError, RefusedError, UnavailableError, UsageError

if TYPE_CHECKING:
    from cli.documents import VolumeExported
    from daemon.documents.volumes import Volume, VolumeProgress, Volumes

TRANSFER_S = 1800.0
"""The longest pause in a transfer. A node may have to install restic before the first byte."""

BROKEN_OFF = b"\nfreecloud: this archive is incomplete\n" * 50
"""Ends a failed export to stdout. tar takes an archive that stops between two files for a whole one."""


def export(options: argparse.Namespace) -> int:
    (app, name), client = split_name(options.volume), client_of(options)
    if options.snapshot is not None and options.set_aside is not None:
        raise UsageError("--snapshot and --set-aside cannot be used together")
    if options.output == "-" and (options.json or sys.stdout.isatty()):
        what = "--json cannot be used with -o -" if options.json else "cannot write an archive to a terminal"
        raise UsageError(what, hint="give a file with -o")
    if options.output not in (None, "-"):
        _target(options, "")  # before the snapshot, which can take long
    number, folder = options.snapshot, None
    if options.set_aside is not None:
        name, folder = _set_aside_folder(client, app, name, options.set_aside)
    else:
        volume = _existing(_volumes_of(client, app), app, name)
        name = volume["name"]
        if number is None and volume["snapshot"] and not volume["node_up"]:
            raise UnavailableError(
                f"cannot export the current content of {app}/{name}",
                why=f"its node {volume['node']} is not reachable",
                hint=f"to export its last snapshot, add --snapshot {volume['snapshot']}",
                code="volume.node-down",
            )
    if number is None and folder is None:
        lines = client.lines("POST", path_of(app, "snapshots"), body={"reason": "backup"}, timeout=SILENCE_S)
        number = last_line(lines, app)["snapshot"]
    pieces = client.content(
        "GET", path_of(app, "export"), timeout=TRANSFER_S, volume=name, snapshot=number, set_aside=folder
    )
    if options.output == "-":
        write_to_stdout(pieces)
        return 0
    target = _target(options, f"{app}-{name}-{folder or number}.tar")
    size = _save(pieces, target, options)
    if options.json:
        result: VolumeExported = {"app": app, "name": name, "snapshot": number, "path": str(target), "size_bytes": size}
        output.result(result)
    else:
        source = f"snapshot {number}" if folder is None else f"the set-aside folder {folder}"
        output.line(f"exported {source} of {app}/{name} to {target} ({format_size(size)})")
    return 0


def _volumes_of(client: Client, app: str) -> list[Volume]:
    listed: Volumes = client.get("/v1/volumes")
    return [each for each in listed["volumes"] if each["app"] == app]


def _existing(volumes: list[Volume], app: str, name: str | None) -> Volume:
    names = ", ".join(f"{app}/{each['name']}" for each in volumes)
    found = [each for each in volumes if name in (None, each["name"])]
    if not found:
        hint = f"there is {names}" if names else "see `freecloud volumes list`"
        raise MissingError(f"volume {app if name is None else f'{app}/{name}'!r} not found", hint=hint)
    if len(found) > 1:
        raise UsageError(f"{app} has several volumes", hint=f"name one of {names}")
    return found[0]


def _set_aside_folder(client: Client, app: str, name: str | None, wanted: str | bool) -> tuple[str, str]:
    listed: Volumes = client.get("/v1/volumes", app=app)
    kept = [each for each in listed["set_aside"] if name in (None, each["name"]) and wanted in (True, each["id"])]
    choices = [(each["name"], each["id"]) for each in kept]
    if stores := [each["id"] for each in listed.get("kept_stores", ()) if wanted in (True, each["id"])]:
        name = name or _existing(listed["volumes"], app, None)["name"]
        choices += [(name, store) for store in stores]
    if not choices:
        raise MissingError(f"{app} has no such set-aside folder", hint="see `freecloud volumes list`")
    if len(choices) > 1:
        listing = ", ".join(f"`{app}/{volume} --set-aside {id_}`" for volume, id_ in choices)
        raise UsageError(f"{app} has several set-aside folders", hint=f"name one of {listing}")
    return choices[0]


def _target(options: argparse.Namespace, default: str) -> Path:
    """Return the path to write. A folder gets the default name, unless that is not known yet."""
    if options.output == "":
        raise UsageError("--output is empty", hint="give a file, or - for stdout")
    target = Path(options.output or ".")
    if target.is_dir():
        if not default:
            return target
        target /= default
    if not target.parent.is_dir() or ((options.output or "").endswith("/") and not Path(options.output).is_dir()):
        raise UsageError(f"cannot write {options.output}", why="the folder does not exist")
    if target.exists() and not target.is_file():
        raise UsageError(f"cannot write {target}", why="it is not a regular file", hint="use -o - for stdout")
    if os.path.lexists(target) and not options.force:
        raise RefusedError(f"{target} exists", hint="add --force to replace it")
    return target


def _save(pieces: Iterable[bytes], target: Path, options: argparse.Namespace) -> int:
    """Write a file that only its owner can read. It gets its name once it is complete."""
    import tempfile

    real, progress, size_bytes = target.resolve(), ByteCounter("downloaded"), 0
    try:
        descriptor, partial = tempfile.mkstemp(prefix=".freecloud-", suffix=".tar.part", dir=real.parent)
        try:
            with os.fdopen(descriptor, "wb") as file:
                for piece in pieces:
                    size_bytes += file.write(piece)
                    progress.reached(size_bytes)
                file.flush()
                os.fsync(descriptor)
            _target(options, target.name)  # another program may have created it meanwhile
            Path(partial).replace(real)
        finally:
            progress.end()
            Path(partial).unlink(missing_ok=True)
    except OSError as error:
        raise FailedError(f"cannot write {target}", why=error.strerror or "") from error
    return size_bytes


def write_to_stdout(pieces: Iterable[bytes]) -> None:
    has_begun = False
    try:
        for piece in pieces:
            has_begun = True
            sys.stdout.buffer.write(piece)
    except FreecloudError, KeyboardInterrupt:
        with suppress(OSError):
            sys.stdout.buffer.write(BROKEN_OFF * has_begun)
        raise


class ByteCounter(output.Progress):
    """Shows the bytes transferred so far, but only on a terminal."""

    def __init__(self, verb: str) -> None:
        super().__init__()
        self._verb = verb

    def reached(self, size_bytes: int) -> None:
        if self._live:
            self.show(f"{self._verb} {format_size(size_bytes)}")


def import_volume(options: argparse.Namespace) -> int:
    (app, name), client = split_name(options.volume), client_of(options)
    volumes = _volumes_of(client, app)
    if name is None and not volumes:
        raise MissingError(f"no volumes of an app {app!r} found", hint="to create one, name it as APP/NAME")
    name = name or _existing(volumes, app, None)["name"]
    volume = next((each for each in volumes if each["name"] == name), None)
    with ExitStack() as stack:
        content = _content(options.source, volume, stack)
        if options.source != "-":
            check_room(client, [(app, Path(options.source))])
        create = volume is None and (options.create or _may_create(options, f"{app}/{name}"))
        if volume is not None and confirmation.is_wanted(options):
            confirmation.require(f"Replace the content of {app}/{name}?")
        query = f"volume={segment(name)}&create={int(create)}"
        query += "" if options.to is None else f"&node={segment(options.to)}"
        return follow(options, app, _upload(client, f"{path_of(app, 'import')}?{query}", content))


def check_room(client: Client, sources: Iterable[tuple[str, Path]]) -> None:
    """Have the node refuse imports that cannot fit, before anything is uploaded. Each source is for an app."""
    from cli.volumes import packing

    sizes = Counter[str]()
    for app, path in sources:
        sizes[app] += packing.content_bytes(packing.folder_entries(path) if path.is_dir() else [(path.resolve(), "")])
    if sizes.total():
        client.post("/v1/imports/check", {"sizes": sizes})


def _may_create(options: argparse.Namespace, name: str) -> bool:
    """Ask at a terminal. Otherwise the node refuses the import, and says why."""
    from cli.providers import prompts

    if options.yes or options.source == "-" or not prompts.can_ask():
        return False
    if not prompts.confirm(f"No app names the volume {name}. Create it?", default=False):
        raise RefusedError("nothing was changed", why="the answer was no")
    return True


def _content(source: str, volume: Volume | None, stack: ExitStack) -> BinaryIO:
    """Open the archive to upload. A folder, or the single file of a `file` volume, is packed while it is sent."""
    from cli.volumes import packing

    if source == "-":
        if sys.stdin.isatty():
            raise UsageError("stdin is a terminal", hint="pipe a tar archive into the command, or give its path")
        return sys.stdin.buffer
    if not source:
        raise UsageError("the path to import is empty", hint="give a folder or a tar archive")
    path = Path(source)
    reader: object
    file_name = (
        PurePosixPath(volume["path"]).name if volume is not None and volume["is_file"] and volume["path"] else ""
    )
    try:
        if path.is_dir():
            if file_name and not (path / file_name).exists():
                output.warn(f"{source} has no {file_name}, which is the file that the app uses")
            reader = packing.PieceReader(packing.packed(packing.folder_entries(path)))
        elif file_name and path.is_file() and not packing.is_tar(path):
            reader = packing.PieceReader(packing.packed(packing.file_entries(path, file_name)))
        else:
            reader = stack.enter_context(path.open("rb"))
    except OSError as error:
        raise UsageError(f"cannot read {source}", why=error.strerror or "") from error
    return cast("BinaryIO", reader)


def _upload(client: Client, path: str, content: BinaryIO) -> Iterator[VolumeProgress]:
    progress = ByteCounter("uploaded")
    try:
        for line in client.send_for_lines("POST", path, content, timeout=TRANSFER_S, on_sent=progress.reached):
            progress.end()
            yield line
    finally:
        progress.end()
