"""Syntax nodes for DO and for statements about enums, functions, triggers and extensions."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.parse.action_tree import Rename, SetOwner, SetSchema
from query.parse.table_tree import Names
from query.parse.tree import Expression, TypeName

MEMBER_KINDS = ("type", "function", "routine", "trigger", "extension")


@dataclass(frozen=True, slots=True)
class Do:
    body: str
    language: str
    at: int


@dataclass(frozen=True, slots=True)
class MemberName:
    """The name of a non-relation object, such as a function, type or trigger, in ALTER, DROP or COMMENT."""

    name: Names
    arguments: tuple[TypeName, ...] | None = None  # the input types of a function; None: no list was written
    on: Names = ()  # the table of a trigger, policy or rule
    method: str = ""  # the index method of an operator class or family


@dataclass(frozen=True, slots=True)
class CreateEnum:
    name: Names
    labels: tuple[str, ...]
    at: int


@dataclass(frozen=True, slots=True)
class ParameterClause:
    name: str
    type: TypeName
    mode: str  # see `definitions.FunctionParameter`
    default: Expression | None = None
    of_column: bool = False  # `table.column%TYPE`


@dataclass(frozen=True, slots=True)
class FunctionOption:
    """A clause of CREATE or ALTER FUNCTION as a name and a value: STABLE is ("volatility", "s").

    The names are fields of `query.catalog.definitions.Function`.
    """

    name: str
    value: str | bool | float


@dataclass(frozen=True, slots=True)
class FunctionSetting:
    """A SET or RESET clause of a function."""

    name: str  # "": RESET ALL
    values: Names | None  # None: RESET, or SET … TO DEFAULT
    from_current: bool = False


@dataclass(frozen=True, slots=True)
class CreateFunction:
    name: Names
    parameters: tuple[ParameterClause, ...]
    returns: ParameterClause | None  # None: the output parameters decide
    returns_set: bool
    options: tuple[FunctionOption | FunctionSetting, ...]
    at: int
    replace: bool = False


@dataclass(frozen=True, slots=True)
class CreateTrigger:
    name: str
    table: Names
    timing: str  # before, after
    events: tuple[str, ...]
    columns: Names  # of UPDATE OF
    when: Expression | None
    function: Names
    arguments: tuple[str, ...]
    at: int
    replace: bool = False


@dataclass(frozen=True, slots=True)
class CreateExtension:
    name: str
    schema: str
    version: str
    at: int
    if_not_exists: bool = False


@dataclass(frozen=True, slots=True)
class AddValue:
    label: str
    neighbor: str | None  # None: the label goes last
    before: bool
    if_not_exists: bool


@dataclass(frozen=True, slots=True)
class RenameValue:
    old: str
    new: str


@dataclass(frozen=True, slots=True)
class SetOptions:
    options: tuple[FunctionOption | FunctionSetting, ...]


@dataclass(frozen=True, slots=True)
class UpdateExtension:
    version: str


MemberAction = Rename | SetOwner | SetSchema | AddValue | RenameValue | SetOptions | UpdateExtension


@dataclass(frozen=True, slots=True)
class AlterMember:
    kind: str  # one of `MEMBER_KINDS`
    target: MemberName
    action: MemberAction
    at: int


@dataclass(frozen=True, slots=True)
class DropMembers:
    kind: str  # one of `MEMBER_KINDS`, or a kind that cannot be created here, such as "domain"
    targets: tuple[MemberName, ...]
    at: int
    if_exists: bool = False
    cascade: bool = False


@dataclass(frozen=True, slots=True)
class CommentOnMember:
    kind: str  # one of `MEMBER_KINDS`
    target: MemberName
    text: str | None
    at: int


MemberDefinition = (
    CreateEnum | CreateFunction | CreateTrigger | CreateExtension | AlterMember | DropMembers | CommentOnMember
)
