"""The rows of user-defined functions in `pg_proc` and `information_schema`, and `pg_language`.

Source: PostgreSQL 15, sections 37.33, 37.41, 37.45, 53.29 and 53.39.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.catalog import PG_CATALOG
from query.catalog.definitions import PUBLIC, ROW_TYPE, Function, FunctionParameter
from query.catalog.privileges import rights_of
from query.context.parameter_values import parameter_named
from query.resolution.types import type_of
from query.system import ddl_text
from query.system.access_lists import access_list, all_grants, holds
from query.system.library import CatalogContext, Record, SystemTables, system_records
from query.system.names import relation_name
from query.system.routine_names import routine_with
from query.system.standard_tables import NO, YES, described_type, place
from query.values.array_form import listed

TABLES = SystemTables()

LANGUAGES = {"sql": 14, "plpgsql": 13563}

MODES = {"i": "IN", "v": "IN", "b": "INOUT", "o": "OUT", "t": "OUT"}


@TABLES.table("pg_language")
def languages(seen: CatalogContext) -> Iterator[Record]:
    yield from system_records("pg_language")
    handlers: Record = {"lanplcallfoid": 13560, "laninline": 13561, "lanvalidator": 13562}  # psql's \dL tests one
    yield handlers | {
        "oid": LANGUAGES["plpgsql"],
        "lanname": "plpgsql",
        "lanowner": 10,
        "lanispl": 1,
        "lanpltrusted": 1,
    }


def _routines(seen: CatalogContext) -> Iterator[Function]:
    for schema in seen.catalog.schemas(seen.database.oid):
        yield from seen.catalog.functions(schema.oid)


def settings_of(function: Function) -> list[tuple[str, str]]:
    """List a function's SET clauses, with the settings' proper names."""
    return [(getattr(parameter_named(name), "name", name), value) for name, value in function.settings]


def default_of(seen: CatalogContext, parameter: FunctionParameter) -> str:
    """Spell a parameter's default."""
    is_row = parameter.type >= ROW_TYPE
    return ddl_text.node(seen, None, parameter.default if is_row else f"{{{parameter.type} -1}} {parameter.default}")


def _record(seen: CatalogContext, function: Function) -> Record:
    parameters, inputs = function.parameters, function.inputs
    defaults = [each.default for each in inputs if each.default]
    has_modes = any(each.mode != "i" for each in parameters)
    return {
        "oid": function.oid,
        "proname": function.name,
        "pronamespace": function.schema,
        "proowner": function.owner,
        "prolang": LANGUAGES[function.language],
        "procost": function.cost,
        "prorows": function.rows,
        "provariadic": next((type_of(each.type).element for each in inputs if each.mode == "v"), 0),
        "prokind": "f",
        "prosecdef": int(function.security_definer),
        "proleakproof": int(function.leakproof),
        "proisstrict": int(function.strict),
        "proretset": int(function.returns_set),
        "provolatile": function.volatility,
        "proparallel": function.parallel,
        "pronargs": len(inputs),
        "pronargdefaults": len(defaults),
        "prorettype": function.returns,
        "proargtypes": listed(function.signature, 0),
        "proallargtypes": listed([each.type for each in parameters]) if has_modes else None,
        "proargmodes": listed([each.mode for each in parameters]) if has_modes else None,
        "proargnames": listed([each.name for each in parameters]) if any(each.name for each in parameters) else None,
        "proargdefaults": ", ".join(defaults) or None,
        "prosrc": function.body,
        "proconfig": listed([f"{name}={value}" for name, value in settings_of(function)])
        if function.settings
        else None,
        "proacl": access_list(seen.catalog, function),
    }


def function_rows(seen: CatalogContext, oid: int | None = None) -> Iterator[Record]:
    """Yield the rows of `pg_proc`: all, or the one with this oid."""
    functions = _routines(seen) if oid is None else filter(None, [routine_with(seen, oid)])
    return (_record(seen, function) for function in functions)


# --- information_schema ---------------------------------------------------------------------------------------


def _usable(seen: CatalogContext) -> Iterator[Function]:
    return (each for each in _routines(seen) if holds(seen.catalog, seen.role, each, "X"))


def _is_owner(seen: CatalogContext, function: Function) -> bool:
    rights = rights_of(seen.catalog, seen.role)
    return rights.is_superuser or function.owner in rights.roles


def _specific(seen: CatalogContext, function: Function) -> Record:
    return place(seen, seen.catalog.schema_of(function).name, f"{function.name}_{function.oid}", "specific")


def _identity(seen: CatalogContext, function: Function) -> Record:
    return _specific(seen, function) | place(seen, seen.catalog.schema_of(function).name, function.name, "routine")


def _type(seen: CatalogContext, type_: int, prefix: str = "") -> Record:
    if type_ >= ROW_TYPE:
        schema, name = relation_name(seen, type_ - ROW_TYPE) or (PG_CATALOG, "record")
        return place(seen, schema, name, f"{prefix}udt") | {"data_type": "USER-DEFINED"}
    found = described_type(seen, type_, -1)
    names = {prefix + key: value for key, value in found.items() if key.startswith("udt_")}
    return names | {"data_type": found["data_type"]}


@TABLES.table("routines")
def routines(seen: CatalogContext) -> Iterator[Record]:
    for function in _usable(seen):
        yield {
            **_identity(seen, function),
            **_type(seen, function.returns, "type_"),
            "routine_type": "FUNCTION",
            "dtd_identifier": "0",
            "routine_body": "SQL" if function.language == "sql" else "EXTERNAL",
            "routine_definition": function.body if _is_owner(seen, function) else None,
            "external_language": function.language.upper(),
            "parameter_style": "GENERAL",
            "is_deterministic": YES if function.volatility == "i" else NO,
            "sql_data_access": "MODIFIES",
            "is_null_call": YES if function.strict else NO,
            "schema_level_routine": YES,
            "max_dynamic_result_sets": 0,
            "security_type": "DEFINER" if function.security_definer else "INVOKER",
            "as_locator": NO,
            "is_udt_dependent": NO,
        }


@TABLES.table("parameters")
def parameters(seen: CatalogContext) -> Iterator[Record]:
    for function in _usable(seen):
        for number, each in enumerate(function.parameters, 1):
            yield {
                **_specific(seen, function),
                **_type(seen, each.type),
                "ordinal_position": number,
                "parameter_mode": MODES[each.mode],
                "is_result": NO,
                "as_locator": NO,
                "parameter_name": each.name or None,
                "dtd_identifier": str(number),
                "parameter_default": default_of(seen, each) if each.default and _is_owner(seen, function) else None,
            }


@TABLES.table("routine_privileges")
def privileges(seen: CatalogContext) -> Iterator[Record]:
    rights = rights_of(seen.catalog, seen.role)
    for function in _routines(seen):
        for grant in all_grants(function):
            if grant.privileges and (rights.is_superuser or {grant.role, grant.grantor} & {PUBLIC, *rights.roles}):
                yield _identity(seen, function) | {
                    "grantor": getattr(seen.catalog.find(grant.grantor), "name", None),
                    "grantee": "PUBLIC"
                    if grant.role == PUBLIC
                    else getattr(seen.catalog.find(grant.role), "name", None),
                    "privilege_type": "EXECUTE",
                    "is_grantable": YES if grant.grantable or grant.role == function.owner else NO,
                }
