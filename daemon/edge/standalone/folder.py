"""A keeper's handle on one standalone node's folder: uploads objects, and deletes what no index lists."""

from __future__ import annotations

from collections.abc import AsyncIterable, Callable, Collection, Iterable
from typing import Protocol

import trio

from consensus.ledger.features.standalone import SavedObject
from daemon.edge.standalone.index import INDEX_NAME, name_of, names_in
from mesh.errors import ExhaustedError, FreecloudError, ProtocolError

AT_ONCE = 4


class Bucket(Protocol):
    """The folders of standalone nodes at one remote. Every call may raise `FreecloudError`."""

    async def put_in(self, folder: str, name: bytes, content: bytes) -> None: ...

    async def delete_in(self, folder: str, name: bytes) -> None: ...

    async def list_in(self, folder: str) -> dict[bytes, int]:
        """Return the size of each object, by name."""


class FolderWriter:
    """Tracks the objects in one folder.

    Args:
        objects: Those that the cluster state records.
        room_bytes: Returns the space that the remote's cap leaves for this folder.
    """

    def __init__(
        self, bucket: Bucket, remote: str, name: str, objects: Iterable[SavedObject], room_bytes: Callable[[], int]
    ) -> None:
        self.objects = {each.name: each for each in objects}
        """The complete objects that the next index lists. One that is taken out is deleted after that index."""
        self._bucket = bucket
        self._remote = remote
        self._name = name
        self._room_bytes = room_bytes
        self._writing: set[bytes] = set()
        self._abandoned: list[bytes] = []  # the parts of failed uploads

    def check_room(self, size_bytes: int) -> None:
        """Raise ExhaustedError if one more object of this size would exceed the remote's cap."""
        if size_bytes + sum(each.size_bytes for each in self.objects.values()) > self._room_bytes():
            hint = f"raise it with `freecloud storage remote cap {self._remote} SIZE`"
            raise ExhaustedError(f"remote {self._remote} has reached its cap", hint=hint, code="remote.full")

    async def upload(self, name: str, app: str, parts: AsyncIterable[bytes]) -> None:
        """Upload an object's encrypted parts, and add it to `objects`."""
        abandoned, self._abandoned = self._abandoned, []
        names: list[bytes] = []
        size = 0
        try:
            while abandoned:  # or each retry would leave more behind
                await self._bucket.delete_in(self._name, abandoned[-1])
                abandoned.pop()
            async for part in parts:
                size += len(part)
                self.check_room(size)
                names.append(name_of(part))
                self._writing.add(names[-1])
                await self._bucket.put_in(self._name, names[-1], part)
            if not names:
                raise ProtocolError("the archive is empty")
            self.objects[name] = SavedObject(name, app, size, b"".join(names))
        except BaseException:
            self._abandoned += abandoned + names
            raise
        finally:
            self._writing.difference_update(names)

    async def put_index(self, sealed: bytes) -> None:
        await self._bucket.put_in(self._name, INDEX_NAME, sealed)

    async def drop_lost(self) -> list[SavedObject]:
        """List the folder. Take the objects that are incomplete there out of `objects`, and return them."""
        known = list(self.objects.values())  # the listing may lack one that is finished meanwhile
        sizes = await self._bucket.list_in(self._name)
        lost = [each for each in known if sum(sizes.get(name, 0) for name in names_in(each)) != each.size_bytes]
        for each in lost:
            if self.objects.get(each.name) == each:
                del self.objects[each.name]
        return lost

    async def sweep(self, indexed: Iterable[SavedObject]) -> None:
        """Delete the parts that neither the index in the bucket nor the next one needs."""
        found = await self._bucket.list_in(self._name)
        needed = {name for each in (*indexed, *self.objects.values()) for name in names_in(each)}
        await _delete(self._bucket, self._name, found.keys() - needed - self._writing - {INDEX_NAME})


async def empty_folder(bucket: Bucket, folder: str) -> None:
    """Delete all objects in a folder, beginning with the index."""
    await bucket.delete_in(folder, INDEX_NAME)
    await _delete(bucket, folder, await bucket.list_in(folder))


async def _delete(bucket: Bucket, folder: str, names: Collection[bytes]) -> None:
    left = list(names)
    errors: list[FreecloudError] = []

    async def work() -> None:
        try:
            while left and not errors:
                await bucket.delete_in(folder, left.pop())
        except FreecloudError as error:
            errors.append(error)

    async with trio.open_nursery() as nursery:
        for _ in range(AT_ONCE):
            nursery.start_soon(work)
    if errors:
        raise errors[0]
