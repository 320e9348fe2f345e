"""Syntax nodes for column definitions, constraints and sequence options."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.parse.tree import Expression, TypeName

Names = tuple[str, ...]
"""What something is called, with what it stands in: `schema.table`."""

ShardOptions = tuple[tuple[str, str], ...]
"""The names and values of the storage parameters that start with `shard`."""


@dataclass(frozen=True, slots=True)
class RoleName:
    """A reference to a role, by name or by a keyword such as CURRENT_USER."""

    name: str
    is_keyword: bool = False  # current_user, session_user, public


# --- what tables are made of ----------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class SequenceOption:
    """A sequence option as a name and a value.

    INCREMENT BY 2 is ("increment", 2), NO MINVALUE is ("minvalue", None), and a bare RESTART is ("restart", None).
    """

    name: str  # as, start, increment, minvalue, maxvalue, cache, cycle, restart, owned by, sequence name
    value: int | bool | TypeName | Names | None
    at: int


@dataclass(frozen=True, slots=True)
class Identity:
    always: bool
    options: tuple[SequenceOption, ...]


@dataclass(frozen=True, slots=True)
class KeyClause:
    """PRIMARY KEY or UNIQUE."""

    name: str  # "": it is to get one
    columns: Names
    primary: bool
    at: int
    deferrable: bool = False
    deferred: bool = False
    index: str = ""  # of USING INDEX, which takes the place of `columns`


@dataclass(frozen=True, slots=True)
class CheckClause:
    name: str
    expression: Expression
    at: int
    not_valid: bool = False  # the rows that are there need not pass


@dataclass(frozen=True, slots=True)
class ReferenceClause:
    """FOREIGN KEY."""

    name: str
    columns: Names
    table: Names
    target_columns: Names  # (): its primary key
    at: int
    on_update: str = "a"  # the letters of `query.catalog.definitions.ForeignKey`
    on_delete: str = "a"
    match: str = "s"
    deferrable: bool = False
    deferred: bool = False
    not_valid: bool = False


ConstraintClause = KeyClause | CheckClause | ReferenceClause


@dataclass(frozen=True, slots=True)
class ColumnClause:
    name: str
    type: TypeName
    at: int
    collation: Names = ()
    not_null: bool | None = None  # None: nothing was said
    default: Expression | None = None
    identity: Identity | None = None
    generated: Expression | None = None
    constraints: tuple[ConstraintClause, ...] = ()


@dataclass(frozen=True, slots=True)
class LikeClause:
    """The LIKE clause of CREATE TABLE, with the options that remain after applying INCLUDING and EXCLUDING."""

    table: Names
    including: Names
    at: int


Element = ColumnClause | ConstraintClause | LikeClause
