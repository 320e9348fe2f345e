"""Syntax nodes for DDL statements. `at` is the node's character offset in the SQL text."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.parse.action_tree import Action
from query.parse.routine_tree import MemberDefinition
from query.parse.table_tree import Element, Names, RoleName, SequenceOption, ShardOptions
from query.parse.tree import Expression, Query, SortKey, TypeName


@dataclass(frozen=True, slots=True)
class CreateTable:
    name: Names
    elements: tuple[Element, ...]
    at: int
    temporary: bool = False
    if_not_exists: bool = False
    on_commit: str = ""  # delete rows, drop
    parameters: Names = ()  # of WITH (…): how it lies on PostgreSQL's disks
    sharding: ShardOptions = ()


@dataclass(frozen=True, slots=True)
class CreateTableAs:
    name: Names
    columns: Names
    query: Query
    with_data: bool
    at: int
    temporary: bool = False
    if_not_exists: bool = False
    on_commit: str = ""
    parameters: Names = ()
    sharding: ShardOptions = ()


# --- what else is created -------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class IndexKey:
    """One key of CREATE INDEX: a column or an expression, with its sort order and operator class."""

    key: SortKey
    operator_class: Names = ()
    parameters: tuple[tuple[str, str], ...] = ()  # of the operator class


@dataclass(frozen=True, slots=True)
class CreateIndex:
    name: str  # "": it is to get one
    table: Names
    keys: tuple[IndexKey, ...]
    at: int
    unique: bool = False
    where: Expression | None = None
    if_not_exists: bool = False
    concurrently: bool = False
    included: Names = ()
    method: str = "btree"
    parameters: tuple[tuple[str, str], ...] = ()  # of WITH (…)


@dataclass(frozen=True, slots=True)
class CreateView:
    name: Names
    columns: Names
    query: Query
    at: int
    replace: bool = False
    temporary: bool = False
    check_option: str = ""  # local, cascaded
    parameters: Names = ()  # of WITH (…)


@dataclass(frozen=True, slots=True)
class CreateMaterializedView:
    table: CreateTableAs
    at: int


@dataclass(frozen=True, slots=True)
class Refresh:
    """REFRESH MATERIALIZED VIEW."""

    name: Names
    concurrently: bool
    with_data: bool
    at: int


@dataclass(frozen=True, slots=True)
class CreateSequence:
    name: Names
    options: tuple[SequenceOption, ...]
    at: int
    if_not_exists: bool = False
    temporary: bool = False


@dataclass(frozen=True, slots=True)
class CreateSchema:
    name: str  # "": that of its owner
    owner: RoleName | None
    at: int
    if_not_exists: bool = False
    elements: tuple[SchemaElement, ...] = ()


@dataclass(frozen=True, slots=True)
class RoleOption:
    """An option of CREATE ROLE or ALTER ROLE; for example, NOLOGIN is ("login", False).

    The value of `role`, `admin` and `in role` is a tuple of role names.
    """

    name: str
    value: bool | str | int | tuple[RoleName, ...] | None
    at: int


@dataclass(frozen=True, slots=True)
class CreateRole:
    name: str
    options: tuple[RoleOption, ...]
    at: int


@dataclass(frozen=True, slots=True)
class CreateDatabase:
    name: str
    options: tuple[tuple[str, str], ...]
    at: int


# --- what is changed ------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Alter:
    kind: str  # table, index, view, sequence, schema, database, role
    name: Names
    actions: tuple[Action, ...]
    at: int
    if_exists: bool = False


@dataclass(frozen=True, slots=True)
class AlterSequence:
    name: Names
    options: tuple[SequenceOption, ...]
    at: int
    if_exists: bool = False


@dataclass(frozen=True, slots=True)
class AlterRole:
    name: RoleName
    options: tuple[RoleOption, ...]
    at: int


@dataclass(frozen=True, slots=True)
class AlterRoleSetting:
    """ALTER ROLE … SET or RESET, which changes a setting's default for the role's sessions."""

    name: RoleName
    parameter: str  # "": RESET ALL
    values: Names | None  # None: RESET
    at: int


@dataclass(frozen=True, slots=True)
class Drop:
    kind: str  # table, index, view, sequence, schema, database, role
    names: tuple[Names, ...]
    at: int
    if_exists: bool = False
    cascade: bool = False
    force: bool = False  # sessions in the database are ended


@dataclass(frozen=True, slots=True)
class Truncate:
    tables: tuple[Names, ...]
    restart_identity: bool
    cascade: bool
    at: int


@dataclass(frozen=True, slots=True)
class Comment:
    kind: str  # table, column, view …
    name: Names  # of a constraint: its own
    text: str | None
    at: int
    on: Names = ()  # of a constraint: its table


# --- who may --------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Privilege:
    name: str  # select, insert …; all
    columns: Names = ()


@dataclass(frozen=True, slots=True)
class Grant:
    """GRANT and REVOKE of privileges."""

    privileges: tuple[Privilege, ...]
    kind: str  # table, sequence, schema, database, function; "tables", "sequences": all in these schemas
    objects: tuple[Names, ...]
    roles: tuple[RoleName, ...]
    at: int
    revoke: bool = False
    grant_option: bool = False  # WITH GRANT OPTION; of REVOKE: that alone is taken
    cascade: bool = False
    arguments: tuple[tuple[TypeName, ...] | None, ...] = ()  # of each function; None: the name has to be enough


@dataclass(frozen=True, slots=True)
class AlterDefaultPrivileges:
    roles: tuple[RoleName, ...]  # FOR ROLE
    schemas: tuple[str, ...]  # IN SCHEMA
    action: Grant  # without objects; its kind is relation, sequence, function, type or schema
    at: int


@dataclass(frozen=True, slots=True)
class GrantRole:
    """GRANT or REVOKE of role membership."""

    roles: Names
    members: tuple[RoleName, ...]
    at: int
    revoke: bool = False


@dataclass(frozen=True, slots=True)
class ReassignOwned:
    """REASSIGN OWNED; with `new` None it is DROP OWNED."""

    roles: tuple[RoleName, ...]
    new: RoleName | None
    at: int
    cascade: bool = False


SchemaElement = CreateSequence | CreateTable | CreateView | CreateIndex | Grant

Definition = (
    CreateTable
    | CreateTableAs
    | CreateIndex
    | CreateView
    | CreateSequence
    | CreateSchema
    | CreateRole
    | CreateDatabase
    | Alter
    | AlterSequence
    | AlterRole
    | AlterRoleSetting
    | Drop
    | Truncate
    | Comment
    | Grant
    | GrantRole
    | AlterDefaultPrivileges
    | ReassignOwned
    | CreateMaterializedView
    | Refresh
    | MemberDefinition
)
