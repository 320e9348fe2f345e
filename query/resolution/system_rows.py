"""The names and columns of PostgreSQL's system tables, and the rows that they have in every new database.

`tests/tools/postgres_system_rows.py` dumped the rows from a real server. Each data file starts with every column's
usual value, and a row lists only the values that differ, because most do not. Rows are built on demand; only the last
few files are cached.

Tables with per-database contents, such as `pg_class` and `pg_attribute`, have columns here but no rows.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from pathlib import Path

import msgpack

from mesh.dataclass import dataclass
from query.resolution.types import all_types, type_of
from query.types import BOOL, FLOAT4, FLOAT8, Value

FOLDER = Path(__file__).with_name("system")

NULL = "\\N"
EMPTY = "''"

SYSTEM_TABLES = frozenset(
    """
    pg_aggregate pg_am pg_amop pg_amproc pg_cast pg_collation pg_conversion pg_description pg_language pg_opclass
    pg_operator pg_opfamily pg_proc pg_range pg_tablespace pg_ts_config pg_ts_config_map pg_ts_dict pg_ts_parser
    pg_ts_template pg_type
    """.split()  # noqa: SIM905  # a list of words is read as one
)
"""Those whose rows are here."""


@dataclass(frozen=True, slots=True)
class SystemColumn:
    name: str
    type: int
    not_null: bool


@dataclass(frozen=True, slots=True)
class SystemRelation:
    """A table or view of `pg_catalog` or `information_schema`."""

    schema: str
    name: str
    oid: int
    kind: str  # r table, v view
    described: str  # its columns, as the file has them

    @property
    def width(self) -> int:
        """How many columns it has."""
        return self.described.count(",") + 1

    @property
    def columns(self) -> tuple[SystemColumn, ...]:
        return _columns(self.described)


OWN = SystemRelation(
    "pg_catalog",
    "freecloud_tables",
    16000,
    "v",
    "table_schema name,table_name name,strategy text,slot_map _int4,shard_key name,shard_step text,shard_map json",
)
"""PostgreSQL has no such view. It is found by its name and its number, but not listed among the others."""

INSTANCES = SystemRelation(
    "pg_catalog",
    "db_instances",
    16010,
    "v",
    "name name,role text,state text,host text,port int4,database text,size_bytes int8",
)

CHANGES = SystemRelation(
    "pg_catalog",
    "freecloud_changes",
    16020,
    "v",
    "datname name,relid oid,rows_entry int8,definition_entry int8,catalog_entry int8",
)

_OWN_VIEWS = {(view.schema, view.name): view for view in (OWN, INSTANCES, CHANGES)}


@lru_cache(maxsize=16)
def _columns(described: str) -> tuple[SystemColumn, ...]:
    types = all_types().by_name
    columns = []
    for column in described.split(","):
        name, type_ = column.removesuffix("!").split(" ")
        columns.append(SystemColumn(name, types[type_].oid, column.endswith("!")))
    return tuple(columns)


@lru_cache
def _relations() -> dict[tuple[str, str], SystemRelation]:
    found = {}
    for line in (FOLDER / "relations.tsv").read_text().splitlines():
        schema, name, oid, kind, described = line.split("\t")
        found[schema, name] = SystemRelation(schema, name, int(oid), kind, described)
    return found


@lru_cache
def _by_number() -> dict[int, SystemRelation]:
    return {relation.oid: relation for relation in (*_relations().values(), *_OWN_VIEWS.values())}


def system_relation(schema: str, name: str) -> SystemRelation | None:
    """The relation of this name; None: there is none."""
    return _OWN_VIEWS.get((schema, name)) or _relations().get((schema, name))


def system_relation_with(number: int) -> SystemRelation | None:
    """The relation of this number; None: there is none."""
    return _by_number().get(number)


def system_relations() -> Iterable[SystemRelation]:
    """All of them."""
    return _relations().values()


@dataclass(frozen=True, slots=True)
class _File:
    """The bundled data file with one system table's built-in rows: its text, and each column's parser and default."""

    text: str
    readers: tuple[Callable[[str], Value], ...]
    usual: tuple[Value, ...]

    def row(self, line: str) -> tuple[Value, ...]:
        row = list(self.usual)
        for place, field in enumerate(line.split("\t")):
            if field:
                row[place] = _value(field, self.readers[place])
        return tuple(row)


@lru_cache(maxsize=4)
def _file(name: str) -> _File:
    relation = system_relation("pg_catalog", name)
    assert relation and name in SYSTEM_TABLES, f"{name} has no rows of its own"
    readers = tuple(_reader(column.type) for column in relation.columns)
    first, _, text = (FOLDER / f"{name}.tsv").read_text().partition("\n")
    usual = (_value(field, read) for field, read in zip(first.split("\t"), readers, strict=True))
    # Each line has a tab behind its first field then, also where there is no other one.
    return _File("\n" + text.replace("\n", "\t\n"), readers, tuple(usual))


def system_rows(name: str) -> Iterator[tuple[Value, ...]]:
    """The rows of one of `SYSTEM_TABLES`, in stored form in the order of their numbers."""
    file = _file(name)
    for line in file.text[1:].splitlines():
        yield file.row(line)


def system_rows_of(name: str, number: int) -> Iterator[tuple[Value, ...]]:
    """Those whose first column, the number of an object, is this."""
    file = _file(name)
    start = "\n\t" if number == file.usual[0] else f"\n{number}\t"
    place = file.text.find(start)
    while place >= 0 and file.text.startswith(start, place):
        end = file.text.index("\n", place + 1)
        yield file.row(file.text[place + 1 : end])
        place = end


def _value(field: str, read: Callable[[str], Value]) -> Value:
    return None if field == NULL else read("" if field == EMPTY else field)


def _reader(type_: int) -> Callable[[str], Value]:
    """What makes the stored form out of what PostgreSQL prints; arrays are told as JSON."""
    described = type_of(type_)
    if type_ == BOOL:
        return lambda field: int(field == "true")
    if type_ in (FLOAT4, FLOAT8):
        return float
    if described.category == "N":
        return int
    if not described.element:
        return str
    element = _reader(described.element)
    if described.name.startswith("_"):
        return lambda field: _array(1, [element(str(value)) for value in json.loads(field)])
    return lambda field: _array(0, [element(value) for value in field.split()])


def _array(lower_bound: int, elements: list[Value]) -> bytes:
    packed: bytes = msgpack.packb([[[lower_bound, len(elements)]] if elements else [], elements])
    return packed
