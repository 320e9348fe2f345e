"""CREATE FUNCTION, and the options that ALTER FUNCTION can change.

Source: PostgreSQL 15, `functioncmds.c` (CreateFunction, interpret_function_parameter_list), `pg_proc.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from query.backend import Notice
from query.catalog.definitions import CATALOG, Function, FunctionParameter
from query.defining.columns import column_named
from query.defining.draft import Draft
from query.defining.expressions import bind, binder, is_untyped, stored
from query.defining.signatures import require_type
from query.defining.uses import definer_of
from query.errors import POSTGRES_HINT, SqlError, Unsupported, unsupported
from query.parse import tree
from query.parse.routine_tree import CreateFunction, FunctionOption, FunctionSetting, ParameterClause
from query.parse.written import quoted
from query.resolution.casts import Context as Occasion
from query.resolution.casts import find_cast
from query.resolution.types import all_types
from query.types import ELEMENT_OF, RECORD, VOID

LANGUAGES = ("sql", "plpgsql")

TRIGGER = 2279

PARAMETERS_MAX = 100

WARNINGS_MAX = 20
"""The most unsupported features that are reported for one function."""

DEFAULT_ROWS = 1000.0

QUOTED_LISTS = ("search_path", "temp_tablespaces")


def create_function(draft: Draft, statement: CreateFunction) -> str:
    schema = draft.schema_to_create_in(statement.name, -1)
    given = {each.name: each.value for each in statement.options if isinstance(each, FunctionOption)}
    if "language" not in given:
        raise SqlError("42P13", "no language specified")
    if given["language"] not in LANGUAGES:
        raise unsupported(f"a function in language {given['language']}")
    if "body" not in given:
        raise SqlError("42P13", "no function body specified")
    if len(str(given["body"]).encode()) > CATALOG.limits.text_bytes_max:
        raise SqlError("54000", f"a function body can have at most {CATALOG.limits.text_bytes_max} bytes")
    parameters = tuple(_parameter(draft, each) for each in statement.parameters)
    _check_parameters(parameters)
    returns = _result_type(draft, statement, parameters)
    needs = {definer_of(draft.catalog, schema.database, each) for each in (returns, *(p.type for p in parameters))}
    made = Function(0, schema.oid, statement.name[-1], draft.context.role.oid, parameters, returns, "", "")
    made = replace(made, returns_set=statement.returns_set, needs=tuple(sorted(needs - {0})))
    made = with_options(draft, replace(made, rows=DEFAULT_ROWS * made.returns_set), statement.options)
    _check_pseudo_types(made)
    if (old := draft.catalog.overload(schema.oid, made.name, made.signature)) is None:
        made = replace(made, oid=draft.context.new_number(), grants=draft.first_grants("function", schema.oid))
    elif not statement.replace:
        raise SqlError("42723", f'function "{made.name}" already exists with same argument types')
    else:
        _check_replaceable(draft, draft.owned(old), made)
        made = replace(made, oid=old.oid, owner=old.owner, grants=old.grants, comment=old.comment)
    draft.put(made)
    _check_body(draft, made)
    return "CREATE FUNCTION"


def _check_body(draft: Draft, function: Function) -> None:
    """Validate the body, and warn of what it cannot run. Dumps turn `check_function_bodies` off, and are warned too."""
    from query.defining import unsupported_calls
    from query.plpgsql import validate
    from query.routines.sql_functions import validate_sql_function

    context, is_checked = binder(draft).context, draft.context.parameters.shown("check_function_bodies") == "on"
    if function.language == "plpgsql":
        program = validate(function, context, check_body=is_checked)
        missing = [] if program is None else list(unsupported_calls.in_program(program, context))
    else:
        missing = list(unsupported_calls.in_script(function.body, context))
        try:
            if is_checked:
                validate_sql_function(function, context)
        except Unsupported:
            if not missing:
                raise
    for what in list(dict.fromkeys(missing))[:WARNINGS_MAX]:
        text = f"function {draft.shown(function)} can fail when it is called, because {what}"
        draft.context.notices.append(Notice("WARNING", "01000", text, hint=POSTGRES_HINT))


def with_options(draft: Draft, function: Function, options: Iterable[FunctionOption | FunctionSetting]) -> Function:
    changes: dict[str, Any] = {}
    settings = dict(function.settings)
    parameters, is_superuser = draft.context.parameters, "s" in draft.context.role.attributes
    for option in options:
        match option:
            case FunctionOption(name="cost" | "rows" as name, value=float(value)) if value <= 0:
                raise SqlError("22023", f"{name.upper()} must be positive")
            case FunctionOption(name="rows") if not function.returns_set:
                raise SqlError("22023", "ROWS is not applicable when function does not return a set")
            case FunctionOption(name="leakproof", value=True) if not is_superuser:
                raise SqlError("42501", "only superuser can define a leakproof function")
            case FunctionOption():
                changes[option.name] = option.value
            case FunctionSetting(name="role" | "session_authorization"):
                raise unsupported("a function that sets the role")
            case FunctionSetting(name=name, from_current=True):
                settings[name] = parameters.shown(name)
            case FunctionSetting(name=""):
                settings.clear()
            case FunctionSetting(name=name, values=None):
                settings.pop(name, None)
            case FunctionSetting(name=name, values=tuple(values)):
                parameters.changed(name, values, superuser=is_superuser)  # raises what SET would
                settings[name] = ", ".join(map(quoted, values) if name in QUOTED_LISTS else values)
    return replace(function, settings=tuple(settings.items()), **changes)


def _type(draft: Draft, clause: ParameterClause) -> int:
    if not clause.of_column:
        return require_type(draft, clause.type)
    *table, column = clause.type.name
    if not table:
        raise SqlError("42601", f"improper %TYPE reference (too few dotted names): {column}")
    found = column_named(draft.table(table), column).type
    draft.notice(f"type reference {'.'.join(clause.type.name)}%TYPE converted to {draft.shown_type(found)}")
    return found


def _parameter(draft: Draft, clause: ParameterClause) -> FunctionParameter:
    made = FunctionParameter(clause.name, _type(draft, clause), clause.mode)
    if (default := clause.default) is None:
        return made
    if clause.mode == "o":
        raise SqlError("42P13", "only input parameters can have default values")
    found = bind(draft, default, None, "DEFAULT expressions")
    if is_untyped(found):
        if not clause.of_column:
            default = tree.Cast(default, replace(clause.type, modifiers=()), clause.type.at)
            bind(draft, default, None, "DEFAULT expressions")  # this reads the value
    elif found.type != made.type and find_cast(found.type, made.type, Occasion.ASSIGNMENT) is None:
        types = f"type {draft.shown_type(made.type)}, not type {draft.shown_type(found.type)}"
        raise SqlError("42804", f"argument of DEFAULT must be {types}")
    return replace(made, default=stored(draft, default))


def _check_parameters(parameters: Sequence[FunctionParameter]) -> None:
    inputs = [each for each in parameters if each.mode in "ibv"]
    if len(inputs) > PARAMETERS_MAX:
        raise SqlError("54023", f"functions cannot have more than {PARAMETERS_MAX} arguments")
    for modes in ("ibv", "obt"):
        seen: set[str] = set()
        for name in (each.name for each in parameters if each.name and each.mode in modes):
            if name in seen:
                raise SqlError("42P13", f'parameter name "{name}" used more than once')
            seen.add(name)
    for place, each in enumerate(inputs):
        if each.mode == "v" and place + 1 < len(inputs):
            raise SqlError("42P13", "VARIADIC parameter must be the last input parameter")
        if each.mode == "v" and each.type not in ELEMENT_OF and not _pseudo_name(each.type):
            raise SqlError("42P13", "VARIADIC parameter must be an array")
        if place and inputs[place - 1].default and not each.default:
            raise SqlError("42P13", "input parameters after one with a default value must also have defaults")


def _result_type(draft: Draft, statement: CreateFunction, parameters: Sequence[FunctionParameter]) -> int:
    outputs = [each.type for each in parameters if each.mode in "obt"]
    implied = None if not outputs else outputs[0] if len(outputs) == 1 else RECORD
    if statement.returns is None:
        if implied is None:
            raise SqlError("42P13", "function result type must be specified")
        return implied
    returns = _type(draft, statement.returns)
    if implied not in (None, returns):
        what = f"function result type must be {draft.shown_type(implied or 0)} because of OUT parameters"
        raise SqlError("42P13", what)
    return returns


def _pseudo_name(type_: int) -> str:
    found = all_types().by_oid.get(type_)
    return found.name if found is not None and found.kind == "p" else ""


def _check_pseudo_types(function: Function) -> None:
    if function.returns == TRIGGER:
        if function.language == "sql":
            raise SqlError("42P13", "SQL functions cannot return type trigger")
        if function.inputs:
            hint = "The arguments of the trigger can be accessed through TG_NARGS and TG_ARGV instead."
            raise SqlError("42P13", "trigger functions cannot have declared arguments", hint=hint)
    for each in function.parameters:
        if (name := _pseudo_name(each.type)) and each.type != RECORD:
            raise unsupported(f"a function with a parameter of type {name}")
    if (name := _pseudo_name(function.returns)) and function.returns not in (RECORD, VOID, TRIGGER):
        raise unsupported(f"a function that returns {name}")


def _check_replaceable(draft: Draft, old: Function, new: Function) -> None:
    """Raise unless everything that calls the old function can call the new one."""
    hint = f"Use DROP FUNCTION {draft.shown(old)} first."
    what = "cannot change return type of existing function"
    if (old.returns, old.returns_set) != (new.returns, new.returns_set):
        raise SqlError("42P13", what, hint=hint)
    before, after = ([(each.name, each.type) for each in function.outputs] for function in (old, new))
    if old.returns == RECORD and before != after:
        raise SqlError("42P13", what, detail="Row type defined by OUT parameters is different.", hint=hint)
    for was, now in zip(old.inputs, new.inputs, strict=True):
        if was.name and was.name != now.name:
            raise SqlError("42P13", f'cannot change name of input parameter "{was.name}"', hint=hint)
        if was.default and not now.default:
            raise SqlError("42P13", "cannot remove parameter defaults from existing function", hint=hint)
