"""PostgreSQL's type OIDs, and the representation of each type in SQLite: its *stored form*.

| type | stored form |
|---|---|
| bool | INTEGER 0 or 1 |
| int2, int4, int8, oid, xid and the reg… types | INTEGER |
| tid | INTEGER: the row's number in its table |
| float4, float8 | REAL; NaN is the TEXT `NaN`, which sorts after all numbers, as it does in PostgreSQL |
| numeric | TEXT as PostgreSQL prints it, with all its digits: `12.50`, `NaN`, `-Infinity` |
| text, varchar, name, "char", json, jsonpath, xml, aclitem, pg_node_tree, unknown | TEXT |
| char(n) | TEXT without trailing spaces; with them if it has no n (`query.bind.char_padding`) |
| jsonb | TEXT as PostgreSQL prints it |
| bytea | BLOB |
| uuid | BLOB of 16 bytes |
| date | INTEGER days since 2000-01-01; infinity is 2147483647, and -2147483648 |
| timestamp, timestamptz | INTEGER microseconds since 2000-01-01 (UTC); infinity is the highest int8, and the lowest |
| time | INTEGER microseconds since midnight |
| timetz | BLOB, big-endian: microseconds since midnight UTC + 2^62 (uint64), seconds west + 2^30 (uint32) |
| interval | BLOB, big-endian: total microseconds + 2^127 (uint128); months, days (int32), microseconds (int64) |
| enums | BLOB: the key of the label (`query.values.enum_labels`) |
| record | BLOB: msgpack of [[[name, type] of each field], [their values]] |
| arrays, int2vector, oidvector | BLOB: msgpack of [[lower bound, length] of each dimension, [elements]] |

NULL is NULL. Stored forms compare as PostgreSQL compares the values, except for numeric, jsonb, arrays and records,
which need a sort key (`query.values.keys`). Intervals compare by their first 16 bytes only, in which a month counts as
30 days.

Source: `pg_type` of PostgreSQL 15; its binary formats where there is a choice (dates count from 2000).
"""

from __future__ import annotations

from typing import Any

Value = int | float | str | bytes | None
"""A value in its stored form."""

BOOL = 16
BYTEA = 17
CHAR = 18
"""The one-byte type `"char"` of the system's own tables; `char(n)` is BPCHAR."""
NAME = 19
INT8 = 20
INT2 = 21
INT4 = 23
INT2VECTOR = 22
REGPROC = 24
TEXT = 25
OID = 26
TID = 27
"""Where a row lies: `ctid`. Here it stays when the row is changed."""
XID = 28
XID8 = 5069
OIDVECTOR = 30
JSON = 114
ANYARRAY = 2277
ANYENUM = 3500
NODE_TREE = 194
"""Expressions of the catalog, `pg_node_tree`: their text."""
FLOAT4 = 700
FLOAT8 = 701
UNKNOWN = 705
"""Of a string in a statement, and of NULL, until its place tells what it is."""
CIDR = 650
INET = 869
ACLITEM = 1033
BPCHAR = 1042
VARCHAR = 1043
DATE = 1082
TIME = 1083
TIMESTAMP = 1114
TIMESTAMPTZ = 1184
INTERVAL = 1186
TIMETZ = 1266
NUMERIC = 1700
REGCLASS = 2205
REGTYPE = 2206
RECORD = 2249
VOID = 2278
UUID = 2950
JSONB = 3802
JSONPATH = 4072
CITEXT = 16000
"""The type of the extension `citext`. It is stored as text, and compared by `query.values.letter_case`."""

REFERENCES = (REGPROC, 2202, 2203, 2204, REGCLASS, REGTYPE, 3734, 3769, 4089, 4096, 4191)
"""regproc, regprocedure, regoper, regoperator, regclass, regtype, regconfig, regdictionary, regnamespace, regrole and
regcollation: numbers of objects that print as names."""

ENUMS = 0x4000_0000
"""An enum's oid is this plus an object number, so the oid alone tells how its values are stored and compared."""

ENUM_ARRAYS = 0x6000_0000
"""The same for the array type of an enum."""

_ENUMS_MAX = ENUM_ARRAYS - ENUMS


def is_enum(type_: int) -> bool:
    return ENUMS <= type_ < ENUM_ARRAYS


def enum_of(type_: int) -> int:
    """Return the enum that a type is, or is an array of; 0 for all other types."""
    return ENUMS + type_ % _ENUMS_MAX if ENUMS <= type_ < ENUM_ARRAYS + _ENUMS_MAX else 0


class _Related(dict[int, int]):
    """Maps element type OIDs to array type OIDs, or the reverse. Enum entries are computed on lookup, not stored."""

    def __init__(self, built_in: dict[int, int], first: int, related: int) -> None:
        super().__init__(built_in)
        self._enums, self._offset = range(first, first + _ENUMS_MAX), related - first

    def __missing__(self, type_: int) -> int:
        if type_ not in self._enums:
            raise KeyError(type_)
        return type_ + self._offset

    def __contains__(self, type_: object) -> bool:
        return dict.__contains__(self, type_) or (isinstance(type_, int) and type_ in self._enums)

    def get(self, type_: int, default: Any = None, /) -> Any:
        return self[type_] if type_ in self else default  # this is `get`


_ARRAYS = {
    BOOL: 1000,
    BYTEA: 1001,
    CHAR: 1002,
    CIDR: 651,
    INET: 1041,
    NAME: 1003,
    INT8: 1016,
    INT2: 1005,
    INT4: 1007,
    REGPROC: 1008,
    TEXT: 1009,
    OID: 1028,
    TID: 1010,
    JSON: 199,
    FLOAT4: 1021,
    FLOAT8: 1022,
    BPCHAR: 1014,
    VARCHAR: 1015,
    DATE: 1182,
    TIME: 1183,
    TIMESTAMP: 1115,
    TIMESTAMPTZ: 1185,
    INTERVAL: 1187,
    TIMETZ: 1270,
    NUMERIC: 1231,
    REGCLASS: 2210,
    REGTYPE: 2211,
    UUID: 2951,
    JSONB: 3807,
    RECORD: 2287,
    ACLITEM: 1034,
    CITEXT: 16001,
}

ARRAY_OF = _Related(_ARRAYS, ENUMS, ENUM_ARRAYS)
"""The type whose values are arrays of a type's; of any number of dimensions."""

ELEMENT_OF = _Related({array: element for element, array in _ARRAYS.items()}, ENUM_ARRAYS, ENUMS)

NAME_TYPES = frozenset((NAME, ARRAY_OF[NAME]))
"""The types whose own collation is "C"."""

NAMES_OBJECTS = frozenset((*REFERENCES, *(ARRAY_OF[type_] for type_ in REFERENCES if type_ in ARRAY_OF), RECORD))
"""The text of such a value may depend on the session that writes it: a record can have anything in it."""


def collation_for(type_: int, declared: str) -> str:
    """Return the collation of a value of this type, given the declared one or "" for none.

    The database's collation is "", except for a `name`, where it is "default".
    """
    if type_ in NAME_TYPES:
        return declared or "C"
    return "" if declared == "default" else declared
