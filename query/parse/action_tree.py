"""Syntax nodes for the subcommands of ALTER TABLE and other ALTER statements. A statement may have several."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.parse.table_tree import ColumnClause, ConstraintClause, RoleName, SequenceOption, ShardOptions
from query.parse.tree import Expression, TypeName


@dataclass(frozen=True, slots=True)
class AddColumn:
    column: ColumnClause
    if_not_exists: bool


@dataclass(frozen=True, slots=True)
class DropColumn:
    name: str
    if_exists: bool
    cascade: bool


@dataclass(frozen=True, slots=True)
class SetType:
    column: str
    type: TypeName
    using: Expression | None
    at: int
    collation: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class SetDefault:
    column: str
    default: Expression | None  # None: DROP DEFAULT


@dataclass(frozen=True, slots=True)
class SetNotNull:
    column: str
    not_null: bool


@dataclass(frozen=True, slots=True)
class SetIdentity:
    """ADD GENERATED … AS IDENTITY or, if `is_new` is false, a change to an existing identity column."""

    column: str
    always: bool | None
    options: tuple[SequenceOption, ...]
    is_new: bool


@dataclass(frozen=True, slots=True)
class DropIdentity:
    column: str
    if_exists: bool


@dataclass(frozen=True, slots=True)
class DropExpression:
    """DROP EXPRESSION, which turns a generated column into an ordinary one."""

    column: str
    if_exists: bool


@dataclass(frozen=True, slots=True)
class AddConstraint:
    constraint: ConstraintClause


@dataclass(frozen=True, slots=True)
class DropConstraint:
    name: str
    if_exists: bool
    cascade: bool


@dataclass(frozen=True, slots=True)
class AlterConstraint:
    name: str
    deferrable: bool
    deferred: bool


@dataclass(frozen=True, slots=True)
class ValidateConstraint:
    name: str


@dataclass(frozen=True, slots=True)
class RenameColumn:
    old: str
    new: str


@dataclass(frozen=True, slots=True)
class RenameConstraint:
    old: str
    new: str


@dataclass(frozen=True, slots=True)
class Rename:
    name: str


@dataclass(frozen=True, slots=True)
class SetSchema:
    name: str


@dataclass(frozen=True, slots=True)
class SetOwner:
    role: RoleName


@dataclass(frozen=True, slots=True)
class Tune:
    """A subcommand that tunes PostgreSQL's storage or planner and has no effect here, such as SET STATISTICS."""

    what: str


@dataclass(frozen=True, slots=True)
class SetSharding:
    """SET (shard_key = …) and the other sharding parameters, or RESET of them."""

    options: ShardOptions
    reset: bool


@dataclass(frozen=True, slots=True)
class EnableTrigger:
    """ENABLE TRIGGER and DISABLE TRIGGER."""

    enabled: str  # see `definitions.Trigger`
    name: str  # "": ALL or USER
    is_all: bool = False


Action = (
    AddColumn
    | DropColumn
    | SetType
    | SetDefault
    | SetNotNull
    | SetIdentity
    | DropIdentity
    | DropExpression
    | AddConstraint
    | DropConstraint
    | AlterConstraint
    | ValidateConstraint
    | RenameColumn
    | RenameConstraint
    | Rename
    | SetSchema
    | SetOwner
    | SetSharding
    | Tune
    | EnableTrigger
)
