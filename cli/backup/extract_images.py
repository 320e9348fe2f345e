"""An image of a backup, written as the tar archive that `docker load` and `freecloud deploy --image-archive` read."""

from __future__ import annotations

import json
import shutil
import tarfile
from collections.abc import Iterator
from itertools import chain
from typing import Any, BinaryIO

from daemon.backup.archiving.archive import Entry
from daemon.backup.archiving.images import BLOB, IMAGE, ImageManifest, content_of, hex_of, parse_manifest, short
from daemon.backup.archiving.sections import Counts, not_in_backup
from daemon.backup.archiving.volumes_format import BLOCK_BYTES, BrokenOff
from mesh.errors import MissingError, UsageError


def write_archive(entries: Iterator[Entry], wanted: str, file: BinaryIO) -> Counts:
    """Write the image of an app's current release, of APP:RELEASE, or with a digest as `images list` shows it."""
    images = []
    for entry in entries:
        if entry.kind != IMAGE:
            entries = chain([entry], entries)
            break
        images.append((entry.header, parse_manifest(entry.body.read())))
    header, manifest = _choose(images, wanted)
    lacking = {blob.digest: blob for blob in manifest.parts}
    for entry in entries:
        if entry.kind != BLOB or not lacking:
            break
        if (blob := lacking.get(entry.header["digest"])) is not None:
            start = file.tell()
            try:
                _add(file, hex_of(blob.digest), blob.size_bytes, content_of(entry))
                del lacking[blob.digest]
            except BrokenOff:
                file.truncate(file.seek(start))
    if lacking:
        raise MissingError(f"the backup has no image {wanted!r}", why="some of its layers could not be saved")
    tags = [f"{each['app']}:{each['number']}" for each in header["releases"]][-1:]
    layers = [hex_of(layer.digest) for layer in manifest.layers]
    index = json.dumps([{"Config": hex_of(manifest.config.digest), "RepoTags": tags, "Layers": layers}]).encode()
    _add(file, "manifest.json", len(index), index)
    file.write(bytes(2 * tarfile.BLOCKSIZE))
    return {"files": 1, "bytes": file.tell(), "skipped": 0}


def _choose(images: list[tuple[dict[str, Any], ImageManifest]], wanted: str) -> tuple[dict[str, Any], ImageManifest]:
    found = [each for each in images if wanted in (*_names(each[0]), each[0]["digest"], short(each[0]["digest"]))]
    if not found:
        raise not_in_backup(f"image {wanted!r}", (name for header, _ in images for name in _names(header)))
    if len(found) > 1:
        digests = ", ".join(f"{short(header['digest'])} ({header['architecture']})" for header, _ in found)
        raise UsageError(f"{wanted} has an image for each architecture", hint=f"name one of {digests}")
    return found[0]


def _names(header: dict[str, Any]) -> list[str]:
    releases = header["releases"]
    return [
        *(each["app"] for each in releases if each["is_current"]),
        *(f"{each['app']}:{each['number']}" for each in releases),
    ]


def _add(file: BinaryIO, name: str, size_bytes: int, content: BinaryIO | bytes) -> None:
    member = tarfile.TarInfo(name)
    member.size = size_bytes
    file.write(member.tobuf())
    if isinstance(content, bytes):
        file.write(content)
    else:
        shutil.copyfileobj(content, file, BLOCK_BYTES)
    file.write(bytes(-size_bytes % tarfile.BLOCKSIZE))
