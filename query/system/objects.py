"""SQL functions that return the names and definitions of catalog objects.

Source: PostgreSQL 15, sections 9.26.3 to 9.26.6.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache, partial

from query.catalog.catalog import PG_CATALOG, PG_TEMP
from query.catalog.definitions import MaterializedView, Role, Sequence, Table, View
from query.context.settings import StatementContext
from query.errors import SqlError, unsupported
from query.functions.library import Library
from query.parse.dotted_names import parts_of
from query.resolution.system_rows import system_relation, system_rows
from query.system import ddl_text, lookups
from query.system.databases import PG_CLASS, descriptions_of
from query.system.library import seen_at, system_records
from query.system.names import is_visible, qualified, relation_name, shown_type
from query.system.references import find, read
from query.types import REGCLASS, Value

LIBRARY = Library()


# --- types and names ------------------------------------------------------------------------------------------


@LIBRARY.scalar("format_type", strict=False, momentary=True)
def type_name(moment: StatementContext, type_: int | None, typmod: int | None) -> str | None:
    return None if type_ is None else shown_type(seen_at(moment), type_, typmod)


@LIBRARY.scalar("pg_typeof", strict=False, typed=True)
def type_of_value(types: tuple[int, ...], value: Value) -> int:
    return types[0]


@LIBRARY.scalar("pg_get_userbyid", momentary=True)
def role_name(moment: StatementContext, number: int) -> str:
    found = seen_at(moment).catalog.find(number)
    return found.name if isinstance(found, Role) else f"unknown (OID={number})"


def _finder(type_: int) -> Callable[[StatementContext, str], int | None]:
    def found(moment: StatementContext, name: str) -> int | None:
        try:
            return find(seen_at(moment), type_, name)
        except SqlError as error:
            if error.sqlstate != "42725":  # several have that name
                raise
            return None

    return found


for _name, _type in {
    "to_regproc": 24,
    "to_regprocedure": 2202,
    "to_regoper": 2203,
    "to_regoperator": 2204,
    "to_regclass": 2205,
    "to_regtype": 2206,
    "to_regnamespace": 4089,
    "to_regrole": 4096,
    "to_regcollation": 4191,
}.items():
    LIBRARY.scalar(_name, momentary=True)(_finder(_type))


@LIBRARY.scalar("text_regclass", momentary=True)
def relation_named(moment: StatementContext, name: str) -> int:
    return read(seen_at(moment), REGCLASS, name)


@LIBRARY.scalar("pg_table_is_visible", momentary=True)
def table_is_visible(moment: StatementContext, number: int) -> int | None:
    found = is_visible(seen_at(moment), number)
    return None if found is None else int(found)


@LIBRARY.scalar("pg_type_is_visible", momentary=True)
def type_is_visible(moment: StatementContext, number: int) -> int | None:
    shown = shown_type(seen_at(moment), number)
    return (
        None
        if shown in ("-", "???")
        else int(len(parts_of(shown.removesuffix("[]"))) == 1 if '"' in shown else "." not in shown)
    )


@cache
def _numbers_in(table: str) -> frozenset[Value]:
    return frozenset(row[0] for row in system_rows(table))


def _is_there(table: str, number: int) -> int | None:
    """These are all in pg_catalog, where everybody looks."""
    return 1 if number in _numbers_in(table) else None


for _name in ("collation", "conversion", "opclass", "operator", "opfamily"):
    LIBRARY.scalar(f"pg_{_name}_is_visible")(partial(_is_there, f"pg_{_name}"))
for _name in ("config", "dict", "parser", "template"):
    LIBRARY.scalar(f"pg_ts_{_name}_is_visible")(partial(_is_there, f"pg_ts_{_name}"))


# --- definitions ----------------------------------------------------------------------------------------------


@LIBRARY.scalar("pg_get_expr", "pg_get_expr_ext", momentary=True)
def expression(moment: StatementContext, text: str, relation: int, is_pretty: int = 0) -> str:
    seen = seen_at(moment)
    table = seen.catalog.find(relation)
    return ddl_text.node(seen, table if isinstance(table, Table) else None, text, is_pretty=bool(is_pretty))


@LIBRARY.scalar("pg_get_indexdef", momentary=True)
def index(moment: StatementContext, number: int) -> str | None:
    return ddl_text.index(seen_at(moment), number)


@LIBRARY.scalar("pg_get_indexdef_ext", momentary=True)
def index_or_column(moment: StatementContext, number: int, column: int, is_pretty: int) -> str | None:
    """All of it for column 0."""
    if column:
        return ddl_text.index_column(seen_at(moment), number, column, is_pretty=bool(is_pretty))
    return ddl_text.index(seen_at(moment), number, is_pretty=bool(is_pretty))


@LIBRARY.scalar("pg_get_constraintdef", momentary=True)
def constraint(moment: StatementContext, number: int) -> str | None:
    return ddl_text.constraint(seen_at(moment), number)


@LIBRARY.scalar("pg_get_constraintdef_ext", momentary=True)
def constraint_for_people(moment: StatementContext, number: int, is_pretty: int) -> str | None:
    return ddl_text.constraint(seen_at(moment), number, is_pretty=bool(is_pretty))


@LIBRARY.scalar("pg_get_viewdef", "pg_get_viewdef_ext", momentary=True)
def view(moment: StatementContext, number: int, is_pretty: int = 0) -> str | None:
    seen = seen_at(moment)
    found = seen.catalog.find(number)
    if not isinstance(found, View | MaterializedView):
        return None
    return ddl_text.query(seen, found.as_view(), is_pretty=bool(is_pretty))


@LIBRARY.scalar("pg_get_viewdef_wrap", momentary=True)
def wrapped_view(moment: StatementContext, number: int, width: int) -> str | None:
    if width:
        raise unsupported("pg_get_viewdef with a wrap column")
    return view(moment, number, is_pretty=1)


@LIBRARY.scalar("pg_get_viewdef_name", "pg_get_viewdef_name_ext", momentary=True)
def view_named(moment: StatementContext, name: str, is_pretty: int = 0) -> str | None:
    return view(moment, lookups.relation(seen_at(moment), name), is_pretty)


@LIBRARY.scalar("pg_get_serial_sequence", momentary=True)
def serial_sequence(moment: StatementContext, table: str, column: str) -> str | None:
    """The sequence that belongs to a column."""
    seen = seen_at(moment)
    relation = lookups.relation(seen, table)
    found, number = seen.catalog.find(relation), lookups.column(seen, relation, column)
    if not isinstance(found, Table):
        return None
    for each in seen.catalog.relations(found.schema):
        if isinstance(each, Sequence) and (each.table, each.column) == (found.oid, number):
            return qualified(relation_name(seen, each.oid) or ())
    return None


# --- functions ------------------------------------------------------------------------------------------------


@LIBRARY.scalar("pg_get_function_sqlbody")
def function_body(number: int) -> str | None:
    """Of those that PostgreSQL has written in SQL; `pg_proc` has it in one line."""
    found = next(system_records("pg_proc", number), None)
    return str(found["prosqlbody"]).replace(r"\n", "\n") if found and found["prosqlbody"] else None


# --- descriptions ---------------------------------------------------------------------------------------------


def _description(moment: StatementContext, number: int, table: int, column: int = 0) -> str | None:
    """What COMMENT has said about an object; it is known by the system table that it stands in, and its number."""
    for row in descriptions_of(seen_at(moment), number):
        if (row["classoid"], row.get("objsubid", 0)) == (table, column):
            return str(row["description"])
    return None


@LIBRARY.scalar("obj_description(oid)", "obj_description(oid,name)", momentary=True)
def object_description(moment: StatementContext, number: int, table: str = "pg_class") -> str | None:
    found = system_relation(PG_CATALOG, table)
    return _description(moment, number, found.oid) if found is not None else None


@LIBRARY.scalar("col_description(oid,int4)", momentary=True)
def column_description(moment: StatementContext, number: int, column: int) -> str | None:
    return _description(moment, number, PG_CLASS, column)


LIBRARY.inline("NULL", "shobj_description(oid,name)")  # databases and roles have none


# --- what there is none of ------------------------------------------------------------------------------------


LIBRARY.inline(
    "NULL",
    "pg_get_ruledef",
    "pg_get_ruledef_ext",
    "pg_get_partkeydef",
    "pg_get_partition_constraintdef",
    "pg_get_statisticsobjdef",
    "pg_get_statisticsobjdef_columns",
    "pg_partition_root",
    "pg_statistics_obj_is_visible",
)


@LIBRARY.scalar("row_security_active", "row_security_active_name", momentary=True)
def has_policies(moment: StatementContext, table: int | str) -> int:
    if isinstance(table, str):
        lookups.relation(seen_at(moment), table)
    return 0


@LIBRARY.scalar("pg_relation_is_publishable", momentary=True)
def is_publishable(moment: StatementContext, number: int) -> int | None:
    """By its kind; there are no publications."""
    seen = seen_at(moment)
    name = relation_name(seen, number)
    return None if name is None else int(isinstance(seen.catalog.find(number), Table) and name[0] != PG_TEMP)
