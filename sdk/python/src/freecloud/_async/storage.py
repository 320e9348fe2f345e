"""Buckets and their objects."""

from __future__ import annotations

import builtins
import io
import mimetypes
import os
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import ExitStack, suppress
from dataclasses import replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import BinaryIO, cast

from freecloud._addresses import route
from freecloud._async.responses import AsyncResponse, AsyncStream
from freecloud._async.session import AsyncSession
from freecloud._async.streams import opened, run_operation
from freecloud._bodies import FileBody
from freecloud._files import file_errors, local_name, modified_time, replacement
from freecloud._request import OPERATION_S, Request
from freecloud._runtime import async_run_blocking
from freecloud.documents.files import (
    Bucket,
    ListedShare,
    ObjectPage,
    ObjectRemoved,
    RenameProgress,
    Share,
    ShareEnded,
    SharePage,
    StoredObject,
)
from freecloud.errors import ConflictError, FreecloudError, MissingError, StreamCutError, UnavailableError, UsageError

DEFAULT_BUCKET = "files"
OBJECT = "/v1/buckets/{}/{}"
UPLOAD_S = 600.0
RESUMES_MAX = 5


class AsyncDownload(AsyncStream[bytes]):
    """The bytes of an object. After a break it continues at another node, if the object is still the same.

    Attributes:
        size_bytes: The size of the whole object.
        modified_s: The modification time that the upload has stored, or else the time of the upload, in Unix seconds.
    """

    def __init__(self, session: AsyncSession, response: AsyncResponse) -> None:
        super().__init__(response)
        self._session, headers = session, response.raw.headers
        self.size_bytes, self.etag = int(headers["Content-Length"]), headers["ETag"].strip('"')
        self.content_type: str = headers.get("Content-Type", "")
        self.modified_s = modified_time(headers.get("x-amz-meta-mtime", ""), headers.get("Last-Modified", ""))
        self._position = self._breaks = 0

    async def read(self) -> bytes:
        """Return all remaining bytes."""
        return b"".join([chunk async for chunk in self])

    async def _next(self) -> bytes | None:
        while True:
            try:
                chunk = await self._response.chunk()
                if not chunk and self._position != self.size_bytes:
                    raise self._response.cut(f"it had {self._position} of {self.size_bytes} bytes")
            except StreamCutError as cut:
                await self._resume(cut)
            else:
                self._position += len(chunk)
                return chunk or None

    async def _resume(self, cut: StreamCutError) -> None:
        old = self._response
        self._breaks += 1
        if self._breaks > RESUMES_MAX:
            raise cut
        self._session.avoid(old.address)
        headers = {"If-Match": f'"{self.etag}"', "Range": f"bytes={self._position}-"}
        try:
            self._response = await self._session.open(replace(old.request, headers=headers), opened)
        except FreecloudError as error:
            why = "the object has changed since" if error.code == "precondition" else str(error)
            raise old.cut(f"{cut.cause}; {why}") from error
        if not self._response.raw.headers.get("Content-Range", "").startswith(f"bytes {self._position}-"):
            raise old.cut(f"{self._response.address} did not return the remaining bytes")


class AsyncStorage:
    """Stores files. `bucket` defaults to the CLI's bucket, which the first upload creates."""

    def __init__(self, session: AsyncSession) -> None:
        self._session = session

    async def buckets(self) -> builtins.list[Bucket]:
        found = await self._session.get("/v1/buckets")
        if found["unavailable_groups"]:
            raise UnavailableError("cannot list all buckets", why="the node has no copy of a part of the index yet")
        return cast("list[Bucket]", found["buckets"])

    async def create_bucket(self, name: str, *, quota_bytes: int | None = None) -> None:
        await self._session.call(Request("PUT", route("/v1/buckets/{}", name), {"quota_bytes": quota_bytes}))

    async def remove_bucket(self, name: str) -> None:
        """Remove an empty bucket."""
        await self._session.call(Request("DELETE", route("/v1/buckets/{}", name)))

    async def list(
        self, prefix: str = "", *, bucket: str = DEFAULT_BUCKET, page_size: int | None = None
    ) -> AsyncIterator[StoredObject]:
        """Iterate over the objects whose keys start with `prefix`, in order, and fetch pages as needed."""
        path, after = route("/v1/buckets/{}", bucket), None
        while after != "":
            page: ObjectPage = await self._session.get(path, prefix=prefix, after=after, limit=page_size, metadata=True)
            after = page["after"]
            for each in page["objects"]:
                yield each

    async def upload(
        self,
        source: str | os.PathLike[str] | bytes | BinaryIO,
        key: str | None = None,
        *,
        bucket: str = DEFAULT_BUCKET,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        overwrite: bool = True,
        on_progress: Callable[[int], None] | None = None,
    ) -> StoredObject:
        """Store a file, bytes, or the rest of an open binary file. A file that changes meanwhile is not stored.

        Args:
            key: The object's key. It defaults to the name of a file that is given by its path.
            content_type: Guessed from the key by default.
            on_progress: Called with the number of bytes sent so far.
        """
        with ExitStack() as stack:
            if isinstance(source, str | os.PathLike):
                path = Path(source)
                with file_errors("read", path):
                    source = stack.enter_context(await async_run_blocking(lambda: path.open("rb")))
                key = path.name if key is None else key
            if key is None or issubclass(type(source), io.TextIOBase):
                raise UsageError("an upload needs a path, or else a key with bytes or a binary file")
            headers = {f"x-amz-meta-{name}": value for name, value in (metadata or {}).items()}
            guessed, encoding = mimetypes.guess_type(f"/{key}")
            headers["Content-Type"] = content_type or (not encoding and guessed) or "application/octet-stream"
            headers |= {} if overwrite else {"If-None-Match": "*"}
            file = io.BytesIO(source) if isinstance(source, bytes | bytearray | memoryview) else source
            content = FileBody(file, on_progress)
            request = Request("PUT", route(OBJECT, bucket, key), headers=headers, content=content, timeout=UPLOAD_S)
            if bucket == DEFAULT_BUCKET:
                await self._ensure_default_bucket()
            return cast("StoredObject", await self._session.call(request))

    async def _ensure_default_bucket(self) -> None:
        path = route("/v1/buckets/{}", DEFAULT_BUCKET)
        try:
            await self._session.get(path, limit=1)
        except MissingError:
            with suppress(ConflictError):  # another client has created it since
                await self._session.call(Request("PUT", path, repeatable=True))

    async def open(self, key: str, *, bucket: str = DEFAULT_BUCKET, version: str | None = None) -> AsyncDownload:
        """Start a download, and return an iterator over its bytes."""
        request = Request("GET", route(OBJECT, bucket, key), {"version": version})
        return AsyncDownload(self._session, await self._session.open(request, opened))

    async def download(
        self,
        key: str,
        to: str | os.PathLike[str] | None = None,
        *,
        bucket: str = DEFAULT_BUCKET,
        version: str | None = None,
        overwrite: bool = False,
    ) -> Path:
        """Save an object as the file `to`, or in that folder, and return its path. The file appears only when whole.

        Args:
            overwrite: Also replace a file that is newer than the object, and is not an unedited download.
        """
        path = await async_run_blocking(partial(local_name, key, to))
        async with await self.open(key, bucket=bucket, version=version) as download:
            with file_errors("write", path), replacement(path, download.modified_s, overwrite=overwrite) as file:
                async for chunk in download:
                    await async_run_blocking(partial(file.write, chunk))
        return path

    async def remove(self, key: str, *, bucket: str = DEFAULT_BUCKET, version: str | None = None) -> ObjectRemoved:
        request = Request("DELETE", route(OBJECT, bucket, key), {"version": version})
        return cast("ObjectRemoved", await self._session.call(request))

    async def rename(self, key: str, to: str, *, bucket: str = DEFAULT_BUCKET) -> RenameProgress:
        """Give an object another key. An object that has that key already is not replaced."""
        request = Request("POST", route("/v1/renames/{}", bucket), body={"key": key, "to": to}, timeout=OPERATION_S)
        return cast("RenameProgress", await run_operation(self._session, request, None, lambda line: line["done"]))

    async def share(
        self, key: str, *, bucket: str = DEFAULT_BUCKET, expires_in: timedelta = timedelta(days=1)
    ) -> Share:
        """Create a link through which anyone can download an object."""
        body = {"bucket": bucket, "key": key, "life_ms": expires_in // timedelta(milliseconds=1)}
        return cast("Share", await self._session.post("/v1/shares", body, repeatable=True))

    async def shares(self, *, bucket: str | None = None) -> builtins.list[ListedShare]:
        """List the share links that work, in one bucket or in all."""
        found: builtins.list[ListedShare] = []
        after = None
        while after != "":
            page: SharePage = await self._session.get("/v1/shares", bucket=bucket, after=after)
            found, after = found + page["shares"], page["after"]
        return found

    async def unshare(self, link_id: str) -> ShareEnded:
        """End a share link."""
        return cast("ShareEnded", await self._session.call(Request("DELETE", route("/v1/shares/{}", link_id))))
