"""`pg_get_functiondef` and its relatives.

Source: PostgreSQL 15, section 9.26.4; `ruleutils.c`.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.catalog.definitions import Function, FunctionParameter
from query.context.parameters import LISTS, listed
from query.context.settings import StatementContext
from query.errors import unsupported
from query.functions.library import Library
from query.parse.written import quoted
from query.system import ddl_text
from query.system.library import CatalogContext, Record, seen_at
from query.system.names import shown_type
from query.system.routine_names import full_name, is_visible, routine_with
from query.system.routines import default_of, settings_of
from query.system.types import function_with

LIBRARY = Library()

MODES = {"i": "", "o": "OUT", "b": "INOUT", "v": "VARIADIC", "t": ""}


def _other(seen: CatalogContext, oid: int) -> Record | None:
    """Return the row of a built-in function, or of an extension's."""
    found = next(iter(function_with(seen, oid)), None)
    return None if found is None else dict.fromkeys(("proallargtypes", "proargnames", "proargmodes")) | found


def _parameter(seen: CatalogContext, parameter: FunctionParameter, *, with_default: bool) -> str:
    words = [MODES[parameter.mode], parameter.name and quoted(parameter.name), shown_type(seen, parameter.type)]
    if with_default and parameter.default:
        words.append(f"DEFAULT {default_of(seen, parameter)}")
    return " ".join(filter(None, words))


def _arguments(seen: CatalogContext, oid: int, *, with_defaults: bool) -> str | None:
    if (function := routine_with(seen, oid)) is None:
        return None if (found := _other(seen, oid)) is None else ddl_text.arguments(found)
    parameters = (each for each in function.parameters if each.mode != "t")
    return ", ".join(_parameter(seen, each, with_default=with_defaults) for each in parameters)


@LIBRARY.scalar("pg_get_function_arguments", momentary=True)
def arguments(moment: StatementContext, oid: int) -> str | None:
    return _arguments(seen_at(moment), oid, with_defaults=True)


@LIBRARY.scalar("pg_get_function_identity_arguments", momentary=True)
def identity_arguments(moment: StatementContext, oid: int) -> str | None:
    return _arguments(seen_at(moment), oid, with_defaults=False)


@LIBRARY.scalar("pg_get_function_arg_default", momentary=True)
def argument_default(moment: StatementContext, oid: int, number: int) -> str | None:
    seen = seen_at(moment)
    function = routine_with(seen, oid)
    if function is None or not 1 <= number <= len(function.parameters) or not function.parameters[number - 1].default:
        return None
    return default_of(seen, function.parameters[number - 1])


@LIBRARY.scalar("pg_get_function_result", momentary=True)
def result(moment: StatementContext, oid: int) -> str | None:
    seen = seen_at(moment)
    function = routine_with(seen, oid)
    if function is not None and (columns := [each for each in function.parameters if each.mode == "t"]):
        return f"TABLE({', '.join(_parameter(seen, each, with_default=False) for each in columns)})"
    found = _other(seen, oid)
    if found is None or found["prokind"] == "p":
        return None
    return "SETOF " * bool(found["proretset"]) + shown_type(seen, int(str(found["prorettype"])))


@LIBRARY.scalar("pg_function_is_visible", momentary=True)
def function_is_visible(moment: StatementContext, oid: int) -> int | None:
    seen = seen_at(moment)
    if (function := routine_with(seen, oid)) is not None:
        return int(is_visible(seen, function))
    if (found := _other(seen, oid)) is None:
        return None
    schema = seen.catalog.find(int(str(found["pronamespace"])))
    return int(schema is None or schema.name in ("pg_catalog", *moment.search_path))


@LIBRARY.scalar("pg_get_functiondef", momentary=True)
def definition(moment: StatementContext, oid: int) -> str | None:
    seen = seen_at(moment)
    if (function := routine_with(seen, oid)) is None:
        if _other(seen, oid) is not None:
            raise unsupported("pg_get_functiondef of a built-in function")
        return None
    tag = "$function"
    while tag in function.body:
        tag += "x"
    lines = [
        f"CREATE OR REPLACE FUNCTION {full_name(seen, function)}({arguments(moment, oid)})",
        f" RETURNS {result(moment, oid)}",
        f" LANGUAGE {function.language}",
        "".join(f" {word}" for word in _options(function)),
        *(f" SET {quoted(name)} TO {_setting(name, value)}" for name, value in settings_of(function)),
        f"AS {tag}${function.body}{tag}$",
    ]
    return "".join(f"{line}\n" for line in lines if line)


def _options(function: Function) -> Iterator[str]:
    words = (
        {"i": "IMMUTABLE", "s": "STABLE"}.get(function.volatility),
        {"s": "PARALLEL SAFE", "r": "PARALLEL RESTRICTED"}.get(function.parallel),
        "STRICT" * function.strict,
        "SECURITY DEFINER" * function.security_definer,
        "LEAKPROOF" * function.leakproof,
        f"COST {function.cost:g}" * (function.cost != 100),
        f"ROWS {function.rows:g}" * (function.rows not in (0, 1000)),
    )
    return filter(None, words)


def _setting(name: str, value: str) -> str:
    items = (listed(value) or [""]) if name in LISTS else [value]
    return ", ".join("'" + item.replace("'", "''") + "'" for item in items)
