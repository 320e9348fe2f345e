"""Syntax nodes for session commands: transaction control, settings, cursors and COPY.

`at` is the node's character offset in the SQL text.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from query.parse.tree import Delete, Expression, Insert, Query, TypeName, Update

if TYPE_CHECKING:
    from query.parse.definition_tree import CreateTableAs

Names = tuple[str, ...]

# --- transactions ---------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Modes:
    """Transaction modes: isolation level, READ ONLY and DEFERRABLE. An unspecified mode is "" or None."""

    isolation: str = ""  # read uncommitted, read committed, repeatable read, serializable
    read_only: bool | None = None
    deferrable: bool | None = None


@dataclass(frozen=True, slots=True)
class Begin:
    modes: Modes
    at: int
    is_start: bool = False  # START TRANSACTION: its tag is another


@dataclass(frozen=True, slots=True)
class Commit:
    chain: bool
    at: int


@dataclass(frozen=True, slots=True)
class Rollback:
    chain: bool
    at: int


@dataclass(frozen=True, slots=True)
class Savepoint:
    name: str
    at: int


@dataclass(frozen=True, slots=True)
class Release:
    name: str
    at: int


@dataclass(frozen=True, slots=True)
class RollbackTo:
    name: str
    at: int


@dataclass(frozen=True, slots=True)
class SetTransaction:
    modes: Modes
    for_session: bool  # SET SESSION CHARACTERISTICS
    at: int


@dataclass(frozen=True, slots=True)
class SetConstraints:
    names: tuple[Names, ...]  # (): ALL
    deferred: bool
    at: int


# --- parameters -----------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class SetParameter:
    """Any form of SET for a session setting. For example, SET TIME ZONE is parsed as setting `timezone`."""

    name: str
    values: Names | None  # None: DEFAULT
    local: bool
    at: int


@dataclass(frozen=True, slots=True)
class Reset:
    name: str  # "": ALL
    at: int


@dataclass(frozen=True, slots=True)
class Show:
    name: str  # "": ALL
    at: int


# --- prepared statements and cursors --------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Prepare:
    name: str
    types: tuple[TypeName, ...]
    statement: Query | Insert | Update | Delete
    text: str  # of the statement alone
    at: int


@dataclass(frozen=True, slots=True)
class Execute:
    name: str
    arguments: tuple[Expression, ...]
    at: int
    into: CreateTableAs | None = None  # a table that is made of the rows; its query is this statement's


@dataclass(frozen=True, slots=True)
class Deallocate:
    name: str  # "": ALL
    at: int


@dataclass(frozen=True, slots=True)
class Declare:
    name: str
    query: Query
    text: str  # of the query
    at: int
    scroll: bool | None = None
    hold: bool = False
    binary: bool = False


@dataclass(frozen=True, slots=True)
class Fetch:
    """FETCH and MOVE."""

    cursor: str
    direction: str  # forward, backward, absolute, relative
    count: int | None  # None: ALL
    move: bool
    at: int


@dataclass(frozen=True, slots=True)
class Close:
    name: str  # "": ALL
    at: int


# --- the rest -------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Copy:
    table: Names  # (): it is a query
    columns: Names
    query: Query | Insert | Update | Delete | None
    is_from: bool
    file: str  # "": STDIN or STDOUT
    is_program: bool
    options: tuple[tuple[str, str | Names | None], ...]  # format, delimiter, null …; None: on
    where: Expression | None
    at: int
    places: tuple[int, ...] = ()  # of the options, where they stand in brackets
    text: str = ""  # of the query


@dataclass(frozen=True, slots=True)
class Explain:
    statement: Query | Insert | Update | Delete | Execute | Declare | CreateTableAs
    options: tuple[tuple[str, str], ...]  # ("analyze", "on"), ("format", "json")
    at: int


@dataclass(frozen=True, slots=True)
class Maintain:
    """ANALYZE, VACUUM, REINDEX, CLUSTER or CHECKPOINT. The store does such maintenance automatically."""

    what: str
    tables: tuple[Names, ...]
    at: int
    kind: str = "table"  # of what is named; for REINDEX also index, schema, database, system


@dataclass(frozen=True, slots=True)
class Discard:
    what: str  # all, plans, sequences, temp
    at: int


@dataclass(frozen=True, slots=True)
class Lock:
    tables: tuple[Names, ...]
    mode: str  # access exclusive …
    nowait: bool
    at: int


@dataclass(frozen=True, slots=True)
class Listen:
    channel: str
    at: int


@dataclass(frozen=True, slots=True)
class Unlisten:
    channel: str  # "": all
    at: int


@dataclass(frozen=True, slots=True)
class Notify:
    channel: str
    payload: str
    at: int


Speaking = Prepare | Execute | Deallocate | Declare | Fetch | Close | Copy | Discard
"""Of other statements."""

AboutTables = Maintain | SetConstraints | Explain | Lock
"""What is said of tables, and changes nothing in them."""

Command = (
    Begin
    | Commit
    | Rollback
    | Savepoint
    | Release
    | RollbackTo
    | SetTransaction
    | SetConstraints
    | SetParameter
    | Reset
    | Show
    | Prepare
    | Execute
    | Deallocate
    | Declare
    | Fetch
    | Close
    | Copy
    | Explain
    | Maintain
    | Discard
    | Lock
    | Listen
    | Unlisten
    | Notify
)
