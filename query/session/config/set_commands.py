"""SET, RESET and SHOW, and the delivery of pending notices."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from query.backend import Notice, TransactionStatus
from query.context.parameter_values import parameter_named
from query.context.parameters import OF_A_TRANSACTION, values_of
from query.defining.shard_values import check_setting
from query.errors import SqlError, unsupported
from query.execution.reading.portals import MemoryResult, TagResult
from query.parse import command_tree as commands
from query.parse import tokens
from query.prepared import Execution, ResultColumn
from query.session.config.modes import change_modes
from query.session.config.notice_levels import is_heard
from query.session.config.roles import ROLE, SESSION, acting_role, check_role, is_superuser, told_who
from query.types import TEXT

if TYPE_CHECKING:
    from query.session.state import SessionState

ESCAPES = {
    "'": (r"\'", "Use '' to write quotes in strings, or use the escape string syntax (E'...')."),
    "\\": (r"\\", r"Use the escape string syntax for backslashes, e.g., E'\\'."),
    "": ("escape", r"Use the escape string syntax for escapes, e.g., E'\r\n'."),
}
"""PostgreSQL's warning and hint for a nonstandard escape, by the character after the backslash."""


def change(state: SessionState, name: str, values: Sequence[str] | None, *, local: bool = False) -> None:
    """Set a session parameter, or reset it if `values` is None."""
    if state.standing is TransactionStatus.IDLE and state.before_alone is None:
        state.before_alone = state.parameters
    key, catalog = name.lower(), state.catalog
    if state.definers and key in (ROLE, SESSION):
        raise SqlError("42501", f'cannot set parameter "{key}" within security-definer function')
    if key == SESSION and values is None:
        values = [state.user]
    if key in (ROLE, SESSION):
        check_role(state.parameters, catalog, state.user, key, values[0] if values else None)
    superuser = is_superuser(catalog.role(acting_role(state.parameters)))
    changed = state.parameters.changed(name, values, local=local, superuser=superuser)
    check_setting(key, values[0] if values else "")
    if key in OF_A_TRANSACTION:  # these last for the transaction, with or without LOCAL
        change_modes(state, changed.modes)
        return
    if key == SESSION:
        changed = changed.changed(ROLE, None, local=local)
    if key in (ROLE, SESSION):
        changed = told_who(changed, catalog, local=local)
    state.set(changed)


def change_to(state: SessionState, name: str, value: str | None, *, local: bool) -> str:
    """Set a parameter from one string, for `set_config`, and return the new value as SHOW displays it."""
    change(state, name, None if value is None else values_of(name, value), local=local)
    return state.parameters.shown(name)


def set_parameter(state: SessionState, statement: commands.SetParameter) -> Execution:
    if statement.local and state.standing is TransactionStatus.IDLE:
        state.notices.append(Notice("WARNING", "25P01", "SET LOCAL can only be used in transaction blocks"))
    change(state, statement.name, statement.values, local=statement.local)
    return TagResult("SET")


def reset(state: SessionState, statement: commands.Reset) -> Execution:
    if statement.name:
        change(state, statement.name, None)
    elif state.definers:  # it would drop the function's role
        raise unsupported("RESET ALL in a SECURITY DEFINER function")
    else:
        state.set(state.parameters.reset())
    return TagResult("RESET")


def show(state: SessionState, statement: commands.Show) -> Execution:
    columns = shown_columns(statement)
    if statement.name:
        return MemoryResult(columns, [(state.parameters.shown(statement.name),)], "SHOW")
    return MemoryResult(columns, list(state.parameters.all_shown()), "SHOW")


def shown_columns(statement: commands.Show) -> tuple[ResultColumn, ...]:
    """Return SHOW's result columns, using the parameter's canonical spelling."""
    if not statement.name:
        return tuple(ResultColumn(name, TEXT) for name in ("name", "setting", "description"))
    known = parameter_named(statement.name)
    return (ResultColumn(statement.name if known is None else known.name, TEXT),)


def in_standard_form(state: SessionState, script: str) -> str:
    """Rewrite a script sent with `standard_conforming_strings` off to the standard syntax, and queue warnings."""
    script, escapes = tokens.in_standard_form(script)
    if state.parameters.value("escape_string_warning") != "off":
        for at, letter in escapes:
            what, hint = ESCAPES.get(letter, ESCAPES[""])
            text = f"nonstandard use of {what} in a string literal"
            state.notices.append(Notice("WARNING", "22P06", text, hint=hint, position=at + 1))
    return script


def take_notices(state: SessionState) -> Sequence[Notice]:
    """Drain the pending notices, and return those that pass `client_min_messages`."""
    if not state.notices:
        return ()
    found, state.notices = state.notices, []
    return [notice for notice in found if is_heard(state.parameters, notice)]
