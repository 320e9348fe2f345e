"""What the ledger carries for the SQL tables: a transaction's rows, with what they were computed from.

See decisions/certified-rows.md for why, and `query.definitions` for what the catalog's objects are.
"""

from __future__ import annotations

from mesh.dataclass import dataclass
from mesh.versioned import Codec

PART = "sql"
"""The part's name in the ledger."""

FEATURE_LEVEL = 7
"""An older program stops at the first entry about these tables (rule T6)."""

TOGETHER_LEVEL = 8
"""One that knows them stops at the first `Together`."""

DEFINITIONS_LEVEL = 10
"""Before it, nobody can read a table's definition as it is written now."""

BEHIND = "feature.behind"
"""The code of the error that says so."""

CATALOG = 0
"""Stands for the catalog where a table's number is told."""

SQL = Codec()
"""Of entries: each is one message of the ledger."""


@dataclass(frozen=True, slots=True)
class ObjectChange:
    """An object of the catalog is made, gets another definition, or goes."""

    oid: int
    before: int  # the entry that the definition is from which this one replaces; 0: there was none
    definition: bytes  # as `definitions.CATALOG` writes it; b"": it goes, with all that a table holds


@dataclass(frozen=True, slots=True)
class TableChanges:
    """Rows of one table, as msgpack of lists: quick to make and to read, and never looked into by anybody else."""

    table: int
    definition: int  # the entry that the definition is from with which these were computed; 0: from this very one
    columns: tuple[int, ...]  # whose values follow; an inserted row has NULL in the others, an updated one keeps them
    inserted: bytes = b""  # [[value, …], …]; their numbers are given out when they are applied, in this order
    updated: bytes = b""  # [[row, stamp, value, …], …]: which row, and the entry that it was last changed by
    deleted: bytes = b""  # [[row, stamp], …]
    emptied: bool = False  # TRUNCATE: all rows go first, whatever they are


@dataclass(frozen=True, slots=True)
class TableRead:
    """A table that must not have changed since it was read, for SERIALIZABLE."""

    table: int  # or `CATALOG`
    changed: int  # the last entry that had changed its rows then


@dataclass(frozen=True, slots=True)
class SequenceAt:
    """Where a sequence stands when the transaction is over: it was made, or restarted, by it."""

    sequence: int
    value: int
    is_called: bool  # the next value is the one behind it


@SQL.message("sql.commit")
@dataclass(frozen=True, slots=True)
class Commit:
    """A whole transaction; it is applied or refused as one."""

    objects: tuple[ObjectChange, ...]
    tables: tuple[TableChanges, ...]
    reads: tuple[TableRead, ...] = ()
    staged: bytes = b""  # the pieces that `Stage` sent before belong to it, and come first
    sequences: tuple[SequenceAt, ...] = ()


@SQL.message("sql.stage")
@dataclass(frozen=True, slots=True)
class Stage:
    """A piece of a transaction that is too large for one entry; nobody sees it before its `Commit`."""

    transaction: bytes  # 16 random bytes
    number: int  # 0, 1, 2 …
    tables: tuple[TableChanges, ...]


@SQL.message("sql.together")
@dataclass(frozen=True, slots=True)
class Together:
    """Entries that one node had ready at the same time: each is applied, or refused, as if it had come alone.

    Its `Done` has a line for each of them, in their order: the `detail` of its own, or `REFUSED`. Why it was refused is
    told to whoever proposes it alone: it has changed nothing.
    """

    entries: tuple[bytes, ...]


REFUSED = "refused"


@SQL.message("sql.reserve")
@dataclass(frozen=True, slots=True)
class Reserve:
    """So many of a sequence's next values, for this proposer alone; its `Done` says "FIRST LAST", or "FIRST FIRST"."""

    sequence: int  # 0: numbers for objects of the catalog
    count: int


@SQL.message("sql.set-sequence")
@dataclass(frozen=True, slots=True)
class SetSequence:
    """`setval`, and ALTER SEQUENCE … RESTART."""

    sequence: int
    value: int
    is_called: bool  # the next value is the one behind it


def level_of(payload: bytes) -> int:
    """The feature level that an entry needs which goes alone."""
    head, no_objects, _ = SQL.encode(Commit((), ())).partition(b"\x90")  # msgpack's empty list; the rest may be large
    defines = payload.startswith(head) and not payload.startswith(head + no_objects)
    return DEFINITIONS_LEVEL if defines else FEATURE_LEVEL
