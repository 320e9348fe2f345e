"""Backs up and restores container images. Their entries are in the `apps` section, before every release.

    image        digest, architecture, releases; the body is the manifest
    image-blob   digest, size_bytes; the body is a layer or a configuration

All `image` entries come first, so that `extract` knows which blobs to take. A blob that several images share is saved
once. Its body ends with its SHA-256, as in `volumes_format`, and readers ignore any other attempt.
"""

from __future__ import annotations

import io
import json
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import chain
from typing import Any, BinaryIO, NamedTuple

from daemon.backup.archiving.archive import Entry, SectionWriter
from daemon.backup.archiving.files_api import PAUSES_S, is_transient, naming, with_retries
from daemon.backup.archiving.sections import Context, Counts
from daemon.backup.archiving.volumes_format import BrokenOff, verified, with_digest
from daemon.base.sizes import format_size
from mesh.errors import FreecloudError

IMAGE, BLOB = "image", "image-blob"

TIMEOUT_S = 180.0


class Blob(NamedTuple):
    digest: str
    size_bytes: int


class ImageManifest(NamedTuple):
    config: Blob
    layers: tuple[Blob, ...]

    @property
    def parts(self) -> tuple[Blob, ...]:
        """The configuration and the layers, each once."""
        return tuple(dict.fromkeys((self.config, *self.layers)))


def parse_manifest(content: bytes) -> ImageManifest:
    """Read a manifest that the mesh's store has validated."""
    document = json.loads(content)
    config, *layers = (
        Blob(each["digest"], each["size"]) for each in (document["config"], *(document.get("layers") or ()))
    )
    return ImageManifest(config, tuple(layers))


def hex_of(digest: str) -> str:
    return digest.removeprefix("sha256:")


def short(digest: str) -> str:
    return hex_of(digest)[:12]


def save(archive: SectionWriter, context: Context, images: list[dict[str, Any]]) -> Counts:
    """Save the images that the daemon has listed together with the releases."""
    manifests: list[tuple[dict[str, Any], ImageManifest]] = []
    for image in images:
        try:
            content = _read_manifest(context, image["digest"])
        except FreecloudError as error:  # if the daemon itself has gone, a later request fails the backup
            _omit(context, image, error)
        else:
            archive.add(IMAGE, image, [content])
            manifests.append((image, parse_manifest(content)))
    failures: dict[Blob, FreecloudError | None] = {}
    saved = 0
    for image, manifest in manifests:
        for blob in manifest.parts:
            if blob not in failures:
                failures[blob] = _save_blob(archive, context, blob, _label(image))
        if failure := next(filter(None, map(failures.get, manifest.parts)), None):
            _omit(context, image, failure)
        else:
            saved += 1
    return {"images": saved} if images else {}


def _read_manifest(context: Context, digest: str) -> bytes:
    return with_retries(lambda: b"".join(context.client.content("GET", _path(digest), timeout=TIMEOUT_S)))


def _save_blob(archive: SectionWriter, context: Context, blob: Blob, label: str) -> FreecloudError | None:
    """Add a blob. Return the daemon's error if every attempt broke off, but raise those of the destination."""
    failure: FreecloudError | None = None

    def body() -> Iterator[bytes]:
        nonlocal failure
        size_bytes, failure = 0, None
        try:
            for piece in with_digest(response):
                context.progress(
                    f"saving the image of {label}: {format_size(size_bytes)} of {format_size(blob.size_bytes)}"
                )
                size_bytes += len(piece)
                yield piece
        except FreecloudError as error:
            failure = error

    for pause_s in (*PAUSES_S, None):
        with closing(context.client.content("GET", _path(blob.digest), timeout=TIMEOUT_S)) as response:
            archive.add(BLOB, {"digest": blob.digest, "size_bytes": blob.size_bytes}, body())
        if failure is None or pause_s is None or not is_transient(failure):
            break
        time.sleep(pause_s)
    return failure


def _omit(context: Context, image: dict[str, Any], error: FreecloudError) -> None:
    why = f"{error.what}: {error.why}" if error.why else error.what
    context.warn_of_omission(f"the image of {_label(image)} is not in the backup: {why}")


def restore(entries: Iterator[Entry], context: Context) -> Iterator[Entry]:
    """Restore the images at the start of the section, and return its other entries."""
    manifests: list[tuple[dict[str, Any], bytes]] = []
    restored: set[str] = set()
    for entry in entries:
        if entry.kind == IMAGE:
            manifests.append((entry.header, entry.body.read()))
        elif entry.kind == BLOB:
            with suppress(BrokenOff):
                _send(context, Blob(entry.header["digest"], entry.header["size_bytes"]), content_of(entry))
                restored.add(entry.header["digest"])
        else:
            entries = chain([entry], entries)
            break
    for image, content in manifests:
        if all(blob.digest in restored for blob in parse_manifest(content).parts):
            _send(context, Blob(image["digest"], len(content)), io.BytesIO(content), "&manifest=true")
        else:
            context.warn(f"{_label(image)} cannot run until it is deployed again: its image is not in the backup")
    return entries


def content_of(entry: Entry) -> BinaryIO:
    """Return the content of a blob's entry. Reading raises BrokenOff instead of reaching the end of a partial one."""
    return verified(entry.body, f"blob {short(entry.header['digest'])}")


def _send(context: Context, blob: Blob, content: BinaryIO, query: str = "") -> None:
    def report(size_bytes: int) -> None:
        context.progress(
            f"restoring images: {format_size(size_bytes)} of {format_size(blob.size_bytes)} of {short(blob.digest)}"
        )

    try:
        path = f"{_path(blob.digest)}?size_bytes={blob.size_bytes}{query}"
        context.client.send_file("PUT", path, content, on_sent=report)
    except BrokenOff:
        raise
    except FreecloudError as error:
        raise naming(error, "cannot restore the images") from error


def _label(image: dict[str, Any]) -> str:
    return ", ".join(f"{each['app']} release {each['number']}" for each in image["releases"])


def _path(digest: str) -> str:
    return f"/v1/backup/blobs/{digest}"
