"""Stores the restic repositories of volumes, and the archives of `volumes import`, in a system bucket."""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import AsyncIterable, AsyncIterator, Callable, Collection
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager

from daemon.apps.volumes.rest_server import CONFIG, CheckWrite, Listing, serve_repository
from daemon.base.clock import wall_ms
from daemon.cluster.system_objects import CONTENT_TYPE, SystemObjects
from mesh.errors import DamagedError, MissingError, UsageError
from scheduler.volumes.repository import Repository
from storage.objects.incoming import Upload
from storage.objects.service import Files

BUCKET = "_volumes"
REPOSITORIES = "repositories/"
UPLOADS = "uploads/"
FOR_CONTAINERS = "containers-"
"""Begins the id of an upload whose owners must be kept even if no app uses its volume yet."""

UPLOAD_KEPT_MS = 24 * 3600 * 1000

_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,127}")

_DELETE_ORDER = ("snapshots/", "index/", "data/", "config", "")
"""Each kind of file goes before those that it refers to, so that an interrupted delete leaves a valid repository."""


class Repositories:
    """The mesh's snapshot repositories and uploaded archives. Every node reaches all of them.

    Methods raise UnavailableError if the file store has no quorum.
    """

    def __init__(self, files: Files, *, now_ms: Callable[[], int] = wall_ms) -> None:
        self._files = files
        self._uploads = _Objects(self._files, UPLOADS)
        self._now_ms = now_ms

    def serve(
        self, repository_id: str, *, check_write: CheckWrite | None = None
    ) -> AbstractAsyncContextManager[Repository]:
        """Serve one repository to restic on a loopback port during the block; see `serve_repository`."""
        return serve_repository(self._repository(repository_id), check_write=check_write)

    async def delete(self, repository_id: str) -> None:
        """Delete every object of a repository. It is safe to repeat."""
        repository = self._repository(repository_id)
        for prefix in _DELETE_ORDER:
            async for page in repository.objects(prefix):
                for path, _ in page:
                    await repository.delete(path)

    async def delete_objects(self, repository_id: str, paths: Collection[str]) -> None:
        repository = self._repository(repository_id)
        for path in paths:
            await repository.delete(path)

    async def files(self, repository_id: str) -> dict[str, int]:
        """Return the size of each file of a repository, by its path."""
        sizes = {}
        async for page in self._repository(repository_id).objects(""):
            sizes.update({path: stored.content.size_bytes for path, stored in page})
        return sizes

    async def check_files(self, repository_id: str, *, known: Collection[str]) -> None:
        """Read a repository's files other than the known ones. restic names each after the hash of its content.

        Raises:
            DamagedError: One has another hash.
        """
        repository = self._repository(repository_id)
        for path, size_bytes in (await self.files(repository_id)).items():
            if path in known or path == CONFIG:
                continue
            digest = hashlib.sha256()
            async with aclosing(repository.chunks(path, size_bytes)) as chunks:
                async for chunk in chunks:
                    digest.update(chunk)
            if digest.hexdigest() != path.rpartition("/")[2]:
                raise DamagedError("cannot read the snapshot", why=f"the repository's file {path} is damaged")

    async def put_upload(self, chunks: AsyncIterable[bytes], *, for_containers: bool = False) -> str:
        """Store an archive of unknown length, and return its random id."""
        upload_id = (FOR_CONTAINERS if for_containers else "") + secrets.token_hex(16)
        await self._uploads.write(upload_id, chunks, 0)
        return upload_id

    @asynccontextmanager
    async def read_upload(self, upload_id: str) -> AsyncIterator[AsyncIterator[bytes]]:
        """Open an uploaded archive for reading. Raises MissingError if it does not exist."""
        async with aclosing(self._uploads.chunks(upload_id, await self.upload_size(upload_id))) as chunks:
            yield chunks

    async def upload_size(self, upload_id: str) -> int:
        """Return the bytes of an uploaded archive. Raises MissingError if it does not exist."""
        if (size_bytes := await self._uploads.size(_checked(upload_id))) is None:
            raise MissingError("the uploaded archive no longer exists", hint="import it again")
        return size_bytes

    async def delete_upload(self, upload_id: str) -> None:
        """Delete an uploaded archive. It is safe to repeat."""
        await self._uploads.delete(_checked(upload_id))

    async def delete_old_uploads(self, keep: Collection[str]) -> None:
        """Delete the uploads that are older than a day, except those in `keep`."""
        before_ms = self._now_ms() - UPLOAD_KEPT_MS
        async for page in self._uploads.objects(""):
            for upload_id, stored in page:
                if stored.modified_ms < before_ms and upload_id not in keep:
                    await self._uploads.delete(upload_id)

    def _repository(self, repository_id: str) -> _Objects:
        return _Objects(self._files, f"{REPOSITORIES}{_checked(repository_id)}/")


def _checked(identifier: str) -> str:
    if not _ID.fullmatch(identifier):
        raise UsageError(f"invalid repository or upload id {identifier[:140]!r}")
    return identifier


class _Objects(SystemObjects):
    """The objects under one prefix of the bucket, as a `RepositoryStore`."""

    def __init__(self, files: Files, prefix: str) -> None:
        super().__init__(files, BUCKET, prefix, "the snapshots of volumes")

    async def write(self, path: str, chunks: AsyncIterable[bytes], size_bytes: int) -> None:
        # A second config would make the whole repository unreadable.
        unless = ("*",) if path == "config" else ()
        await self.put(path, chunks, Upload(CONTENT_TYPE, if_none_match=unless, size_bytes=size_bytes))

    async def pages(self, folder: str) -> Listing:
        async with aclosing(self.objects(f"{folder}/")) as pages:
            async for page in pages:
                yield [(path.removeprefix(f"{folder}/"), stored.content.size_bytes) for path, stored in page]
