"""The declared types of PL/pgSQL variables, and the conversion of assigned values to those types."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from mesh.dataclass import dataclass
from query.bind.context import Context
from query.bind.expressions import Expressions
from query.catalog.catalog import Catalog
from query.catalog.definitions import ROW_TYPE, Table, View
from query.errors import SqlError, unsupported
from query.parse.tree import TypeName
from query.plpgsql.tree import CopiedType
from query.prepared import ResultColumn, Row
from query.resolution.types import type_named
from query.routines.host import Datum, Host
from query.routines.rows import column_datum
from query.types import BPCHAR, RECORD, TEXT, UNKNOWN, Value, collation_for
from query.values import record_form
from query.values.codecs import codec_of

Fields = tuple[tuple[str, Datum], ...]

NULL_ROW = Datum(RECORD, None)

NULL_TEXT = Datum(TEXT, None)


@dataclass(frozen=True, slots=True)
class Declared:
    """The declared type of a PL/pgSQL variable.

    For a row type, `fields` lists the fields with NULL values. A RECORD variable gets its fields from the assigned row.
    """

    type: int
    typmod: int = -1
    fields: Fields | None = None
    collation: str = ""

    @property
    def null(self) -> Datum:
        return Datum(self.type, None, self.typmod)


def row_type(relation: Table | View) -> Declared:
    columns = relation.columns if isinstance(relation, View) else [one for one in relation.columns if one.is_visible]
    fields = ((each.name, Datum(each.type, None, each.typmod, collation=each.collation)) for each in columns)
    return Declared(RECORD, fields=tuple(fields))


def signature_type(catalog: Catalog, type_: int) -> Declared:
    """Return the type of a parameter or result."""
    relation = catalog.find(type_ - ROW_TYPE) if type_ >= ROW_TYPE else None
    return row_type(relation) if isinstance(relation, Table | View) else Declared(type_)


def written_type(written: TypeName | CopiedType, context: Context) -> Declared:
    """Look up the type in a declaration, unless it is that of another variable."""
    if isinstance(written, CopiedType):
        return _copied_type(written, context)
    if written.name == ("record",) and not written.dimensions:
        return Declared(RECORD)
    if len(written.name) > 1 or type_named(written.name[0]) is None:
        relation = context.find_relation(written.name)
        if isinstance(relation, Table | View):
            if written.dimensions:
                raise unsupported(f'an array of the row type of "{relation.name}"')
            return row_type(relation)
    return Declared(*Expressions(context).type_named(written))


def _copied_type(written: CopiedType, context: Context) -> Declared:
    parts = written.parts if written.is_row else written.parts[:-1]
    relation = context.find_relation(parts) if parts else None
    if written.is_row:
        if not isinstance(relation, Table | View):
            raise SqlError("42P01", f'relation "{".".join(parts)}" does not exist')
        return row_type(relation)
    for name, column in row_type(relation).fields or () if isinstance(relation, Table | View) else ():
        if name == written.parts[-1]:
            return Declared(column.type, column.typmod, collation=collation_for(column.type, column.collation))
    raise SqlError("42601", f'invalid type name "{".".join(written.parts)}%TYPE"')


def row_datum(columns: Sequence[ResultColumn], row: Row | None) -> Datum:
    """Return a result row as one value. Without a row, every field is NULL."""
    values = row if row is not None else (None,) * len(columns)
    pairs = zip(columns, values, strict=True)
    return Datum(RECORD, None, fields=tuple((each.name, column_datum(each, value)) for each, value in pairs))


def filled(shape: Fields, values: Sequence[Value]) -> Datum:
    """Return a row with these fields and values."""
    pairs = zip(shape, values, strict=True)
    fields = ((name, Datum(one.type, value, one.typmod, collation=one.collation)) for (name, one), value in pairs)
    return Datum(RECORD, None, fields=tuple(fields))


def fields_of(datum: Datum) -> Fields | None:
    """Return the fields of a row, or None for NULL."""
    if datum.fields is not None or datum.value is None:
        return datum.fields
    names, values = record_form.unpack(datum.value)
    return tuple((name, Datum(type_, value)) for (name, type_), value in zip(names, values, strict=True))


def stored(datum: Datum) -> Value:
    """Return the stored form of a value, packing a row."""
    if datum.fields is None:
        return datum.value
    names = [(name, each.type) for name, each in datum.fields]
    return record_form.pack(names, [without_modifier(each) for _, each in datum.fields])


def without_modifier(datum: Datum) -> Value:
    """Return the stored form for a place that has no type modifier, where a char(n) keeps its padding."""
    if datum.type == BPCHAR and isinstance(datum.value, str):
        return datum.value.ljust(datum.typmod - 4)
    return stored(datum)


def text_of(host: Host, datum: Datum) -> str | None:
    """Return a value as a client would read it."""
    value = stored(datum)
    return None if value is None else codec_of(datum.type).write_text(value, datum.typmod, host.settings)


async def converted(host: Host, datum: Datum, to: Declared) -> Datum:
    """Convert a value as an assignment does. Rows are matched by position."""
    if to.type != RECORD:
        if datum.type == to.type and datum.typmod == to.typmod:
            return datum
        value = stored(datum)
        if value is not None and (datum.type != to.type or to.typmod != -1 or datum.type == BPCHAR):
            value = await host.convert(Datum(datum.type, value, datum.typmod), to.type, to.typmod)
        return Datum(to.type, value, to.typmod)
    if datum.type != RECORD and datum.value is not None:
        if to.fields is not None and datum.type in (TEXT, UNKNOWN):
            raise unsupported("assignment of text to a row variable")
        raise SqlError("42804", "cannot assign non-composite value to a record variable")
    given = fields_of(datum)
    if given is None:
        return NULL_ROW
    if to.fields is None:
        return Datum(RECORD, None, fields=given)
    fields = list(to.fields)
    for place, ((name, column), (_, each)) in enumerate(zip(to.fields, given, strict=False)):
        fields[place] = name, await converted_field(host, each, column)
    return Datum(RECORD, None, fields=tuple(fields))


async def converted_field(host: Host, datum: Datum, field: Datum) -> Datum:
    """Convert a value that is assigned to a row's field, which keeps its type and its collation."""
    return with_collation(await converted(host, datum, Declared(field.type, field.typmod)), field.collation)


def with_collation(datum: Datum, collation: str) -> Datum:
    return datum if datum.collation == collation else replace(datum, collation=collation)
