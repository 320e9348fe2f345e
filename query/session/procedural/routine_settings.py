"""The role and the settings under which a function's body runs."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from query.backend import TransactionStatus
from query.catalog.definitions import Function
from query.context.parameter_values import parameter_named
from query.context.parameters import Parameters, values_of
from query.errors import SqlError
from query.session.config.roles import ROLE, SESSION, acting_role, check_role, is_superuser, told_who

if TYPE_CHECKING:
    from query.session.state import SessionState


def note_settings(state: SessionState) -> None:
    """Save the session's settings during an autocommit statement, so that they can be restored if it fails."""
    if state.standing is TransactionStatus.IDLE and state.before_alone is None:
        state.before_alone = state.parameters


@contextmanager
def settings_of(state: SessionState, function: Function) -> Iterator[None]:
    """Apply SECURITY DEFINER and the SET clauses of a function."""
    note_settings(state)
    before, catalog = state.parameters, state.catalog
    inside, keys = before, {"is_superuser"}
    if function.security_definer:
        owner = catalog.find(function.owner)
        if owner is None:
            raise SqlError("42704", f"the owner of function {function.name} does not exist")
        inside = inside.told({ROLE: owner.name}, local=True)
        keys.add(ROLE)
    for name, value in function.settings:
        known = parameter_named(name)
        keys.add(key := name.lower() if known is None else known.name)
        if key in (ROLE, SESSION):
            check_role(inside, catalog, state.user, key, value)
        superuser = is_superuser(catalog.role(acting_role(inside)))
        inside = inside.changed(name, values_of(name, value), local=True, superuser=superuser)
    inside = told_who(inside, catalog, local=True)
    state.set(inside)
    try:
        yield
    finally:
        state.set(before if state.parameters is inside else _restored(state.parameters, before, keys))


def _restored(now: Parameters, before: Parameters, keys: set[str]) -> Parameters:
    """Return the session parameters after a function call: its SET clauses undone, and other changes kept."""
    local = {key: text for key, text in now.local.items() if key not in keys}
    local |= {key: text for key, text in before.local.items() if key in keys}
    return now.like(now.at_start, now.session, local)
