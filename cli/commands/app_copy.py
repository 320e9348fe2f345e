"""`freecloud apps cp`: copy files between this machine and a replica, with the rules of `docker cp`."""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import IO, TYPE_CHECKING, BinaryIO, cast
from urllib.parse import urlencode

from cli import output
from cli.options import about, client_of
from daemon.base.sizes import format_size
from daemon.client import segment
from mesh.errors import FailedError, UsageError

if TYPE_CHECKING:
    from daemon.documents.copies import FilesCopied

_REMOTE = re.compile(r"([a-z0-9][a-z0-9-]*):(.*)", re.DOTALL)


def configure(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("source", help="APP:PATH, a local path, or - for a tar archive on stdin")
    parser.add_argument("destination", help="APP:PATH, a local path, or - for a tar archive on stdout")
    about(parser, "--replica", "replica", help="replica to use (default: any)")


def run(options: argparse.Namespace) -> int:
    source, destination = _remote(options.source), _remote(options.destination)
    if source is not None and destination is None and options.destination:
        copied = _download(options, *source)
    elif destination is not None and source is None and options.source:
        copied = _upload(options, *destination)
    else:
        hint = "for example, `freecloud apps cp web:/etc/app.ini .`; write ./a:b for a local name with a colon"
        raise UsageError("give one local path and one APP:PATH", hint=hint)
    if copied is not None and options.json:
        output.result(copied)
    elif copied is not None:
        amount = f"{output.count(copied['files'], 'file')} ({format_size(copied['size_bytes'])})"
        output.line(f"copied {amount} to {copied['replica'] or options.destination}")
        for warning in copied["warnings"]:
            output.warn(warning)
    return 0


def _remote(word: str) -> tuple[str, str] | None:
    """Return the route and the path of an argument that names an app."""
    if (found := _REMOTE.fullmatch(word)) is None or os.path.splitdrive(word)[0]:
        return None
    return f"/v1/apps/{segment(found[1])}/files", found[2] or "."


def _url(options: argparse.Namespace, route: str, path: str) -> str:
    return f"{route}?" + urlencode({"path": path} | ({"replica": options.replica} if options.replica else {}))


def _upload(options: argparse.Namespace, route: str, path: str) -> FilesCopied:
    from cli.volumes import packing
    from cli.volumes.transfers import TRANSFER_S, ByteCounter
    from mesh.file_copy import top_name

    content: object = sys.stdin.buffer
    if options.source == "-" and sys.stdin.isatty():
        raise UsageError("stdin is a terminal", hint="pipe a tar archive into the command")
    if options.source != "-":
        local, top = Path(options.source), top_name(options.source.replace(os.sep, "/"))
        if not (local.is_dir() or local.is_file()):
            why = "it is neither a file nor a folder" if local.exists() else "it does not exist"
            raise UsageError(f"cannot read {options.source}", why=why)
        entries = packing.folder_entries(local) if local.is_dir() else [(local.resolve(), ".")]
        named = ((each, top if name == "." else f"{top}/{name}") for each, name in entries)
        content = packing.PieceReader(packing.packed(named))
    progress = ByteCounter("uploaded")
    try:
        copied: FilesCopied = client_of(options).send_file(
            "PUT", _url(options, route, path), cast("BinaryIO", content), timeout=TRANSFER_S, on_sent=progress.reached
        )
    finally:
        progress.end()
    return copied


def _download(options: argparse.Namespace, route: str, path: str) -> FilesCopied | None:
    from cli.volumes.packing import PieceReader
    from cli.volumes.transfers import TRANSFER_S, ByteCounter, write_to_stdout
    from mesh import file_copy

    if options.destination == "-" and (options.json or sys.stdout.isatty()):
        raise UsageError("cannot write an archive with --json or to a terminal", hint="give a path in place of -")
    pieces = client_of(options).content("GET", _url(options, route, path), timeout=TRANSFER_S)
    if options.destination == "-":
        write_to_stdout(pieces)
        return None
    progress = ByteCounter("downloaded")

    def counted() -> Iterator[bytes]:
        total = 0
        for piece in pieces:
            progress.reached(total := total + len(piece))
            yield piece

    try:
        archive = cast("IO[bytes]", PieceReader(counted()))
        files, size_bytes = file_copy.unpack(archive, options.destination, only=file_copy.top_name(path))
        while archive.read():  # a failure on the node ends the response early
            pass
    except file_copy.FAILURES as error:
        raise FailedError(f"cannot copy to {options.destination}", why=file_copy.cause_of(error)) from error
    finally:
        progress.end()
    return {"replica": None, "files": files, "size_bytes": size_bytes, "warnings": []}
