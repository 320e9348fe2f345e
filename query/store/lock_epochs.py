"""Refuses commits whose locks may have been granted twice because the SQL lock manager changed.

Locks exclude each other only within one lock epoch: a lock manager's period in charge, with a random id that the stored
data calls a tenure. If two transactions held locks on a table at the same time in different epochs, the second to
commit is refused. See docs/design/sql.md.

A part-time node holds its locks in a *sub-epoch* of the manager's epoch, which is revoked alone when the node falls
asleep. So only its own commits are refused.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.fsm.sqlite_state import SqliteState
from mesh.dataclass import dataclass
from query.store.entries import NO_TENURE, SQL, Reliance
from query.store.refusals import stale

SUB_EPOCHS = 2**20
"""A lock manager's epoch is a multiple of this."""

REVOKED = -1
"""The sub-epoch of a part-time node's transaction that has lost its locks. It is never valid."""

REVOKED_MAX = 1000
"""Revocations that are remembered. A sleeping node's commit expires long before so many others follow."""

_CREATE_REVOKED = "CREATE TABLE IF NOT EXISTS revoked_tenures (tenure INTEGER PRIMARY KEY, entry INTEGER) STRICT"
_FORGET_REVOKED = f"""DELETE FROM revoked_tenures WHERE entry <
    (SELECT entry FROM revoked_tenures ORDER BY entry DESC LIMIT 1 OFFSET {REVOKED_MAX - 1})"""

_CREATE = """CREATE TABLE IF NOT EXISTS tenures (oid INTEGER PRIMARY KEY, tenure INTEGER NOT NULL,
    entry INTEGER NOT NULL, other INTEGER NOT NULL) STRICT"""
"""Creates the table of each SQL table's last locking commit, and the last one from a different lock epoch.

A negative oid tracks commits that referenced the table by foreign key. The first entry that needs this table creates
it, so that nodes of all versions have the same tables until then.
"""

_NOT_OWN = f"iif(tenure = ?2 AND tenure != {NO_TENURE}, other, entry)"
_IS_OVERTAKEN = f"SELECT 1 FROM tenures WHERE oid = ?1 AND {_NOT_OWN} > ?3"
_NOTE = f"UPDATE tenures SET other = {_NOT_OWN}, tenure = ?2, entry = ?3 WHERE oid = ?1"
_FORGET_DROPPED = "DELETE FROM tenures WHERE abs(oid) NOT IN (SELECT oid FROM changed)"


@SQL.message("sql.revoke-locks")
@dataclass(frozen=True, slots=True)
class RevokeLocks:
    """A Raft log entry that ends a part-time node's sub-epoch, before the lock manager passes its locks on."""

    tenure: int


def sub_epoch(tenure: int, tunnel: int) -> int:
    """Return the sub-epoch of a part-time node's connection to the lock manager. It is negative."""
    return -(tenure + tunnel % SUB_EPOCHS)


class LockEpochs:
    """Detects commits whose locks were granted twice, by the old and the new lock manager around a failover.

    For each table, it stores the epoch of the lock manager that granted the latest commit's locks.
    """

    def __init__(self, state: SqliteState) -> None:
        self._state = state

    def rely(self, reliance: Reliance, index: int) -> None:
        """Record the tables that a committing transaction locked.

        Raise `NotApplied` if a conflicting transaction committed meanwhile with locks from another lock manager.
        """
        if reliance.tenure < 0:
            reliance = replace(reliance, tenure=self._epoch_of(reliance.tenure))
        state, tenure, locked, referred = self._state, reliance.tenure, reliance.locked, reliance.referred
        state.run(_CREATE)
        against = (*locked, *referred, *(-oid for oid in locked)) if reliance.since else ()
        if any(self._is_overtaken(oid, reliance) for oid in against):
            raise stale("Another transaction was given its locks by another keeper.")
        new = []
        for oid in (*locked, *(-oid for oid in referred)):
            state.run(_NOTE, (oid, tenure, index))
            if not state.connection.changes():
                new.append((oid, tenure, index))
        if new:
            state.run(_FORGET_DROPPED)
            state.run_each("INSERT INTO tenures VALUES (?, ?, ?, 0)", new)

    def revoke(self, entry: RevokeLocks, index: int) -> None:
        self._state.run(_CREATE_REVOKED)
        self._state.run("INSERT OR REPLACE INTO revoked_tenures VALUES (?, ?)", (entry.tenure, index))
        self._state.run(_FORGET_REVOKED)

    def _epoch_of(self, sub: int) -> int:
        """Return the epoch that a sub-epoch belongs to. Raise `NotApplied` if it was revoked."""
        self._state.run(_CREATE_REVOKED)
        if sub == REVOKED or self._state.row("SELECT 1 FROM revoked_tenures WHERE tenure = ?", (sub,)):
            raise stale("This part-time node lost its connection to the leader, and the transaction its locks.")
        return -sub // SUB_EPOCHS * SUB_EPOCHS

    def _is_overtaken(self, oid: int, reliance: Reliance) -> bool:
        return self._state.row(_IS_OVERTAKEN, (oid, reliance.tenure, reliance.since)) is not None
