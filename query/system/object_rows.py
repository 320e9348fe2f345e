"""Set-returning functions that list an object's grants or options.

Source: PostgreSQL 15, sections 9.26.2, 9.26.3 and 9.27.10; `acl.c` (aclexplode).
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from query.catalog.definitions import PUBLIC, Grant
from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Library, Rows
from query.system.access_lists import written
from query.system.library import seen_at
from query.types import Value
from query.values.array_form import listed, unpack

LIBRARY = Library()

PRIVILEGES = {
    "r": "SELECT",
    "a": "INSERT",
    "w": "UPDATE",
    "d": "DELETE",
    "D": "TRUNCATE",
    "x": "REFERENCES",
    "t": "TRIGGER",
    "X": "EXECUTE",
    "U": "USAGE",
    "C": "CREATE",
    "c": "CONNECT",
    "T": "TEMPORARY",
    "s": "SET",
    "A": "ALTER SYSTEM",
}
"""By the letters of an `aclitem`."""

USUAL = {
    "c": ("", ""), "r": ("", "arwdDxt"), "s": ("", "rwU"), "d": ("Tc", "CTc"), "f": ("X", "X"), "l": ("U", "U"),
    "L": ("", "rw"), "n": ("", "UC"), "p": ("", "sA"), "t": ("", "C"), "F": ("", "U"), "S": ("", "U"), "T": ("U", "U"),
}  # fmt: skip
"""What everybody and the owner may, by the letters that `acldefault` has for kinds of objects."""

_ITEM = re.compile(r'("(?:[^"]|"")*"|[^=]*)=([a-zA-Z*]*)/(.*)', re.DOTALL)


def grants(moment: StatementContext, items: bytes) -> Iterator[tuple[Value, ...]]:
    """Grantor, grantee, privilege, and whether it may be passed on."""
    catalog = seen_at(moment).catalog
    for item in unpack(items)[1]:
        match = _ITEM.fullmatch(str(item))
        assert match is not None, "an aclitem is written so"
        names = (name[1:-1].replace('""', '"') if name.startswith('"') else name for name in match.group(1, 3))
        grantee, grantor = (getattr(catalog.role(name), "oid", 0) for name in names)
        for letter, star in re.findall(r"([a-zA-Z])(\*?)", match[2]):
            yield grantor, grantee, PRIVILEGES[letter], int(star == "*")


@LIBRARY.scalar("acldefault_sql", momentary=True)
def usual_grants(moment: StatementContext, kind: str, owner: int) -> Value:
    """What an access list means that is NULL."""
    if kind not in USUAL:
        raise SqlError("XX000", f"unrecognized objtype abbreviation: {kind}")
    catalog, usual = seen_at(moment).catalog, zip((PUBLIC, owner), USUAL[kind], strict=True)
    return listed([written(catalog, Grant(role, letters, "", owner)) for role, letters in usual if letters])


def options(items: bytes) -> Iterator[tuple[Value, ...]]:
    """Name and value of what is written as name=value."""
    for item in unpack(items)[1]:
        if item is None:
            raise SqlError("22004", "null array element not allowed in this context")
        name, equal, value = str(item).partition("=")
        yield name, value if equal else None


def numbered(array: bytes) -> Iterator[tuple[Value, ...]]:
    """The elements, each with its place from 1."""
    return ((element, place) for place, element in enumerate(unpack(array)[1], 1))


def none(*_: Value) -> tuple[tuple[Value, ...], ...]:
    """Tables have no partitions here, and nobody notifies."""
    return ()


LIBRARY.add("aclexplode", Rows(grants, ("grantor", "grantee", "privilege_type", "is_grantable"), momentary=True))
LIBRARY.add("pg_options_to_table", Rows(options, ("option_name", "option_value")))
LIBRARY.add("_pg_expandarray(anyarray)", Rows(numbered, ("x", "n")))
LIBRARY.add("pg_partition_ancestors", Rows(none, ("relid",)))
LIBRARY.add("pg_partition_tree", Rows(none, ("relid", "parentrelid", "isleaf", "level")))
LIBRARY.add("pg_listening_channels", Rows(none, ("pg_listening_channels",)))
