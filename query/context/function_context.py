"""The interfaces through which SQL functions use their session, beyond `query.context.settings.StatementContext`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Protocol

from mesh.dataclass import dataclass

if TYPE_CHECKING:
    from query.catalog.catalog import Catalog
    from query.catalog.definitions import EnumType
    from query.context.cursor import Cursor
    from query.prepared import Prepared
    from query.types import Value


@dataclass(frozen=True, slots=True)
class Activity:
    """A session's current state and statement, as shown in one row of `pg_stat_activity`."""

    process_number: int
    database: int
    user: str  # who has logged in
    application: str
    state: str  # active, idle, idle in transaction …
    began_us: int  # its transaction, as a stored timestamptz; 0: there is none
    statement_us: int
    statement: str  # the present one, or the last
    waits_for: str  # as `wait_event` calls it; "": nothing


class AdvisoryKey(Protocol):
    """The identity of an advisory lock (database and key), and whether it is shared or exclusive."""

    @property
    def database(self) -> int: ...
    @property
    def key(self) -> int: ...
    @property
    def is_pair(self) -> bool: ...
    @property
    def is_shared(self) -> bool: ...


class LockRow(Protocol):
    """A row of `pg_locks`; see `locking.advisory.messages.Listed`."""

    @property
    def pid(self) -> int: ...
    @property
    def is_granted(self) -> bool: ...
    @property
    def advisory(self) -> AdvisoryKey | None: ...
    @property
    def table(self) -> int: ...
    @property
    def mode(self) -> str: ...


class FunctionContext(Protocol):
    """The session operations available to SQL functions. Only `pause` and calls to the lock manager block.

    A function that uses more than the catalog and the parameters must be listed in `query.worker.eligibility`.
    """

    @property
    def catalog(self) -> Catalog:
        """As the statement that calls sees it."""

    @property
    def process_number(self) -> int:
        """That a cancel request names."""

    @property
    def statements(self) -> Mapping[str, Prepared]:
        """Those of PREPARE, and of the protocol's Parse, by name."""

    @property
    def cursors(self) -> Mapping[str, Cursor]:
        """Those of DECLARE, by name."""

    def parameter(self, name: str) -> str | None:
        """The value of a parameter, as SHOW has it; None: there is none of this name."""

    def all_parameters(self) -> Mapping[str, str]:
        """All of them by name: SHOW ALL."""

    def set_parameter(self, name: str, value: str | None, *, local: bool) -> str:
        """As SET; returns what SHOW would say then."""

    def for_privileges(self) -> Catalog:
        """The catalog with what is granted by now, whatever snapshot the transaction has."""

    def usable_sequences(self, role: str) -> set[int]:
        """Those that this role was found to be allowed to use, by the present catalog; for the caller to add to."""

    def next_value(self, sequence: int) -> int:
        """`nextval`; the session may have to fetch more, and begins the statement anew then."""

    def current_value(self, sequence: int) -> int | None:
        """The last one that `next_value` gave here; None: none yet. Of 0: which sequence was last."""

    def set_value(self, sequence: int, value: int, *, is_called: bool) -> int:
        """`setval`; the session has to wait for it, and begins the statement anew then."""

    def lock_row(self, table: int, row: int, stamp: int, strength: int, wait: str) -> bool:
        """A row that FOR UPDATE, or its like, has found: see
        `query.execution.concurrency.locked_rows.LockedRows.take`.
        """

    def rows_of_step(self, number: int) -> Iterable[tuple[Value, ...]]:
        """What a part of the statement under way has returned: see `query.bind.modifying_ctes`."""

    def last_value(self, sequence: int) -> int | None:
        """The last one that anybody may have been given; None: nobody has asked."""

    def private_sequence_state(self, sequence: int) -> tuple[int, bool] | None:
        """Return `last_value` and `is_called` of a temporary or uncommitted sequence, and None for any other."""

    def size_bytes(self, relation: int) -> int | None:
        """What a table without its indexes, or an index, takes on the disk; 0 means all databases. None: no such."""

    def last_change(self, table: int) -> int:
        """Return the index of the Raft entry that last changed a table's rows, as of the statement's snapshot."""

    def activities(self) -> Iterable[Activity]:
        """Of all sessions of this process, on which the others of the mesh have no say."""

    def cancel_other(self, process_number: int) -> bool:
        """`pg_cancel_backend`; False: there is no such session here."""

    def end_other(self, process_number: int) -> bool:
        """`pg_terminate_backend`, the same for the whole session."""

    def advisory_lock(self, key: int, is_pair: bool, *, is_shared: bool, is_session: bool, waits: bool) -> bool:
        """Take an advisory lock; False if the call does not wait, and another session has it."""

    def advisory_unlock(self, key: int, is_pair: bool, *, is_shared: bool) -> bool:
        """Release a session lock once; False if the session does not hold it."""

    def advisory_unlock_all(self) -> None:
        """Release all session locks."""

    def all_locks(self) -> Iterable[LockRow]:
        """List the locks that are held or awaited in the mesh."""

    def transaction_id(self, *, assign: bool) -> int | None:
        """Return the transaction's id. Without `assign` only a transaction that has written gets a new one."""

    def pause(self, seconds: float) -> None:
        """`pg_sleep`: the statement goes on after this time, or ends if it is cancelled."""


class ObjectNames(Protocol):
    """Converts between OIDs and object names for one session, and looks up its enum types."""

    def name_of(self, type_: int, number: int) -> str:
        """What a value of a reg… type looks like."""

    def number_of(self, type_: int, name: str) -> int:
        """What a text means as such a value; raises `SqlError` if there is no such object."""

    def enum(self, type_: int, *, newest: bool = False) -> EnumType | None:
        """Find an enum of the session's database; `newest` looks past the transaction's snapshot."""

    def is_new_label(self, type_: int, key: bytes) -> bool:
        """Return whether the session's transaction has added this label to an enum that existed before it."""
