"""The leases under which nodes hold advisory locks, and the counter of transaction ids.

The lock manager revokes a node's lease in the Raft log before it grants that node's locks to anyone else. A session
that holds an advisory lock names its lease in every commit, so it cannot commit once another session has the lock.
"""

from __future__ import annotations

from consensus.fsm.sqlite_state import SqliteState
from mesh.dataclass import dataclass
from query.store.entries import SQL
from query.store.refusals import stale

FIRST_ID = 3
"""PostgreSQL reserves the lower transaction ids."""

IS_VALID = "SELECT 1 FROM lock_leases WHERE lease = ?"

# The first entry that needs a table creates it, so that nodes of all versions have the same tables until then.
_CREATE_LEASES = "CREATE TABLE IF NOT EXISTS lock_leases (lease INTEGER PRIMARY KEY) STRICT"
_CREATE_IDS = "CREATE TABLE IF NOT EXISTS transaction_ids (id INTEGER PRIMARY KEY, next INTEGER NOT NULL) STRICT"


@SQL.message("sql.lock-leases")
@dataclass(frozen=True, slots=True)
class SetLeases:
    """Revokes all advisory-lock leases not in `kept`, adds new ones, and reserves transaction ids.

    Keeping a revoked lease does not restore it. So all valid leases belong to one lock manager, even if a former
    leader's entry arrives late. The result is the first reserved id.
    """

    kept: tuple[int, ...]
    added: tuple[int, ...]  # random, positive, and never added twice
    ids: int


def set_leases(state: SqliteState, entry: SetLeases) -> str:
    """Apply an entry that revokes and adds advisory-lock leases and reserves transaction ids; return the first id."""
    state.run(_CREATE_LEASES)
    state.run(_CREATE_IDS)
    revoked = [row for row in state.rows("SELECT lease FROM lock_leases") if row[0] not in entry.kept]
    state.run_each("DELETE FROM lock_leases WHERE lease = ?", revoked)
    state.run_each("INSERT OR IGNORE INTO lock_leases VALUES (?)", [(lease,) for lease in entry.added])
    (first,) = state.row("SELECT next FROM transaction_ids") or (FIRST_ID,)
    state.run("INSERT OR REPLACE INTO transaction_ids VALUES (0, ? + ?)", (first, max(entry.ids, 0)))
    return str(first)


def check_lease(state: SqliteState, lease: int) -> None:
    """Refuse a commit if the lease under which its session held advisory locks was revoked.

    A commit carries the lease id in its read set, negated, in place of a table oid.
    """
    state.run(_CREATE_LEASES)
    if state.row(IS_VALID, (lease,)) is None:
        raise stale("The session's advisory locks were lost.")
