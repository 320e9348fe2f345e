"""Rebuilds the indexes that were built with another version of ICU or of the C library, before clients use them.

Such an index can miss rows and admit duplicates. An upgrade can change ICU, and a promotion or a recovery can change
the C library, so each PostgreSQL process checks every database when it becomes the primary.
Queries also miss a row that the new order assigns to another partition, so such rows are moved.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import field
from math import inf

import trio

from daemon.postgres import collation_queries as queries
from daemon.postgres.context import PostgresContext
from daemon.postgres.sessions import Session
from mesh.backoff import Backoff
from mesh.dataclass import dataclass
from mesh.errors import FreecloudError
from query.errors import SqlError
from scheduler.postgres.model import TEXT_CHARACTERS_MAX, IndexPhase, IndexState

CHECKS_MAX, REBUILDS_MAX = 4, 2
QUERY_S, REBUILD_S = 60.0, 6 * 3600.0
LOOK_AGAIN_S, RETRY_S_MAX = 5.0, 60.0

PAUSE_FACTOR = 50
"""A rebuild locks its table, so a failed one is repeated only after this multiple of the time that it took."""

STATES_MAX = 20
DUPLICATES = ("23505", "23P01")
NO_DATABASE, CHECK_VIOLATION = "3D000", "23514"
MISFIT = "no partition accepts them; add a DEFAULT partition, or correct the check that they violate"


@dataclass(slots=True)
class _Check:
    """The progress in one database."""

    name: str
    state: IndexState | None  # None when its indexes are in order
    is_open: bool = False  # for clients
    collations: str | None = None  # the oids of the changed ones, as an array; None until they are known
    files: str = ""  # of the indexes that used them at that time
    tables: list[str] = field(default_factory=list)  # the oids of the partitioned tables whose rows may be misplaced
    retry_at: float = -inf
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


class CollationChecks:
    """The checks of one PostgreSQL process.

    Args:
        session: Logs in to one of its databases as the superuser.
    """

    def __init__(
        self, context: PostgresContext, session: Callable[[str], AbstractAsyncContextManager[Session]]
    ) -> None:
        self._context, self._session = context, session
        self._checks: dict[tuple[str, int], _Check] = {}  # by the database's name and time of creation
        self._checking, self._rebuilding = trio.CapacityLimiter(CHECKS_MAX), trio.CapacityLimiter(REBUILDS_MAX)

    def holds(self, name: str) -> bool:
        """Check whether the clients of a database must wait. After a failed rebuild they do not."""
        database = self._context.core.ledger.state.postgres.databases.get(name)
        check = None if database is None else self._checks.get((name, database.created_ms))
        return database is not None and (check is None or not check.is_open)

    def states(self) -> tuple[IndexState, ...]:
        """Describe the databases whose indexes are not known to be in order, beginning with those that hold clients."""
        states = []
        for name, database in self._context.core.ledger.state.postgres.databases.items():
            check = self._checks.get((name, database.created_ms))
            states.append(IndexState(name) if check is None else check.state)
        order = (IndexPhase.REBUILDING, IndexPhase.CHECKING, IndexPhase.DUPLICATES, IndexPhase.FAILED)
        return tuple(sorted(filter(None, states), key=lambda each: order.index(each.phase))[:STATES_MAX])

    async def run(self) -> None:
        """Check each database once, including new ones, which inherit outdated versions from their template."""
        wait = self._context.core.change_signal.reader()
        async with trio.open_nursery() as nursery:
            while True:
                databases = self._context.core.ledger.state.postgres.databases.values()
                keys = {(each.name, each.created_ms) for each in databases}
                for key in self._checks.keys() - keys:
                    self._checks.pop(key).scope.cancel()
                for key in sorted(keys - self._checks.keys()):
                    self._checks[key] = _Check(key[0], IndexState(key[0]))
                    nursery.start_soon(self._repair, self._checks[key])
                await wait(inf)

    async def _repair(self, check: _Check) -> None:
        backoff = Backoff(LOOK_AGAIN_S, RETRY_S_MAX)
        with check.scope:
            while True:
                try:
                    if await self._attempt(check, backoff):
                        check.state, check.is_open = None, True
                        return
                except (FreecloudError, trio.TooSlowError) as error:
                    why = (str(error) or "timed out")[:TEXT_CHARACTERS_MAX]
                    # A recovery can lack a database, which is then created again.
                    is_missing = isinstance(error, SqlError) and error.sqlstate == NO_DATABASE
                    check.state = None if is_missing else IndexState(check.name, IndexPhase.FAILED, why=why)
                check.is_open = True
                await trio.sleep(LOOK_AGAIN_S)

    async def _attempt(self, check: _Check, backoff: Backoff) -> bool:
        """Rebuild what is left and due. Return whether the database is in order now."""
        async with self._checking, self._session(check.name) as session:
            with trio.fail_after(QUERY_S):
                indexes = await _outdated_indexes(session, check)
        if not (indexes or check.tables):
            return True
        if trio.current_time() < check.retry_at:
            return False
        if indexes and not check.is_open:
            check.state = IndexState(check.name, IndexPhase.REBUILDING, indexes[0], len(indexes))
        async with self._rebuilding, self._session(check.name) as session:
            began = trio.current_time()
            check.retry_at = began + RETRY_S_MAX
            with trio.fail_after(REBUILD_S):
                failure = await self._rebuild(session, check, indexes) if indexes else None
                misplaced = await self._move_rows(check)
                failure = failure or misplaced
                now = trio.current_time()
                check.retry_at = now + max(backoff.failed(), PAUSE_FACTOR * (now - began))
                if failure is not None:
                    check.state = failure
                return failure is None and not await _outdated_indexes(session, check)

    async def _rebuild(self, session: Session, check: _Check, indexes: list[str]) -> IndexState | None:
        """Rebuild each index in a transaction of its own. Describe the first that fails."""
        core, failures = self._context.core, []
        if core.headroom.is_data_disk_full():
            return IndexState(check.name, IndexPhase.FAILED, indexes[0], len(indexes), "the disk is full")
        await _limit_waits(session, check)
        for index in indexes:
            try:
                await session.script(f"REINDEX INDEX {index}")
            except SqlError as error:
                if error.sqlstate.startswith(("08", "57P")):
                    raise
                failures.append((index, error))
        if rebuilt := len(indexes) - len(failures):
            text = f"rebuilt {rebuilt} index{'es' * (rebuilt > 1)} of {check.name}, because a collation has changed"
            core.events.add("postgres.reindexed", text)
        if not failures:
            return None
        index, first = failures[0]
        phase = IndexPhase.DUPLICATES if first.sqlstate in DUPLICATES else IndexPhase.FAILED
        return IndexState(check.name, phase, index, len(failures), _cause(first))

    async def _move_rows(self, check: _Check) -> IndexState | None:
        """Move misplaced rows, each table in a transaction of its own. Describe the first that fails."""
        failures = []
        for table in list(check.tables):
            async with self._session(check.name) as session:  # a new one, because the owner's functions can change it
                await _limit_waits(session, check)
                if failure := await self._move_rows_of(session, check.name, table):
                    failures.append(failure)
                else:
                    check.tables.remove(table)
        return IndexState(check.name, IndexPhase.FAILED, why=failures[0][:TEXT_CHARACTERS_MAX]) if failures else None

    async def _move_rows_of(self, session: Session, database: str, table: str) -> str:
        """Return why the rows of the table with this oid cannot be moved, or "" if it is in order or gone."""
        if not (found := await session.rows(queries.TABLE_AND_OWNER, table)):
            return ""
        ((name, owner),) = found
        try:
            await session.script(f"{queries.BEGIN_MOVE}; ALTER FUNCTION pg_temp.move_rows OWNER TO {owner}")
            moved = await session.value("SELECT pg_temp.move_rows($1::oid)", table)
            await session.script(queries.END_MOVE)
        except SqlError as error:
            if error.sqlstate.startswith(("08", "57P")):
                raise
            cause = MISFIT if error.sqlstate == CHECK_VIOLATION else _cause(error)
            return f"queries can miss rows of {name} that are in the wrong partition: {cause}"
        if moved != "0":
            text = f"moved rows of {name} in {database} to other partitions, because a collation has changed"
            self._context.core.events.add("postgres.reindexed", text)
        return ""


async def _limit_waits(session: Session, check: _Check) -> None:
    await session.script(f"SET synchronous_commit = local; SET lock_timeout = '{1 if check.is_open else 60}s'")


def _cause(error: SqlError) -> str:
    """Describe an error for anyone who may read `status`. That of an app's own function can quote rows."""
    return error.what[:TEXT_CHARACTERS_MAX] if error.sqlstate.startswith(("5", "XX")) else f"error {error.sqlstate}"


async def _outdated_indexes(session: Session, check: _Check) -> list[str]:
    """Name the indexes that nobody has rebuilt or dropped yet. If no work is left, record the new versions."""
    # A failover that loses a rebuild also loses the later record of the versions, so neither waits for the standby.
    await session.script("SET synchronous_commit = local")
    if check.collations is None:
        if collations := await session.value(queries.CHANGED_COLLATIONS):
            check.files = await session.value(queries.DEPENDENT_INDEXES, collations)
            check.tables = [str(oid) for (oid,) in await session.rows(queries.DEPENDENT_TABLES, collations)]
        if check.files or check.tables:
            await session.rows(queries.MARK_CHANGED, collations)
        check.collations = collations
    names = [str(name) for (name,) in await session.rows(queries.NOT_REBUILT, check.files or "{}")]
    if check.collations and not (names or check.tables):
        await session.rows(queries.REFRESH, check.collations)
    return names
