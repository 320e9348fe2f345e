"""Look up types by oid or SQL name, and format type names as PostgreSQL does.

Source: PostgreSQL 15, chapter 8; `parse_type.c` and `format_type.c` for the spellings.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache

from mesh.dataclass import dataclass
from query.context.type_scope import SCOPE
from query.errors import SqlError
from query.resolution import modifiers
from query.resolution.tables import table
from query.types import ARRAY_OF, BPCHAR, CITEXT, INTERVAL, TIME, TIMESTAMP, TIMESTAMPTZ, TIMETZ, enum_of

SYSTEM_SCHEMA = "pg_catalog"

ANY = 2276

RECORD_ARRAY = 2287

LAST_BUILT_IN = 9999


@dataclass(frozen=True, slots=True)
class TypeInfo:
    """A type, as `pg_type` describes it."""

    oid: int
    name: str  # such as int4, and _int4 for its arrays
    schema: str
    length: int  # bytes of a value; -1: they differ
    category: str  # one letter: N numeric, S string, D date and time, A array, U user-defined …
    preferred: bool  # of its category, where there is a choice
    element: int  # of an array; 0: it is none
    array: int  # of such values; 0: there is none
    kind: str  # b base, e enum, p pseudo, r range, m multirange
    subtype: int = 0  # of a range; a multirange's range


@dataclass(frozen=True, slots=True)
class Types:
    """A collection of types, indexed by oid and by name."""

    by_oid: dict[int, TypeInfo]
    by_name: dict[str, TypeInfo]


OF_EXTENSIONS = (
    TypeInfo(CITEXT, "citext", "", -1, "S", False, 0, ARRAY_OF[CITEXT], "b"),
    TypeInfo(ARRAY_OF[CITEXT], "_citext", "", -1, "A", False, CITEXT, 0, "b"),
)
"""Statements find these by name only where their extension is installed."""


@lru_cache
def all_types() -> Types:
    """The system's types. They are few, and each statement needs some: they are objects from the start."""
    lines = table("types").all()
    oids = {name: int(oid) for name, oid, *_ in lines}
    found = []
    for name, oid, kind, category, preferred, length, element, array, subtype, *_ in lines:
        # The others that have elements (a point has floats) are no arrays: nothing is done with one after the other.
        inner = oids[element] if category == "A" else 0
        described = (int(length), category, preferred != "", inner, int(array or 0), kind, oids.get(subtype, 0))
        found.append(TypeInfo(int(oid), name, SYSTEM_SCHEMA, *described))
        if array:
            pseudo = "p" if int(array) == RECORD_ARRAY else "b"
            category = "P" if pseudo == "p" else "A"
            found.append(TypeInfo(int(array), f"_{name}", SYSTEM_SCHEMA, -1, category, False, int(oid), 0, pseudo))
    return Types({type_.oid: type_ for type_ in (*found, *OF_EXTENSIONS)}, {type_.name: type_ for type_ in found})


@lru_cache
def declared_types() -> dict[str, TypeInfo]:
    """Return the types that signatures of functions, operators and casts can name."""
    return all_types().by_name | {type_.name: type_ for type_ in OF_EXTENSIONS}


def type_of(oid: int) -> TypeInfo:
    """The type of this number.

    Raises:
        SqlError: 42704, there is none.
    """
    found = all_types().by_oid.get(oid)
    return found or _enum_type(oid)


def _enum_type(oid: int) -> TypeInfo:
    """Describe an enum or its array type. Its own name and schema are known to the catalog alone."""
    enum = enum_of(oid)
    if not enum:
        raise SqlError("42704", f"type with OID {oid} does not exist")
    if oid == enum:
        return TypeInfo(oid, "anyenum", "", 4, "E", False, 0, ARRAY_OF[oid], "e")
    return TypeInfo(oid, "_anyenum", "", -1, "A", False, enum, 0, "b")


def array_of(element: int) -> int:
    """The type of arrays of such values.

    Raises:
        SqlError: 42704, there is none.
    """
    found = type_of(element).array
    if not found:
        raise SqlError("42704", f"could not find array type for data type {format_type(element)}")
    return found


SPELLINGS = {
    "bigint": "int8",
    "bit varying": "varbit",
    "boolean": "bool",
    "char": "bpchar",
    "char varying": "varchar",
    "character": "bpchar",
    "character varying": "varchar",
    "dec": "numeric",
    "decimal": "numeric",
    "double precision": "float8",
    "float": "float8",
    "int": "int4",
    "integer": "int4",
    "national char": "bpchar",
    "national char varying": "varchar",
    "national character": "bpchar",
    "national character varying": "varchar",
    "nchar": "bpchar",
    "nchar varying": "varchar",
    "real": "float4",
    "smallint": "int2",
    "time with time zone": "timetz",
    "time without time zone": "time",
    "timestamp with time zone": "timestamptz",
    "timestamp without time zone": "timestamp",
}
"""SQL's own names, and what `pg_type` has for them."""

ONE_LONG = frozenset({"bit", "char", "character", "national char", "national character", "nchar"})
"""Without a length they have that of 1."""

FLOAT4_BITS_MAX = 24
FLOAT8_BITS_MAX = 53

DIMENSIONS = re.compile(r"(?:\s*\[\s*\d*\s*\])+\s*$|\s+array(?:\s*\[\s*\d*\s*\])?\s*$", re.IGNORECASE)
_PARAMETERS = re.compile(r"\(([^()]*)\)")
_QUOTED = re.compile(r'(?:pg_catalog\s*\.\s*|"pg_catalog"\s*\.\s*)?"((?:[^"]|"")+)"$', re.IGNORECASE)


def read_type(text: str) -> tuple[int, int] | None:
    """Number and modifier of a type as a statement names it: `numeric(10, 2)[]`, `timestamp(3) with time zone`.

    Returns:
        None if there is no such type.

    Raises:
        SqlError: 22023 or 42601, its modifiers are none.
    """
    text = text.strip()
    dimensions = DIMENSIONS.search(text)
    named = text[: dimensions.start()] if dimensions else text
    told = _PARAMETERS.search(named)
    words = " ".join(_PARAMETERS.sub(" ", named, count=1).split())
    quoted = _QUOTED.match(words)
    if quoted:
        name, words = quoted[1].replace('""', '"'), ""
    else:
        words = words.lower().removeprefix(f"{SYSTEM_SCHEMA}.")
        name = "interval" if words.startswith("interval ") else SPELLINGS.get(words, words)
    found = all_types().by_name.get(name)
    if found is None:
        return None
    fields = words.removeprefix("interval").strip() if found.oid == INTERVAL else ""
    oid, modifier = _modified(found.oid, words, told[1] if told else None, fields)
    return (array_of(oid) if dimensions else oid), modifier


def _modified(oid: int, words: str, told: str | None, fields: str) -> tuple[int, int]:
    """The type with what stands in its parentheses; `float(24)` is another type than `float(25)`."""
    if told is None:
        return oid, type_modifier(oid, (1,) if words in ONE_LONG else (), fields)
    try:
        parameters = [int(number) for number in told.split(",")]
    except ValueError as error:
        raise SqlError("42601", "type modifiers must be simple constants or identifiers") from error
    if words != "float":
        return oid, type_modifier(oid, parameters, fields)
    bits = parameters[0]
    if bits < 1:
        raise SqlError("22023", "precision for type float must be at least 1 bit")
    if bits > FLOAT8_BITS_MAX:
        raise SqlError("22023", f"precision for type float must be less than {FLOAT8_BITS_MAX + 1} bits")
    return all_types().by_name["float4" if bits <= FLOAT4_BITS_MAX else "float8"].oid, -1


def type_named(name: str) -> TypeInfo | None:
    """The type of this name, in any of SQL's spellings; None: there is none."""
    found = read_type(name)
    return found and type_of(found[0])


def type_modifier(type_: int, parameters: Sequence[int] = (), fields: str = "") -> int:
    """The modifier of `numeric(10,2)` from (10, 2), of `interval day to second(3)` from (3,) and "day to second".

    Raises:
        SqlError: 22023 for numbers that the type does not take, 42601 for a type that takes none.
    """
    if type_ in modifiers.MODIFIED:
        return modifiers.encode(type_, parameters, fields)
    if parameters:
        raise SqlError("42601", f'type modifier is not allowed for type "{type_of(type_).name}"')
    return -1


SPELLED = {name: spelling for spelling, name in SPELLINGS.items() if spelling not in ONE_LONG} | {
    "bpchar": "character",
    "float8": "double precision",
    "int4": "integer",
    "numeric": "numeric",
    "varchar": "character varying",
}
ZONES = {TIME: " without time zone", TIMESTAMP: " without time zone"} | {
    TIMETZ: " with time zone",
    TIMESTAMPTZ: " with time zone",
}
RESERVED = frozenset({"any", "char"})
"""Names of types that SQL reads as something else where they are not quoted."""


def format_type(oid: int, modifier: int | None = None) -> str:
    """The type as `pg_catalog.format_type` says it, and as errors do.

    Args:
        modifier: Of a column: -1 if it has none. `char` without one is told as `bpchar` then, since `character` means
            `character(1)`. None: of no column.
    """
    if oid == 0:
        return "-"
    if oid > LAST_BUILT_IN and (scope := SCOPE.get()) is not None and (own := scope.name_of(oid)) is not None:
        return own
    type_ = all_types().by_oid.get(oid)
    if type_ is None:
        return "???"
    if type_.element and type_.name.startswith("_"):
        return format_type(type_.element, modifier) + "[]"
    if modifier == -1 and type_.name in ("bpchar", "bit"):
        return "bpchar" if oid == BPCHAR else '"bit"'
    told = modifiers.decode(oid, -1 if modifier is None else modifier) if oid in modifiers.MODIFIED else ""
    if oid not in modifiers.MODIFIED and type_.name not in SPELLED and modifier is not None and modifier >= 0:
        told = f"({modifier})"
    if oid in ZONES:
        return type_.name.removesuffix("tz") + told + ZONES[oid]
    spelled = SPELLED.get(type_.name, type_.name)
    return (f'"{spelled}"' if spelled in RESERVED else spelled) + told
