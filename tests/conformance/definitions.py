"""What two catalogs say after the same definitions: PostgreSQL's, and ours."""

from __future__ import annotations

from collections.abc import Iterator

import psycopg

from query.catalog.catalog import Catalog
from query.catalog.definitions import Index, Relation, Sequence, Table, View
from query.defining.expressions import with_names
from query.resolution.types import format_type
from query.store.catalog import DATABASE

HIDDEN = "('pg_catalog', 'information_schema', 'pg_toast')"

COLUMNS = f"""
select case when nspname like 'pg_temp%' then 'pg_temp' else nspname end, relname, attname,
    format_type(atttypid, atttypmod), attnotnull, coalesce(pg_get_expr(adbin, adrelid), ''), attidentity::text,
    attgenerated <> ''
from pg_attribute join pg_class c on c.oid = attrelid join pg_namespace n on n.oid = relnamespace
    left join pg_attrdef on adrelid = attrelid and adnum = attnum
where attnum > 0 and not attisdropped and relkind in ('r', 'v') and nspname not in {HIDDEN}
"""

CONSTRAINTS = f"""
select relname, contype::text, conname,
    array(select attname::text from unnest(conkey) with ordinality u(k, o)
        join pg_attribute on attnum = k and attrelid = conrelid order by case when contype = 'c' then k else o end),
    case when confrelid = 0 then '' else confrelid::regclass::text end,
    array(select attname::text from unnest(confkey) with ordinality u(k, o)
        join pg_attribute on attnum = k and attrelid = confrelid order by o),
    replace(confupdtype::text || confdeltype::text || confmatchtype::text, ' ', ''), condeferrable, condeferred
from pg_constraint join pg_class c on c.oid = conrelid join pg_namespace n on n.oid = relnamespace
where nspname not in {HIDDEN}
"""

SEQUENCES = """
select nspname, relname, format_type(seqtypid, null), seqstart, seqincrement, seqmin, seqmax, seqcycle
from pg_sequence join pg_class c on c.oid = seqrelid join pg_namespace n on n.oid = relnamespace
"""

INDEXES = f"""
select nspname, i.relname, t.relname, indisunique
from pg_index join pg_class i on i.oid = indexrelid join pg_class t on t.oid = indrelid
    join pg_namespace n on n.oid = i.relnamespace
where nspname not in {HIDDEN} and not exists (select from pg_constraint where conindid = indexrelid)
"""


def told_by_postgres(connection: psycopg.Connection) -> list[str]:
    """One line for each fact."""
    queries = {"column": COLUMNS, "constraint": CONSTRAINTS, "sequence": SEQUENCES, "index": INDEXES}
    return sorted(str((kind, *row)) for kind, query in queries.items() for row in connection.execute(query))


def told_by_us(catalog: Catalog) -> list[str]:
    """The same facts."""
    return sorted(str(fact) for relation in catalog.everything(DATABASE.oid) for fact in _facts(catalog, relation))


def _facts(catalog: Catalog, found: Relation) -> Iterator[tuple[object, ...]]:
    schema = catalog.schema_of(found).name
    match found:
        case Table():
            yield from _table_facts(catalog, found, schema)
        case View():
            for column in found.columns:
                type_ = format_type(column.type, column.typmod)
                yield "column", schema, found.name, column.name, type_, False, "", "", False
        case Sequence():
            bounds = found.start, found.increment, found.minimum, found.maximum, found.cycles
            yield "sequence", schema, found.name, format_type(found.type), *bounds
        case Index():
            yield "index", schema, found.name, catalog.table(found.table).name, found.unique


def _table_facts(catalog: Catalog, table: Table, schema: str) -> Iterator[tuple[object, ...]]:
    def names(numbers: tuple[int, ...], of: Table = table) -> list[str]:
        return [of.columns[number - 1].name for number in numbers]

    for column in table.columns:
        if not column.dropped:
            text = with_names(column.default or column.generated, lambda oid: getattr(catalog.find(oid), "name", "?"))
            type_ = format_type(column.type, column.typmod)
            rest = column.not_null, text, column.identity, column.generated != ""
            yield "column", schema, table.name, column.name, type_, *rest
    for key in table.keys:
        kind = "p" if key.primary else "u"
        yield "constraint", table.name, kind, key.name, names(key.columns), "", [], "", key.deferrable, key.deferred
    for check in table.checks:
        yield "constraint", table.name, "c", check.name, names(check.columns), "", [], "", False, False
    for foreign in table.foreign_keys:
        target = catalog.table(foreign.target)
        actions = foreign.on_update + foreign.on_delete + foreign.match
        whose = target.name, names(foreign.target_columns, target), actions
        timing = foreign.deferrable, foreign.deferred
        yield "constraint", table.name, "f", foreign.name, names(foreign.columns), *whose, *timing
