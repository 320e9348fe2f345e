"""`freecloud storage uploads`: list and abort incomplete multipart uploads."""

from __future__ import annotations

import argparse
from contextlib import suppress
from typing import TYPE_CHECKING

from cli import output
from cli.options import client_of
from daemon.base.sizes import format_size
from daemon.client import Client, segment
from mesh.errors import MissingError

if TYPE_CHECKING:
    from daemon.documents.uploads import IncompleteUpload, UploadPage


def run(options: argparse.Namespace) -> int:
    client, path = client_of(options), f"/v1/uploads/{segment(options.bucket)}"
    uploads = _all_uploads(client, path)
    if options.abort is not None:
        uploads = [upload for upload in uploads if upload["id"] == options.abort]
        if not uploads:
            hint = f"see `freecloud storage uploads --bucket {options.bucket}`"
            raise MissingError(f"no upload {options.abort!r} in {options.bucket}", hint=hint, code="upload.missing")
    aborts = options.abort is not None or options.abort_all
    if aborts:
        uploads = _abort(client, path, uploads)
    if options.json:
        page: UploadPage = {"uploads": uploads, "after": ""}
        output.result(page)
    elif aborts:
        freed = format_size(sum(upload["size_bytes"] for upload in uploads))
        output.note(f"aborted {output.count(len(uploads), 'upload')} ({freed})")
    else:
        rows = [
            [each["key"], str(each["parts"]), format_size(each["size_bytes"]), each["expires_at"], each["id"]]
            for each in uploads
        ]
        empty = f"bucket {options.bucket} has no incomplete uploads"
        output.table(["key", "parts", "size", "expires", "id"], rows, empty=empty)
    return 0


def _all_uploads(client: Client, path: str) -> list[IncompleteUpload]:
    page: UploadPage = client.get(path)
    uploads = page["uploads"]
    while page["after"]:
        page = client.get(path, after=page["after"])
        uploads += page["uploads"]
    return uploads


def _abort(client: Client, path: str, uploads: list[IncompleteUpload]) -> list[IncompleteUpload]:
    """Abort these uploads, and return those that had not ended meanwhile."""
    aborted = []
    for upload in uploads:
        with suppress(MissingError):
            client.call("DELETE", path, query={"key": upload["key"], "id": upload["id"]})
            aborted.append(upload)
    return aborted
