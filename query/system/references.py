"""The OID alias types such as `regclass`, whose values are read and printed as object names.

Source: PostgreSQL 15, section 8.19; `regproc.c`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Protocol

from mesh.dataclass import dataclass
from query import types
from query.catalog.definitions import EnumType, Role
from query.context.settings import StatementContext
from query.errors import SqlError
from query.parse.dotted_names import parts_of
from query.parse.written import quoted
from query.resolution.tables import table
from query.resolution.types import format_type
from query.system.library import CatalogContext, seen_at, system_records
from query.system.names import (
    find_relation,
    find_type,
    schema_name,
    schema_number,
    shown_relation,
    shown_type,
)
from query.system.routine_names import is_visible, named_with, routines_named, shown_name, shown_signature
from query.types import Value
from query.values.array_form import unpack

Write = Callable[[CatalogContext, int], str]
Find = Callable[[CatalogContext, str], int | None]


class Enums(Protocol):
    """Looks up a session's enum types. `query.session.services.enum_types.SessionEnums` implements it."""

    def find(self, type_: int, *, newest: bool) -> EnumType | None: ...

    def is_new_label(self, type_: int, key: bytes) -> bool: ...


@dataclass(frozen=True, slots=True)
class Reference:
    """The functions that print and resolve the names of one OID alias type, and its error for an unknown name."""

    write: Write
    find: Find
    missing: str  # what is said where there is none, with {} for the name
    sqlstate: str = "42704"


def _names_in(system_table: str, column: str) -> tuple[Write, Find]:
    """Of objects that are the same in every database."""

    def write(seen: CatalogContext, number: int) -> str:
        found = next(system_records(system_table, number), None)
        return str(number) if found is None else quoted(str(found[column]))

    def find(seen: CatalogContext, text: str) -> int | None:
        name = parts_of(text)[-1]
        return next((_number(each) for each in system_records(system_table) if each[column] == name), None)

    return write, find


def _number(record: dict[str, Value]) -> int:
    oid = record["oid"]
    assert isinstance(oid, int), "each object has one"
    return oid


# --- functions and operators ----------------------------------------------------------------------------------


def _write_function(seen: CatalogContext, number: int) -> str:
    """With the schema where the name alone would not tell which of several is meant."""
    if (own := named_with(seen, number)) is not None:
        return shown_name(seen, own)
    found = next(system_records("pg_proc", number), None)
    if found is None:
        return str(number)
    name = quoted(str(found["proname"]))
    return name if len(table("functions").lines(str(found["proname"]))) <= 1 else f"pg_catalog.{name}"


def _find_function(seen: CatalogContext, text: str) -> int | None:
    name = parts_of(text)[-1]
    found = [each.oid for each in routines_named(seen, parts_of(text))]
    if not found or len(parts_of(text)) == 1:
        found += [int(fields[1]) for fields in table("functions").lines(name)]
    if len(found) > 1:
        raise SqlError("42725", f'more than one function named "{text}"')
    if found:
        return found[0]
    return next(iter(_internal_functions(name)), None)


@lru_cache(maxsize=32)
def _internal_functions(name: str) -> tuple[int, ...]:
    """Find functions that no statement can call, such as `array_in`, which only pg_proc lists."""
    return tuple(_number(each) for each in system_records("pg_proc") if each["proname"] == name)


def _write_signature(seen: CatalogContext, number: int) -> str:
    if (own := named_with(seen, number)) is not None:
        return shown_signature(seen, own)
    found = next(system_records("pg_proc", number), None)
    if found is None:
        return str(number)
    types_ = (format_type(int(str(type_))) for type_ in unpack(found["proargtypes"])[1])
    return f"{quoted(str(found['proname']))}({','.join(types_)})"


def _find_signature(seen: CatalogContext, text: str) -> int | None:
    name, bracket, arguments = text.rstrip().removesuffix(")").partition("(")
    if not bracket:
        raise SqlError("22P02", "expected a left parenthesis")
    wanted = [find_type(seen, argument) for argument in arguments.split(",") if argument.strip()]
    named = parts_of(name)[-1]
    for own in routines_named(seen, parts_of(name)):
        if list(own.signature) == wanted and (len(parts_of(name)) > 1 or is_visible(seen, own)):
            return own.oid
    numbers = [int(fields[1]) for fields in table("functions").lines(named)] or _internal_functions(named)
    records = (record for number in numbers for record in system_records("pg_proc", number))
    return next((_number(each) for each in records if unpack(each["proargtypes"])[1] == wanted), None)


def _write_operator(seen: CatalogContext, number: int) -> str:
    found = next(system_records("pg_operator", number), None)
    if found is None:
        return str(number)
    name = str(found["oprname"])
    is_only = sum(each["oprname"] == name for each in system_records("pg_operator")) == 1
    return name if is_only else f"pg_catalog.{name}"


def _write_operator_signature(seen: CatalogContext, number: int) -> str:
    found = next(system_records("pg_operator", number), None)
    if found is None:
        return str(number)
    sides = (found["oprleft"], found["oprright"])
    told = (format_type(int(str(side))) if side else "NONE" for side in sides)
    return f"{found['oprname']!s}({','.join(told)})"


def _find_operator(seen: CatalogContext, text: str) -> int | None:
    name = text.strip().rpartition(".")[2]
    found = [_number(each) for each in system_records("pg_operator") if each["oprname"] == name]
    if len(found) > 1:
        raise SqlError("42725", f"more than one operator named {text}")
    return found[0] if found else None


def _find_operator_signature(seen: CatalogContext, text: str) -> int | None:
    name, bracket, arguments = text.rstrip().removesuffix(")").partition("(")
    if not bracket:
        raise SqlError("22P02", "expected a left parenthesis")
    if "," not in arguments:
        raise SqlError("42P02", "missing argument", hint="Use NONE to denote the missing argument of a unary operator.")
    sides = [0 if each.strip().lower() == "none" else find_type(seen, each) for each in arguments.split(",")]
    for each in system_records("pg_operator"):
        if each["oprname"] == name.strip() and [each["oprleft"], each["oprright"]] == sides:
            return _number(each)
    return None


# --- what a database has of its own ---------------------------------------------------------------------------


def _write_role(seen: CatalogContext, number: int) -> str:
    found = seen.catalog.find(number)
    return quoted(found.name) if isinstance(found, Role) else str(number)


def _find_role(seen: CatalogContext, text: str) -> int | None:
    role = seen.catalog.role(parts_of(text)[-1])
    return None if role is None else role.oid


def _write_type(seen: CatalogContext, number: int) -> str:
    name = shown_type(seen, number)
    return str(number) if name == "???" else name


def _write_schema(seen: CatalogContext, number: int) -> str:
    name = schema_name(seen, number)
    return str(number) if name is None else quoted(name)


REFERENCES = {
    types.REGPROC: Reference(_write_function, _find_function, 'function "{}" does not exist', "42883"),
    2202: Reference(_write_signature, _find_signature, 'function "{}" does not exist', "42883"),
    2203: Reference(_write_operator, _find_operator, "operator does not exist: {}", "42883"),
    2204: Reference(_write_operator_signature, _find_operator_signature, "operator does not exist: {}", "42883"),
    types.REGCLASS: Reference(
        shown_relation,
        lambda seen, text: find_relation(seen, parts_of(text)),
        'relation "{}" does not exist',
        "42P01",
    ),
    types.REGTYPE: Reference(_write_type, find_type, 'type "{}" does not exist'),
    3734: Reference(*_names_in("pg_ts_config", "cfgname"), 'text search configuration "{}" does not exist'),
    3769: Reference(*_names_in("pg_ts_dict", "dictname"), 'text search dictionary "{}" does not exist'),
    4089: Reference(
        _write_schema, lambda seen, text: schema_number(seen, parts_of(text)[-1]), 'schema "{}" does not exist', "3F000"
    ),
    4096: Reference(_write_role, _find_role, 'role "{}" does not exist'),
    4191: Reference(*_names_in("pg_collation", "collname"), 'collation "{}" for encoding "UTF8" does not exist'),
}
"""By type."""


def write(seen: CatalogContext, type_: int, number: int) -> str:
    """What a value of a reg… type looks like."""
    return REFERENCES[type_].write(seen, number) if number else "-"


def find(seen: CatalogContext, type_: int, text: str) -> int | None:
    """What `to_regclass` and its like give: None if there is no such object."""
    if text == "-":
        return 0
    if not (text.isascii() and text.isdigit()):
        return REFERENCES[type_].find(seen, text)
    if len(digits := text.lstrip("0") or "0") > 10 or int(digits) >= 2**32:
        raise SqlError("22003", f'value "{text}" is out of range for type oid')
    return int(digits)


def read(seen: CatalogContext, type_: int, text: str) -> int:
    """The value that a text means.

    Raises:
        SqlError: There is no such object.
    """
    found = find(seen, type_, text)
    if found is None:
        kind = REFERENCES[type_]
        raise SqlError(kind.sqlstate, kind.missing.format(".".join(parts_of(text)) if "(" not in text else text))
    return found


class SessionObjects:
    """Converts between OIDs and names for one session. Implements `query.context.function_context.ObjectNames`.

    Args:
        moment: A weak reference to the source of the session's statement context. It returns None once the session is
            gone, because cached plans keep a session's settings and outlive it.
        enums: Finds the session's enum types.
    """

    def __init__(self, moment: Callable[[], Callable[[], StatementContext] | None], enums: Enums) -> None:
        self._moment = moment
        self._enums = enums

    def enum(self, type_: int, *, newest: bool = False) -> EnumType | None:
        return self._enums.find(type_, newest=newest)

    def is_new_label(self, type_: int, key: bytes) -> bool:
        return self._enums.is_new_label(type_, key)

    def _seen(self) -> CatalogContext:
        present = self._moment()
        assert present is not None, "a session that is gone asks for nothing"
        return seen_at(present())

    def name_of(self, type_: int, number: int) -> str:
        return write(self._seen(), type_, number)

    def number_of(self, type_: int, name: str) -> int:
        return read(self._seen(), type_, name)
