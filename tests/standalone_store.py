"""A standalone SQL store without Raft, which applies entries immediately and in order."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from weakref import WeakSet

import apsw
import trio

from consensus.fsm.encrypted_sqlite import KEY_BYTES
from consensus.fsm.sqlite_part import SqlitePart
from consensus.fsm.sqlite_state import SqliteState
from consensus.ledger.ledger_entries import Refused, Result, decode_result, encode_result
from consensus.ledger.ledger_facts import Context
from consensus.replica.group_effects import Unfinished
from mesh.errors import FreecloudError, Kind, rebuild
from mesh.names import NodeId
from query.attached.urls import InstanceUrls
from query.shards.open_transactions import OpenTransactions
from query.spill.connections import Connections
from query.spill.files import Spill, SpillLimits
from query.store.catalog import FIRST_ENTRY
from query.store.entries import PART
from query.store.refusals import sql_error
from query.store.tables import STORE_TABLES, StoreTables
from tests.descriptors import close_after_test
from tests.in_process_holders import InProcessHolders

KEY = bytes(KEY_BYTES)
"""An all-zero encryption key. A standalone store is not meant for secret data."""


class StandaloneStore:
    """A SQL store in a local folder, without Raft. It implements `query.access.Access` for tests.

    A malformed entry raises its original exception instead of being refused, so that tests expose the proposer's bug.
    A store that a test creates is closed when that test ends.

    Args:
        holders: The number of nodes that hold shards. They run in this process, and rows reach them by `drain`.
    """

    def __init__(self, folder: Path, holders: int = 1) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        tables = partial(StoreTables, on_malformed=_raise)
        self.part = SqlitePart(PART, folder, partial(SqliteState, key=KEY, tables=STORE_TABLES), tables)
        with self.part.reading() as self._tables:
            path = self._tables.path
        self.spill = Spill(folder, SpillLimits())
        self._connections = Connections(path, KEY, self.spill)
        self.open_transactions = OpenTransactions()
        self.instance_urls = InstanceUrls()
        self.term = 1
        """The Raft term of subsequent entries. Tests set it to simulate a new epoch."""
        self._folder, self._holder_count = folder, holders
        self._holders: InProcessHolders | None = None
        self._holders_lock = threading.Lock()
        self._opened: WeakSet[apsw.Connection] = WeakSet()
        close_after_test(self.close)

    @property
    def holders(self) -> InProcessHolders:
        with self._holders_lock:
            if self._holders is None:
                self._holders = InProcessHolders(self, self.apply, self._folder / "shards", KEY, self._holder_count)
            return self._holders

    def drain(self) -> None:
        """Assign all shards to the in-process test nodes, and move committed rows to them. Blocks.

        Rows stay in this store while open transactions need them.
        """
        self.holders.drain()

    def step_shards(self) -> None:
        """Run one round of shard coordination: poll the shard nodes, then assign shards or record copy progress."""
        self.holders.step()

    def stop_holder(self, holder: str) -> None:
        self.holders.stop(holder)

    def start_holder(self, holder: str) -> None:
        self.holders.start(holder)

    def connect(self) -> apsw.Connection:
        connection = self._connections.connect()
        self._opened.add(connection)
        return connection

    def is_newest(self) -> bool:
        """Return True: without other replicas, this store is always up to date."""
        return True

    async def read_barrier(self, *, deadline: float) -> None:
        """Return immediately, because every proposed entry has already been applied."""
        await trio.lowlevel.checkpoint()

    def read_soon(
        self, read: Callable[[], None], *, deadline: float, tell: Callable[[FreecloudError | None], None]
    ) -> None:
        token = trio.lowlevel.current_trio_token()
        token.run_sync_soon(read)
        token.run_sync_soon(tell, None)

    async def age(self, *, deadline: float, is_proven: bool = False) -> float:
        """Return a staleness of zero, because there are no other replicas."""
        return 0.0

    async def propose(self, entry: bytes, *, deadline: float, takes_long: bool = False) -> str:
        await trio.lowlevel.checkpoint()
        return self.apply(entry)

    def propose_soon(
        self, entry: bytes, *, deadline: float, tell: Callable[[str | FreecloudError], None], is_blind: bool = False
    ) -> bool:
        trio.lowlevel.current_trio_token().run_sync_soon(self._apply_and_tell, entry, tell)
        return True

    def _apply_and_tell(self, entry: bytes, tell: Callable[[str | FreecloudError], None]) -> None:
        told: str | FreecloudError
        try:
            told = self.apply(entry)
        except FreecloudError as error:
            told = error
        tell(told)

    def apply(self, entry: bytes, time_ms: int = 0) -> str:
        """Apply an entry synchronously and return its result. Raise the SQL error if it is refused."""
        context = Context(max(self.part.applied, FIRST_ENTRY) + 1, self.term, time_ms, NodeId("alone"))
        result = decode_result(encode_result(self._run(entry, context)))
        if isinstance(result, Refused):
            raise sql_error(rebuild(result.code, Kind(result.kind), result.what, result.why, result.hint))
        return result.detail

    def _run(self, entry: bytes, context: Context) -> Result:
        while True:
            if self.part.is_checkpoint_overdue:  # on a real node, a background thread does the checkpoint
                self.part.checkpoint()
            with suppress(Unfinished):
                return self.part.run(entry, context)

    def close(self) -> None:
        """Close the store's file, the in-process shard nodes, and the connections that sessions still have."""
        with self._holders_lock:
            holders, self._holders = self._holders, None
        if holders is not None:
            holders.close()
        for connection in list(self._opened):
            connection.close(force=True)
        self.part.close_file()


def _raise(error: Exception) -> None:
    raise error
