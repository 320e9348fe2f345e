"""The parse tree of a PL/pgSQL body. Variables are numbered slots; types and SQL names are resolved at run time."""

from __future__ import annotations

import dataclasses

from mesh.dataclass import dataclass
from query.parse.tree import TypeName

TRIGGER_VARIABLES = (
    *("new", "old", "tg_name", "tg_when", "tg_level", "tg_op", "tg_relid", "tg_relname"),
    *("tg_table_name", "tg_table_schema", "tg_nargs", "tg_argv"),
)


@dataclass(frozen=True, slots=True)
class Header:
    """The facts about a PL/pgSQL function that decide how its body is parsed. The defaults describe a DO block.

    Variables are numbered starting with the parameters, then FOUND, then NEW, OLD and the like in a trigger function.
    """

    name: str = "inline_code_block"
    parameters: tuple[str, ...] = ()  # input and output, in order; "" for an unnamed one
    has_outputs: bool = False
    returns_set: bool = False
    returns_void: bool = True
    is_trigger: bool = False


@dataclasses.dataclass(slots=True, eq=False)
class Variable:
    name: str
    slot: int
    is_constant: bool = False
    not_null: bool = False
    is_scalar: bool = False  # known to have no fields, before types are resolved


@dataclasses.dataclass(slots=True, eq=False)
class Namespace:
    """The variables of one block or loop, each with the offset in the body from which it is visible."""

    label: str
    outer: Namespace | None
    is_loop: bool = False
    variables: dict[str, tuple[Variable, int]] = dataclasses.field(default_factory=dict)

    def find(self, parts: tuple[str, ...], at: int) -> tuple[Variable, tuple[str, ...]] | None:
        """Return the variable that a dotted name begins with, and the remaining parts."""
        level: Namespace | None = self
        while level is not None:
            variable = level.own(parts[0], at)
            if variable is not None and not (variable.is_scalar and len(parts) > 1):
                return variable, parts[1:]
            if len(parts) > 1 and level.label == parts[0] and (variable := level.own(parts[1], at)) is not None:
                return variable, parts[2:]
            level = level.outer
        return None

    def own(self, name: str, at: int) -> Variable | None:
        variable, visible_from = self.variables.get(name, (None, 0))
        return variable if visible_from <= at else None


@dataclasses.dataclass(slots=True, eq=False)
class Sql:
    """The text of an SQL statement or expression inside a PL/pgSQL body, with the variables in scope there."""

    text: str
    names: Namespace
    at: int
    is_expression: bool
    context: str = ""  # the CONTEXT line of its errors; PostgreSQL has none for a simple expression
    name: tuple[str, ...] = ()  # if the expression is only a name


@dataclass(frozen=True, slots=True)
class Target:
    """The target of a PL/pgSQL assignment: a variable, or one of its fields or array elements."""

    variable: Variable
    field: str = ""
    subscripts: tuple[Sql, ...] = ()


@dataclass(frozen=True, slots=True)
class Into:
    targets: tuple[Target, ...]
    is_strict: bool = False


@dataclass(frozen=True, slots=True)
class Dynamic:
    """Dynamic SQL in PL/pgSQL: `EXECUTE text USING values`."""

    text: Sql
    using: tuple[Sql, ...]


@dataclass(frozen=True, slots=True)
class CopiedType:
    """`name%TYPE` or `name%ROWTYPE`."""

    parts: tuple[str, ...]
    is_row: bool
    source: Variable | None  # if the name is a variable's


@dataclass(frozen=True, slots=True)
class Declaration:
    line: int
    variable: Variable
    type: TypeName | CopiedType
    default: Sql | None
    built_in: tuple[int, int] | None  # the type and its modifier, if they do not depend on the catalog


@dataclass(frozen=True, slots=True)
class Handler:
    conditions: tuple[str, ...]  # SQLSTATEs, or "others"
    body: Body


@dataclass(frozen=True, slots=True)
class Block:
    line: int
    names: Namespace
    declarations: tuple[Declaration, ...]
    body: Body
    handlers: tuple[Handler, ...]
    error_slot: int  # of SQLSTATE; SQLERRM has the next one


@dataclass(frozen=True, slots=True)
class Assign:
    line: int
    target: Target
    value: Sql


@dataclass(frozen=True, slots=True)
class If:
    line: int
    branches: tuple[tuple[Sql, Body], ...]
    otherwise: Body


@dataclass(frozen=True, slots=True)
class Case:
    line: int
    subject: Assign | None  # to a hidden variable, which the conditions compare
    branches: tuple[tuple[Sql, Body], ...]
    otherwise: Body | None


@dataclass(frozen=True, slots=True)
class Loop:
    """LOOP, or WHILE if it has a condition."""

    line: int
    names: Namespace
    condition: Sql | None
    body: Body


@dataclass(frozen=True, slots=True)
class ForRange:
    line: int
    names: Namespace
    variable: Variable
    first: Sql
    last: Sql
    step: Sql | None
    is_reverse: bool
    body: Body


@dataclass(frozen=True, slots=True)
class ForRows:
    line: int
    names: Namespace
    targets: tuple[Target, ...]
    query: Sql | Dynamic
    body: Body


@dataclass(frozen=True, slots=True)
class ForEach:
    line: int
    names: Namespace
    targets: tuple[Target, ...]
    slice: int
    array: Sql
    body: Body


@dataclass(frozen=True, slots=True)
class Exit:
    """EXIT or CONTINUE."""

    line: int
    level: Namespace  # of the loop or block
    continues: bool
    condition: Sql | None


@dataclass(frozen=True, slots=True)
class Return:
    line: int
    value: Sql | None


@dataclass(frozen=True, slots=True)
class ReturnNext:
    line: int
    value: Sql | None


@dataclass(frozen=True, slots=True)
class ReturnQuery:
    line: int
    query: Sql | Dynamic


@dataclass(frozen=True, slots=True)
class Raise:
    line: int
    level: str  # "": RAISE alone, which raises the caught error again
    condition: str = ""  # a name or an SQLSTATE, as written
    message: tuple[str, ...] = ()  # the text around the placeholders
    arguments: tuple[Sql, ...] = ()
    options: tuple[tuple[str, Sql], ...] = ()


@dataclass(frozen=True, slots=True)
class Assert:
    line: int
    condition: Sql
    message: Sql | None


@dataclass(frozen=True, slots=True)
class Run:
    """A PL/pgSQL statement that runs static SQL or a dynamic EXECUTE, with an optional INTO clause."""

    line: int
    query: Sql | Dynamic
    into: Into | None


@dataclass(frozen=True, slots=True)
class Perform:
    line: int
    query: Sql


@dataclass(frozen=True, slots=True)
class Diagnostics:
    line: int
    is_stacked: bool
    items: tuple[tuple[Target, str], ...]


Statement = (
    Block
    | Assign
    | If
    | Case
    | Loop
    | ForRange
    | ForRows
    | ForEach
    | Exit
    | Return
    | ReturnNext
    | ReturnQuery
    | Raise
    | Assert
    | Run
    | Perform
    | Diagnostics
)
Body = tuple[Statement, ...]


@dataclass(frozen=True, slots=True)
class Program:
    header: Header
    block: Block
    variables: tuple[Variable, ...]  # by slot
    declarations: tuple[Declaration, ...]  # of all blocks
    on_conflict: str  # error, use_variable or use_column
