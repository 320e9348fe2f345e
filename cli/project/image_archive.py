"""Reads the tags of an archive from `docker save`, and uploads the archive to the mesh's image store."""

from __future__ import annotations

import json
import posixpath
import shutil
import sys
import tarfile
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, NamedTuple

from cli import output
from daemon.base.sizes import format_size
from daemon.client import Client
from mesh.errors import UsageError
from mesh.tar_files import BoundedHeader, PortableTarFile

INDEX_BYTES_MAX = 1 << 20
UPLOAD_S = 3600.0
"""The node answers only after it has checked and stored every layer."""

STEP_BYTES = 64 << 20
"""The distance between two lines of progress in a pipe."""

HOW_TO_SAVE = "make one with `docker save -o FILE IMAGE` or `podman save -o FILE IMAGE`"


class Archive(NamedTuple):
    """An open image archive."""

    name: str  # for messages
    content: BinaryIO


@contextmanager
def open_archive(name: str) -> Iterator[Archive]:
    """Open a file, or stdin for "-". A pipe is copied to a temporary file, because the archive is read twice."""
    if name == "-" and sys.stdin.isatty():
        raise UsageError("stdin is a terminal", hint="pipe `docker save IMAGE` into the command, or name a file")
    try:
        given = sys.stdin.buffer if name == "-" else Path(name).open("rb")  # noqa: SIM115 (closed below)
    except OSError as error:
        raise UsageError(f"cannot read {name}", why=error.strerror or "", hint=HOW_TO_SAVE) from error
    with given:
        if name != "-" and given.seekable():
            yield Archive(name, given)
            return
        with tempfile.TemporaryFile() as copy:
            shutil.copyfileobj(given, copy)
            yield Archive("stdin" if name == "-" else name, copy)


def first_tag(archive: Archive) -> str:
    """Return the first name under which the image was saved, or "" if it has none.

    Raises:
        UsageError: The file is not an image archive.
    """
    import lzma  # some builds of Python lack it, and other deploys do not need it

    what = f"{archive.name} is not an image archive"
    archive.content.seek(0)
    is_oci, name = False, ""
    try:
        with PortableTarFile.open(fileobj=archive.content, tarinfo=BoundedHeader) as tar:
            for member in tar:
                if member.size < 0:  # `tarfile` would go back, and read the same entries for ever
                    raise tarfile.ReadError("an entry has a negative size")
                path = posixpath.normpath(member.name)
                if path not in ("manifest.json", "index.json") or not member.isfile() or member.size > INDEX_BYTES_MAX:
                    continue
                document = json.load(tar.extractfile(member))  # type: ignore[arg-type]
                if path == "manifest.json":
                    return str((document[0].get("RepoTags") or [""])[0])
                notes = document["manifests"][0].get("annotations") or {}
                name = str(notes.get("io.containerd.image.name") or notes.get("org.opencontainers.image.ref.name", ""))
                is_oci = True
    except (tarfile.TarError, EOFError, zlib.error, lzma.LZMAError, OverflowError, OSError) as error:
        raise UsageError(what, why="it is not a tar file, or is incomplete", hint=HOW_TO_SAVE) from error
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
        raise UsageError(what, why="its list of images is empty or invalid", hint=HOW_TO_SAVE) from error
    if not is_oci:
        raise UsageError(what, why="it has no manifest.json; `docker export` writes none", hint=HOW_TO_SAVE)
    return name if "/" in name or ":" in name else ""  # otherwise it is only a tag, without a repository


def upload_archive(client: Client, archive: Archive) -> list[str]:
    """Send the archive, showing the progress. Return the digests of its images."""
    total = archive.content.seek(0, 2)
    archive.content.seek(0)
    progress, step = output.Progress(), 1 if sys.stderr.isatty() else STEP_BYTES

    def show(sent: int) -> None:
        if sent >= total:
            progress.show(f"uploaded {archive.name} ({format_size(total)}); storing its layers")
        else:
            progress.show(f"uploading {archive.name}: {format_size(sent - sent % step)} of {format_size(total)}")

    try:
        stored = client.send_file("POST", "/v1/images/archive", archive.content, timeout=UPLOAD_S, on_sent=show)
    finally:
        progress.end()
    return [image["digest"] for image in stored["images"]]
