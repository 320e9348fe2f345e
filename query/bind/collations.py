"""Derive the collation of an expression from COLLATE clauses and columns, and apply it to the calls that depend on it.

All supported collations sort identically, but "C", "POSIX" and "ucs_basic" treat only ASCII characters as letters.
A `name` has the collation "C" unless it gets another from its declaration or its operands.

Source: PostgreSQL 15, `parse_collate.c`. Conflicting collations are not refused: the first one counts.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from string import ascii_lowercase, ascii_uppercase

from query.bind.char_padding import misses_blanks, padded
from query.bind.context import Collation, Context
from query.bind.folding import folded
from query.bind.scope import Scope
from query.bound.bound import Apply, ArrayOfRows, Bound, Constant, OnlyValue
from query.bound.routine_calls import shape_of
from query.errors import unsupported
from query.functions.patterns import ASCII_RULES
from query.parse import tree
from query.resolution.types import type_of
from query.types import BPCHAR, NAME, NAME_TYPES, TEXT, UNKNOWN, VARCHAR, collation_for

OF_ASCII = ("C", "POSIX", "ucs_basic")
OF_UNICODE = ("default", "C.UTF-8", "C.utf8")
COLLATABLE = (TEXT, VARCHAR, BPCHAR, NAME, UNKNOWN)

CASES = {"lower": (ascii_uppercase, ascii_lowercase), "upper": (ascii_lowercase, ascii_uppercase)}
LIKES = {f"{type_}ic{like}": f"text{like}" for type_ in ("text", "name") for like in ("like", "nlike")}


def is_collatable(type_: int) -> bool:
    return (type_of(type_).element or type_) in COLLATABLE


def note_collation(written: tree.Expression, value: Bound, scope: Scope, context: Context) -> None:
    """Record the collation of a bound expression: that of its COLLATE clause, its column, or its operands."""
    found: Collation | None
    if isinstance(written, tree.Field):  # see `note_implicit`
        return
    if isinstance(written, tree.Collate):
        if (name := written.name[-1]) not in (*OF_ASCII, *OF_UNICODE):
            raise unsupported(f'collation "{name}"', position=written.at + 1)
        found = Collation(written, name if name in OF_ASCII else "", is_explicit=True)
    elif name := _of_source(written, value, scope, context):
        found = Collation(written, name if name in OF_ASCII else "", is_explicit=False)
    elif (found := _of_operands(written, context)) is not None:
        found = found._replace(written=written)
    elif value.type in NAME_TYPES:
        found = Collation(written, "C", is_explicit=False)
    if found is not None and is_collatable(value.type):
        context.has_collations, context.collations[id(written)] = True, found
    else:
        context.collations.pop(id(written), None)  # it may have been bound before, in another scope


def note_implicit(written: tree.Expression, name: str, context: Context) -> None:
    """Record the collation of a record's field, or of any other operand."""
    context.has_collations |= bool(name)
    context.collations[id(written)] = Collation(written, name if name in OF_ASCII else "", is_explicit=False)


def note_cast(operand: tree.Expression, source: int, target: int, context: Context) -> None:
    """Record that a text keeps the default collation if it is cast to `name`. A literal has none to keep."""
    if target in NAME_TYPES and source not in (UNKNOWN, *NAME_TYPES) and is_collatable(source):
        context.collations.setdefault(id(operand), Collation(operand, "", is_explicit=False))


def _of_source(written: tree.Expression, value: Bound, scope: Scope, context: Context) -> str:
    """Return the collation of the variable, column or subquery that an expression names."""
    variables = context.variables
    if variables and isinstance(written, tree.Name | tree.Parameter) and (variable := variables.meant_by(written)):
        return collation_for(variable.type, variable.collation)
    if not (context.has_collations or value.type in NAME_TYPES) or not is_collatable(value.type):
        return ""
    match written:
        case tree.Name(parts=(name,)):
            column = scope.column(name, written.at)
        case tree.Name(parts=(*_, relation, name)) if name != "*":
            column = scope.column_of(relation, name, written.at, "".join(written.parts[-3:-2]))
        case tree.Call() if value.type in NAME_TYPES and (shape := shape_of(value)) is not None:
            return shape.collation
        case tree.SubQuery() | tree.Array() if isinstance(value, OnlyValue | ArrayOfRows):
            return value.query.outputs[0].collation
        case _:
            return ""
    return "" if column is None else column.output.collation


def _of_operands(written: tree.Expression | None, context: Context) -> Collation | None:
    if not context.collations:
        return None
    known = (context.collations[id(each)] for each in _operands(written) if id(each) in context.collations)
    return max(known, key=lambda each: (each.is_explicit, bool(each.name)), default=None)


def collation_of(written: tree.Expression, type_: int, context: Context) -> str:
    """Return the collation of an expression that has been bound, as `collation_for` does."""
    found = context.collations.get(id(written))
    return collation_for(type_, "" if found is None else found.name or "default")


def common_collation(type_: int, names: Iterable[str]) -> str:
    """Return the collation of a result column that combines columns with these. The default yields to any other."""
    return collation_for(type_, max(names, key=lambda name: (name in OF_ASCII, name)))


def input_collation(written: tree.Expression | None, context: Context) -> str:
    """Return the collation with which a call or operator works, or "" for the default. Its operands must be bound."""
    found = _of_operands(written, context)
    return "" if found is None else found.name


def call_collation(call: tree.Call, given: Sequence[int], wanted: Sequence[int], context: Context) -> str:
    """Return the collation of a user-defined function's arguments: "default" for that one, and "" if they have none.

    Args:
        given: The types of the arguments as they were written.
        wanted: Their types as the function gets them.
    """
    found = _of_operands(call, context)
    if found is not None and (found.name or found.is_explicit):
        return found.name or "default"
    if UNKNOWN in given and not NAME_TYPES.isdisjoint(wanted):  # the literal has become a `name`
        return "C"
    return "default" if any(map(is_collatable, wanted)) else ""


def _operands(written: tree.Expression | None) -> Sequence[object]:
    match written:
        case tree.Call():
            return written.arguments
        case tree.Operation() | tree.Quantified():
            return written.left, written.right
        case tree.Array(items=tuple(items)) | tree.Cast(operand=tree.Array(items=tuple(items))):
            return items
        case tree.Cast() | tree.Subscript():
            return (written.operand,)
        case tree.Case():
            return (*(then for _, then in written.branches), written.default)
    return ()


def collated(call: Apply, written: tree.Expression | None, context: Context) -> Apply:
    """What a call comes to in the collation of its arguments."""
    if not input_collation(written, context):
        return call
    if call.function == "initcap":
        return replace(call, function="initcap_ascii")
    if call.function in CASES:
        return _in_case(call.function, call.arguments[0])
    if call.function in LIKES:
        text, pattern = call.arguments
        both = (padded(text) if misses_blanks(call) else text, pattern)
        arguments = tuple(folded(_in_case("lower", each), context) for each in both)
        return replace(call, function=LIKES[call.function], arguments=arguments)
    if call.function == "substring(text,text,text)":
        pattern = folded(Apply(TEXT, "similar_to_escape_2", call.arguments[1:]), context)
        call = replace(call, function="textregexsubstr", arguments=(call.arguments[0], pattern))
    return replace(call, arguments=collated_arguments(call.function, call.arguments, written, context))


def _in_case(case: str, text: Bound) -> Apply:
    return Apply(TEXT, "translate", (text, *(Constant(TEXT, letters) for letters in CASES[case])))


def collated_arguments(
    function: str, arguments: tuple[Bound, ...], written: tree.Expression | None, context: Context
) -> tuple[Bound, ...]:
    """Return a call's arguments. If it matches a regular expression by ASCII rules, its pattern says so."""
    if "regex" not in function or not input_collation(written, context):
        return arguments
    text, pattern, *others = arguments
    return text, folded(Apply(TEXT, "textcat", (Constant(TEXT, ASCII_RULES), pattern)), context), *others
