"""The requests that uploads, downloads and syncs send to one bucket."""

from __future__ import annotations

import io
import mimetypes
import os
from collections.abc import Generator
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from cli.storage import part_uploads
from cli.storage.attributes import Attributes, is_folder
from cli.storage.etags import Checksum
from cli.storage.local_tree import read_error
from cli.storage.parallel import Reached
from cli.storage.transfer_record import TransferRecord
from daemon.client import Client, segment
from daemon.files.object_paths import path_of
from mesh.errors import FreecloudError, UsageError

if TYPE_CHECKING:
    from daemon.documents.files import ObjectPage, StoredObject

READ_BYTES = 1024 * 1024
FOLDER_TYPE = "application/x-directory"


class ObjectStore:
    """The CLI's client for the objects of one bucket. It records each local file that it finds equal to an object."""

    def __init__(self, client: Client, bucket: str, *, allow_stale: bool = False) -> None:
        self.client = client
        self.bucket = bucket
        self.record = TransferRecord()
        self._stale = "true" if allow_stale else None

    def listing(self, prefix: str) -> dict[str, StoredObject]:
        """Return the objects whose keys begin with a prefix, by key."""
        objects: dict[str, StoredObject] = {}
        after: str | None = None
        while after != "":
            page = self._page(prefix=prefix, after=after)
            objects.update((each["key"], each) for each in page["objects"])
            after = page["after"]
        return objects

    def find(self, key: str) -> StoredObject | None:
        """Return one object. A key sorts before all others that begin with it, so a page of one is enough."""
        return next((each for each in self._page(prefix=key, limit=1)["objects"] if each["key"] == key), None)

    def has_any(self, prefix: str) -> bool:
        return bool(self._page(prefix=prefix, limit=1)["objects"])

    def _page(self, **query: object) -> ObjectPage:
        page: ObjectPage = self.client.get(
            f"/v1/buckets/{segment(self.bucket)}", metadata="true", stale=self._stale, **query
        )
        return page

    def put_file(self, path: Path, key: str, previous: Attributes, reached: Reached) -> StoredObject:
        """Upload a file. On a system without modes, the object keeps the mode in `previous`."""
        place = path_of(self.bucket, key)
        try:
            with path.open("rb") as content:
                status = os.fstat(content.fileno())
                headers = Attributes.of_file(status).or_else(previous).headers(is_folder=False)
                if status.st_size > part_uploads.LARGE_BYTES:
                    upload = part_uploads.PartUpload(self.client, self.bucket, key, reached)
                    if joined := upload.send(content, status.st_size, content_type(path), headers):
                        self.record.add(path, joined["etag"], status)
                        return joined
                    content.seek(0)
                stored: StoredObject = self.client.send_file(
                    "PUT", place, content, kind=content_type(path), on_sent=reached, headers=headers
                )
        except OSError as error:
            raise read_error(path, error) from error
        except UsageError as error:
            if isinstance(error.__cause__, OSError):  # the file failed while it was being sent
                raise read_error(path, error.__cause__) from error
            raise
        self.record.add(path, stored["etag"], status)
        return stored

    def put_folder(self, key: str, attributes: Attributes) -> StoredObject:
        """Store a folder marker."""
        place, headers = path_of(self.bucket, key), attributes.headers(is_folder=True)
        stored: StoredObject = self.client.send_file("PUT", place, io.BytesIO(), kind=FOLDER_TYPE, headers=headers)
        return stored

    def set_attributes(self, stored: StoredObject, attributes: Attributes) -> StoredObject | None:
        """Change an object's mode and time alone. Returns None if the content has to be uploaded instead."""
        headers = attributes.headers(is_folder=is_folder(stored)) | {"If-Match": f'"{stored["etag"]}"'}
        try:
            changed: StoredObject = self.client.call("PATCH", path_of(self.bucket, stored["key"]), headers=headers)
        except FreecloudError as error:
            if error.stable_code in ("precondition", "object.missing"):
                return None
            raise
        return changed

    def remove(self, key: str) -> None:
        self.client.delete(path_of(self.bucket, key))

    def read(self, stored: StoredObject, first: int) -> closing[Generator[bytes]]:
        """Stream an object from a byte offset. Raises the error `precondition` if it has been replaced."""
        path = path_of(self.bucket, stored["key"]) + ("?stale=true" if self._stale else "")
        return closing(self.client.rest(path, stored["etag"], first))

    def has_content_of(self, stored: StoredObject, path: Path) -> bool:
        """Return whether a local file has exactly the object's bytes."""
        try:
            with path.open("rb") as file:
                status = os.fstat(file.fileno())
                if status.st_size != stored["size_bytes"]:
                    return False
                checksum = Checksum(stored["etag"], stored["size_bytes"])
                while data := file.read(READ_BYTES):
                    checksum.update(data)
                is_equal = self.verify(stored, file, checksum)
        except OSError as error:
            raise read_error(path, error) from error
        except FreecloudError as error:
            if error.stable_code in ("precondition", "object.missing"):
                return False
            raise
        if is_equal:
            self.record.add(path, stored["etag"], status)
        return is_equal

    def verify(self, stored: StoredObject, file: BinaryIO, checksum: Checksum) -> bool:
        """Check a file whose bytes are all in `checksum`. If the ETag cannot decide, compare with the object itself."""
        if checksum.matches():
            return True
        if checksum.is_conclusive:
            return False
        file.seek(0)
        with self.read(stored, 0) as stream:
            return all(file.read(len(data)) == data for data in stream) and not file.read(1)


def content_type(path: Path) -> str:
    return mimetypes.guess_type(path.name)[0] or "application/octet-stream"
