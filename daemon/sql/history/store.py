"""Keeps the index and the chunks of the SQL history in its system bucket."""

from __future__ import annotations

import secrets
from collections.abc import Callable
from contextlib import aclosing

import trio
import zstandard

from daemon.cluster.system_objects import CONTENT_TYPE, SystemObjects
from daemon.sql.history import BUCKET
from daemon.sql.history.chunks import ChunkReader, epoch_of
from daemon.sql.history.manifest import chunk_names
from daemon.sql.history.points import Index, decode_index, encode_index, is_collectable
from mesh.errors import ConflictError, MissingError
from storage.objects.incoming import Upload, streamed
from storage.objects.service import Files

INDEX, CHUNKS = "index", "chunks/"
ATTEMPTS = 20
KEY_BYTES = 32


class HistoryStore:
    def __init__(self, files: Files) -> None:
        self._objects = SystemObjects(files, BUCKET, "", "the SQL history")

    async def index(self) -> Index:
        return (await self._read_index())[0]

    async def _read_index(self) -> tuple[Index, str]:
        """Return the index and its ETag, which is "" if none is stored yet."""
        if (stored := await self._objects.find(INDEX)) is None:
            return Index(secrets.token_hex(KEY_BYTES)), ""
        return decode_index(zstandard.decompress(await self._objects.content(stored))), stored.etag

    async def change_index(self, change: Callable[[Index], Index]) -> Index:
        """Rewrite the index with compare-and-set, unless `change` leaves it as it is."""
        for _ in range(ATTEMPTS):
            index, etag = await self._read_index()
            if (changed := change(index)) == index:
                return index
            content = zstandard.compress(encode_index(changed))
            matching, absent = ((etag,), ()) if etag else ((), ("*",))
            upload = Upload(CONTENT_TYPE, if_match=matching, if_none_match=absent, size_bytes=len(content))
            try:
                await self._objects.put(INDEX, streamed(content), upload)
            except ConflictError:
                continue
            return changed
        raise ConflictError("cannot change the SQL history", why="other nodes keep changing it")

    async def get(self, name: str) -> bytes:
        if (stored := await self._objects.find(CHUNKS + name)) is None:
            raise MissingError(f"the SQL history lacks the chunk {name}", why="its point may have just expired")
        return await self._objects.content(stored)

    async def put(self, name: str, content: bytes) -> None:
        await self._objects.put(CHUNKS + name, streamed(content), Upload(CONTENT_TYPE, size_bytes=len(content)))

    async def read[T](self, work: Callable[[ChunkReader], T]) -> T:
        """Call a function that reads chunks, in a thread."""
        reader = ChunkReader(lambda name: trio.from_thread.run(self.get, name))
        return await trio.to_thread.run_sync(work, reader)

    async def collect(self) -> bool:
        """Delete the chunks that no point needs or can need. Return whether younger unused ones remain."""
        index = await self.index()
        needed = await self.read(lambda reader: chunk_names(reader, (point.root for point in index.points)))
        has_unused = False
        async with aclosing(self._objects.objects(CHUNKS)) as pages:
            async for page in pages:
                for path, _ in page:
                    if (name := path.removeprefix(CHUNKS)) in needed:
                        continue
                    if is_collectable(index, epoch_of(name)):
                        await self._objects.delete(path)
                    else:
                        has_unused = True
        return has_unused
