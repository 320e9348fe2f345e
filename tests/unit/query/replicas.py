"""Several nodes in one process: each has the real tables and applies one log at its own pace.

What a daemon would do for its sessions may fail at each step, as it does when a leader is lost: before anything has
happened, or when nobody can tell any more whether it has.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path

import apsw
import trio

from mesh.errors import FreecloudError, NoQuorumError, OutcomeUnknown
from query.shards.open_transactions import OpenTransactions
from tests.descriptors import close_after_test
from tests.in_process_holders import InProcessHolders
from tests.standalone_store import KEY, StandaloneStore

STEPS_MAX = 4
"""That others may take before a call goes on."""


class AllTransactions(OpenTransactions):
    """The open transactions of all nodes. As with a leader's poll, a node that lags holds the horizon back."""

    def __init__(self, replicas: Sequence[Replica]) -> None:
        super().__init__()
        self._replicas = replicas

    def oldest(self, read_index: Callable[[], int], ignore_after_s: float = 0.0) -> int:
        return min(super().oldest(read_index, ignore_after_s), *(replica.index for replica in self._replicas))


class Log:
    """What was agreed on, in its order."""

    def __init__(self, rng: random.Random, fault: float, holders: int = 1) -> None:
        self.entries: list[bytes] = []
        self._rng = rng
        self.fault = fault
        """How likely each step fails."""
        self.unanswered = ""
        """Entries of this kind are agreed on, and nobody is told."""
        self.replicas: list[Replica] = []
        self.holder_count = holders
        self.open_transactions = AllTransactions(self.replicas)

    def catch_up_all(self) -> None:
        for replica in self.replicas:
            replica.catch_up(len(self.entries))

    async def pause(self) -> None:
        """Let others go on."""
        for _ in range(self._rng.randrange(STEPS_MAX)):
            await trio.lowlevel.checkpoint()

    def is_lost(self) -> bool:
        """Whether the leader goes just now."""
        return self._rng.random() < self.fault


class Replica:
    """A node, as its sessions have it: see `query.access.Access`."""

    def __init__(self, folder: Path, log: Log) -> None:
        self._log = log
        self._store = StandaloneStore(folder)
        self.spill = self._store.spill
        self.age_s = 0.0
        self.may_lease = True
        """If not, as on a follower, every statement needs a read barrier."""
        self._results: list[str | FreecloudError] = []
        self._folder = folder
        self._holders: InProcessHolders | None = None
        self.open_transactions, self.instance_urls = log.open_transactions, self._store.instance_urls
        log.replicas.append(self)

    @property
    def first(self) -> Replica:
        """The node whose store the holders of shards follow."""
        return self._log.replicas[0]

    @property
    def holders(self) -> InProcessHolders:
        first = self.first
        if first._holders is None:
            first._holders = InProcessHolders(first, first._lead, first._folder / "shards", KEY, self._log.holder_count)
            close_after_test(first._holders.close)
        return first._holders

    def _lead(self, entry: bytes) -> str:
        self._log.entries.append(entry)
        return self._result_of(len(self._log.entries))

    def drain(self) -> None:
        self._log.catch_up_all()
        self.holders.drain()

    def step_shards(self) -> None:
        self.first.catch_up(len(self._log.entries))
        self.holders.step()

    @property
    def index(self) -> int:
        return self._store.part.applied

    def connect(self) -> apsw.Connection:
        return self._store.connect()

    @property
    def applied(self) -> int:
        return len(self._results)

    def is_newest(self) -> bool:
        return self.may_lease and len(self._results) == len(self._log.entries)

    async def read_barrier(self, *, deadline: float) -> None:
        newest = len(self._log.entries)
        await self._log.pause()
        if self._log.is_lost():
            raise NoQuorumError("no leader could prove in time that it leads")
        self.catch_up(newest)

    def read_soon(
        self, read: Callable[[], None], *, deadline: float, tell: Callable[[FreecloudError | None], None]
    ) -> None:
        async def confirm() -> None:
            try:
                await self.read_barrier(deadline=deadline)
            except FreecloudError as error:
                tell(error)
            else:
                read()
                tell(None)

        trio.lowlevel.spawn_system_task(confirm)

    async def age(self, *, deadline: float, is_proven: bool = False) -> float:
        return self.age_s

    async def propose(self, entry: bytes, *, deadline: float, takes_long: bool = False) -> str:
        await self._log.pause()
        if self._log.is_lost():
            raise NoQuorumError("no leader could be reached")
        if self._log.is_lost():
            raise OutcomeUnknown("the leader was lost before it had told others")
        self._log.entries.append(entry)
        index = len(self._log.entries)
        await self._log.pause()
        if self._log.is_lost() or (self._log.unanswered and self._log.unanswered.encode() in entry[:20]):
            raise OutcomeUnknown("the leader was lost before it had answered")
        return self._result_of(index)

    def _result_of(self, index: int) -> str:
        self.catch_up(index)
        result = self._results[index - 1]
        if isinstance(result, FreecloudError):
            raise result
        return result

    def propose_soon(
        self, entry: bytes, *, deadline: float, tell: Callable[[str | FreecloudError], None], is_blind: bool = False
    ) -> bool:
        async def propose() -> None:
            try:
                tell(await self.propose(entry, deadline=deadline))
            except FreecloudError as error:
                tell(error)

        trio.lowlevel.spawn_system_task(propose)
        return True

    def catch_up(self, index: int) -> None:
        """Apply what was agreed on up to this entry."""
        for entry in self._log.entries[len(self._results) : index]:
            try:
                self._results.append(self._store.apply(entry))
            except FreecloudError as error:
                self._results.append(error)

    def everything(self) -> dict[str, Sequence[tuple[object, ...]]]:
        """All rows of all tables, with their numbers and stamps."""
        with closing(self.connect()) as connection:
            names = [
                str(name) for (name,) in connection.execute("SELECT name FROM store.sqlite_schema WHERE type = 'table'")
            ]
            return {name: connection.execute(f"SELECT * FROM {name} ORDER BY 1").fetchall() for name in names}
