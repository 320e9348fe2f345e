"""Answer requests for the shards on this node, and for those on external PostgreSQL servers that it connects to."""

from __future__ import annotations

import threading
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING

import apsw

from mesh.errors import ConflictError, DiskError, ProtocolError, UnavailableError
from query.access import Access
from query.attached.instances import HOLDER, read_instances
from query.shards.holding.file import ShardFile
from query.shards.holding.holder import Holder, StoreReader
from query.shards.holding.state import CopyUnusable
from query.shards.holding.store_view import StoreView
from query.shards.messages import Erase, Erased, Measure, Poll, Report, Scan, Scope, Unusable
from query.shards.pushdown.messages import CancelFragment, ContinueFragment, RunFragment
from query.shards.shard_map import INSTANCE_PREFIX
from query.shards.snapshot import store_index

if TYPE_CHECKING:
    from query.shards.holding.instance import InstanceCopy
    from query.shards.pushdown.serving import FragmentServer

STOP_S = 10.0


class HolderService:
    """Dispatches shard requests to this node's storage or to attached servers, opened on first use. Thread-safe."""

    def __init__(self, access: Access, folder: Path, key: bytes, node_id: str) -> None:
        self.access = access
        self.file = ShardFile(folder, key, access.spill.limits.free_bytes_min)
        self._store = StoreReader(access)
        self._own = Holder(node_id, self.file, access, self._store)
        self._lock = threading.Lock()
        self._instances: dict[str, tuple[Holder, InstanceCopy]] = {}  # by `Instance.id`
        self._fragments: FragmentServer | None = None

    @property
    def is_busy(self) -> bool:
        """Whether background work is running, so that the process must not end."""
        has_fragments = self._fragments is not None and self._fragments.is_busy
        return has_fragments or any(holder.is_busy for holder in self._holders())

    def answer(self, holder: str, request: object) -> object:
        """Return the response to a `HOLDER` message for this node or for `pg:NAME`. It blocks."""
        if isinstance(request, Erase):
            return self._erase(holder)
        found = self._find(holder)
        if isinstance(request, Poll):
            found.poll(request)
            return self.report(holder, request.ignore_after_s)
        if isinstance(request, Measure):
            return found.measure(request)
        try:
            if isinstance(request, Scan):
                return found.backend.scan(request, found.check)
            if found is self._own and isinstance(request, RunFragment | ContinueFragment | CancelFragment):
                return self._fragment_server().answer(request)
        except CopyUnusable as error:
            return error.response
        except DiskError as error:
            return Unusable(str(error))
        raise ProtocolError(f"holder {holder} does not take a request of type {type(request).__name__}")

    def report(self, holder: str, ignore_after_s: float = 0.0) -> Report:
        """Return the response to a `Poll`, without starting any work."""
        found = self._find(holder)
        since = self.access.open_transactions.oldest(self._read_index, ignore_after_s) if found is self._own else 0
        return found.report(since)

    def valid_rows(self, connection: apsw.Connection, scope: Scope, width: int) -> AbstractContextManager[str]:
        """Attach this node's file to a connection that is in no transaction, and hold one snapshot of it.

        The context's value is a query for `_id`, `_shard`, `_stamp` and the first `width` columns of the scope's rows,
        marked ones included. Cursors must be closed before the context ends.

        Raises:
            CopyUnusable: The copy is not valid for the scope. `answer` turns it into the response.
        """
        return self.file.attached(connection, scope, width, self._own.check)

    def wait(self, timeout_s: float) -> bool:
        """Wait for the background work, and return whether it has ended."""
        return all(holder.wait(timeout_s) for holder in self._holders())

    def close(self) -> None:
        if self._fragments is not None:
            self._fragments.close()
        holders = self._holders()
        for holder in holders:
            holder.stop()
        for holder in holders:
            if holder.wait(STOP_S):  # else the end of the process rolls its transaction back
                holder.backend.close()
        self._store.close()

    def _fragment_server(self) -> FragmentServer:
        from query.shards.pushdown.serving import FragmentServer

        with self._lock:
            self._fragments = self._fragments or FragmentServer(self.access.connect, self.valid_rows)
            return self._fragments

    def _find(self, holder: str) -> Holder:
        return self._own if holder == self._own.name else self._attached(holder)[0]

    def _holders(self) -> list[Holder]:
        with self._lock:
            return [self._own, *(holder for holder, _ in self._instances.values())]

    def _attached(self, holder: str) -> tuple[Holder, InstanceCopy]:
        """Return the holder for an instance as the catalog has it now, and close those of detached instances."""
        from query.shards.holding.instance import InstanceCopy

        with self._store.snapshot() as connection:
            instances = {INSTANCE_PREFIX + one.name: one for one in read_instances(connection) if one.role == HOLDER}
        with self._lock:
            for gone in self._instances.keys() - {one.id for one in instances.values()}:
                stopped, copy = self._instances.pop(gone)
                stopped.stop()
                copy.close()
            if (instance := instances.get(holder)) is None:
                raise UnavailableError(f"holder {holder} is neither this node nor an attached instance")
            if instance.id not in self._instances:
                copy = InstanceCopy(instance, self.access.instance_urls)
                self._instances[instance.id] = Holder(holder, copy, self.access, self._store), copy
            found = self._instances[instance.id]
            found[1].instance = instance
            return found

    def _erase(self, holder: str) -> Erased:
        found, copy = self._attached(holder)
        with self._store.snapshot() as connection:
            if StoreView(connection).map.assigned(holder) or not copy.instance.is_detaching:
                raise ConflictError(f"cannot drop the schema of holder {holder}", why="it is still in use")
        found.wait(STOP_S)
        copy.erase()
        return Erased()

    def _read_index(self) -> int:
        with self._store.snapshot() as connection:
            return store_index(connection)
