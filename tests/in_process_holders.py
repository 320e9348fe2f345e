"""Simulate several shard-storing nodes in one process, for a database without a cluster (`tests.standalone_store`).

Each runs the real storage code on its own file. Only the transport and the leader's shard placement are simplified.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path

from mesh.errors import DeadlineError, UnreachableError
from query.access import Access
from query.attached.instances import HOLDER as HOLDER_ROLE
from query.attached.instances import read_instances
from query.errors import SqlUnavailable
from query.shards.holding.file import ShardFile
from query.shards.holding.service import HolderService
from query.shards.messages import HOLDER, Poll, Report
from query.shards.shard_map import INSTANCE_PREFIX, ShardMap, reported
from query.shards.snapshot import MORE_TO_TRIM, has_shards, read_map, store_index
from query.shards.transitions import Advance, Assign, Assignment
from query.store.entries import SQL

COPIES = 3
THREADS = 8
WORK_S = 600.0

QUIET_ROUNDS = 2
"""A change leaves the buffer in two rounds: the horizon passes it, and then the floor."""


class InProcessHolders:
    """Simulates shard-storing nodes (`node-1`, `node-2`, …) in this process, and delivers shard requests to them.

    It implements the `Holders` transport, and also reaches external PostgreSQL servers that store shards.

    Args:
        apply: Applies an entry to the store.
    """

    local = "node-1"

    def __init__(self, access: Access, apply: Callable[[bytes], str], folder: Path, key: bytes, count: int) -> None:
        self.ids = [f"node-{number}" for number in range(1, count + 1)]
        self.reports: dict[str, Report] = {}
        """Those of the last round."""
        self._access, self._apply, self._folder, self._key = access, apply, folder, key
        self._stopped: set[str] = set()
        self._pool = ThreadPoolExecutor(THREADS, "holders")
        self._for_instances = HolderService(access, folder, key, "")
        self._services: dict[str, HolderService] = {}
        for holder in self.ids:
            self.start(holder)

    @property
    def local_file(self) -> ShardFile | None:
        service = self._services.get(self.local)
        return None if service is None else service.file

    def folder_of(self, holder: str) -> Path:
        return self._folder / holder

    def service(self, holder: str) -> HolderService:
        """Return the service that answers for a holder. Raises UnreachableError if the holder is stopped."""
        found = self._for_instances if holder.startswith(INSTANCE_PREFIX) else self._services.get(holder)
        if found is None or holder in self._stopped:
            raise UnreachableError(f"holder {holder} is stopped")
        return found

    def ask(self, holder: str, request: object, timeout_s: float) -> Future[object]:
        return self._pool.submit(self._answer, holder, request)

    def _answer(self, holder: str, request: object) -> object:
        response = self.service(holder).answer(holder, HOLDER.decode(HOLDER.encode(request)))
        return HOLDER.decode(HOLDER.encode(response))

    def stop(self, holder: str) -> None:
        self._stopped.add(holder)
        if holder in self._services:
            self._services.pop(holder).close()

    def start(self, holder: str) -> None:
        """Start a stopped holder, or a new node without shards."""
        self._stopped.discard(holder)
        if not holder.startswith(INSTANCE_PREFIX) and holder not in self._services:
            self._services[holder] = HolderService(self._access, self.folder_of(holder), self._key, holder)
            self.ids += [holder] * (holder not in self.ids)

    def close(self) -> None:
        for service in (*self._services.values(), self._for_instances):
            service.close()
        self._pool.shutdown()

    def map(self) -> ShardMap:
        with closing(self._access.connect()) as connection:
            return read_map(connection) if has_shards(connection) else ShardMap()

    def move(self, shards: Iterable[int], target: Iterable[str]) -> None:
        """Begin to move shards to these holders. Later rounds finish the move."""
        current, wanted = self.map(), tuple(target)
        moves = {shard: (tuple(current.ids(current.place(shard).holders)), wanted) for shard in shards}
        self._apply(SQL.encode(Assign(current.version, _assignments(moves))))

    def drain(self) -> None:
        """Run rounds until all that open transactions and stopped holders allow has left the buffer."""
        quiet = 0
        while quiet < QUIET_ROUNDS:
            quiet = 0 if self.step() else quiet + 1

    def step(self) -> bool:
        """Poll every holder, wait for its work, and apply one entry. Return whether that entry moved shards."""
        with closing(self._access.connect()) as connection:
            if not has_shards(connection):
                return False
            current, instances = read_map(connection), read_instances(connection)
            since = self._access.open_transactions.oldest(lambda: store_index(connection))
        attached = {INSTANCE_PREFIX + one.name: one for one in instances if one.role == HOLDER_ROLE}
        candidates = self.ids + [name for name, one in attached.items() if not one.is_detaching]
        self.reports = self._poll([*self.ids, *attached], current)
        copied = tuple(reported(current, name, one.as_of, one.complete) for name, one in self.reports.items())
        if moves := _moves(current, self.reports, candidates):
            self._apply(SQL.encode(Assign(current.version, _assignments(moves), copied)))
            return True
        result = self._apply(SQL.encode(Advance(current.version, since, copied)))
        while result == MORE_TO_TRIM:
            result = self._apply(SQL.encode(Advance(self.map().version, 0, ())))
        return False

    def _poll(self, holders: list[str], current: ShardMap) -> dict[str, Report]:
        reports = {}
        for holder in holders:
            with suppress(UnreachableError, SqlUnavailable):
                service = self.service(holder)
                service.answer(holder, Poll(current.version, current.horizon))
                if not service.wait(WORK_S):
                    raise DeadlineError(f"holder {holder} has not finished its work in {WORK_S:.0f} s")
                if (report := service.report(holder)).version == current.version:
                    reports[holder] = report
        return reports


Move = tuple[tuple[str, ...], tuple[str, ...]]
"""The holders and the target."""


def _moves(current: ShardMap, reports: Mapping[str, Report], candidates: list[str]) -> dict[int, Move]:
    """Place the shards that have no holder, finish the moves that are complete, and replace lost copies."""
    complete = {name: frozenset(report.complete) for name, report in reports.items()}
    pinned, moves = current.pinned(), dict[int, Move]()
    for shard, place in current.all_places().items():
        holders, target = tuple(current.ids(place.holders)), tuple(current.ids(place.target))
        has = {name for name in holders + target if shard in complete.get(name, ())}
        kept = tuple(name for name in holders if name in has or name not in complete)
        if target and has.issuperset(target):
            moves[shard] = target, ()
        elif kept != holders and has.intersection(kept):
            moves[shard] = kept, target or holders
        elif not target and shard in pinned and set(holders) != set(pinned[shard]):
            moves[shard] = holders, pinned[shard]
        elif not holders and not target:
            ring = (candidates[(shard + copy) % len(candidates)] for copy in range(min(COPIES, len(candidates))))
            moves[shard] = tuple(sorted(ring)), ()
    return moves


def _assignments(moves: Mapping[int, Move]) -> tuple[Assignment, ...]:
    grouped: dict[Move, list[int]] = {}
    for shard, move in moves.items():
        grouped.setdefault(move, []).append(shard)
    return tuple(Assignment(tuple(shards), *move) for move, shards in grouped.items())
