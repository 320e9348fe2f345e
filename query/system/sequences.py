"""The SQL functions on sequences, such as `nextval`, `currval` and `setval`.

Source: PostgreSQL 15, section 9.17; `sequence.c`.
"""

from __future__ import annotations

from query.catalog.definitions import Sequence
from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Library
from query.system.access_lists import holds
from query.system.library import seen_at
from query.system.names import relation_name
from query.system.session_facts import session_of
from query.types import Value

LIBRARY = Library()


def sequence_of(moment: StatementContext, number: int, letters: str) -> Sequence:
    """The sequence of this number, if the session has one of these privileges for it.

    Raises:
        SqlError: 42809, it is none; 42501.
    """
    seen = seen_at(moment)
    found = seen.catalog.find(number)
    if not isinstance(found, Sequence):
        name = relation_name(seen, number)
        if name is None:
            raise SqlError("42P01", f"could not open relation with OID {number}")
        raise SqlError("42809", f'"{name[1]}" is not a sequence')
    granted = seen.session.for_privileges()
    role, now = granted.role(moment.user), granted.find(number)
    if role is None or not isinstance(now, Sequence) or not any(holds(granted, role, now, each) for each in letters):
        raise SqlError("42501", f"permission denied for sequence {found.name}")
    return found


@LIBRARY.scalar("nextval_oid", momentary=True, constant=False)
def next_value(moment: StatementContext, number: int) -> int:
    session = session_of(moment)
    usable = session.usable_sequences(moment.user)
    if number not in usable:
        usable.add(sequence_of(moment, number, "Uw").oid)
    return session.next_value(number)


@LIBRARY.scalar("nextval_identity", momentary=True, constant=False)
def next_identity(moment: StatementContext, number: int) -> int:
    """The default of an identity column, for whoever may insert into its table. Nobody can call it by a name."""
    return session_of(moment).next_value(number)


@LIBRARY.scalar("currval_oid", momentary=True, constant=False)
def current_value(moment: StatementContext, number: int) -> int:
    found = sequence_of(moment, number, "Ur")
    value = session_of(moment).current_value(number)
    if value is None:
        raise SqlError("55000", f'currval of sequence "{found.name}" is not yet defined in this session')
    return value


@LIBRARY.scalar("lastval", momentary=True, constant=False)
def last_value(moment: StatementContext) -> int:
    number = session_of(moment).current_value(0)
    if number is None or seen_at(moment).catalog.find(number) is None:
        raise SqlError("55000", "lastval is not yet defined in this session")
    return current_value(moment, number)


@LIBRARY.scalar("setval_oid", "setval3_oid", momentary=True, constant=False)
def set_value(moment: StatementContext, number: int, value: int, is_called: int = 1) -> int:
    found = sequence_of(moment, number, "w")
    if not found.minimum <= value <= found.maximum:
        bounds = f"({found.minimum}..{found.maximum})"
        raise SqlError("22003", f'setval: value {value} is out of bounds for sequence "{found.name}" {bounds}')
    return session_of(moment).set_value(number, value, is_called=bool(is_called))


@LIBRARY.scalar("pg_sequence_last_value", momentary=True)
def last_value_of_all(moment: StatementContext, number: int) -> Value:
    """Where it stands for all sessions; NULL while nobody has called it."""
    sequence_of(moment, number, "Ur")
    return session_of(moment).last_value(number)


@LIBRARY.scalar("private_sequence_state", momentary=True)
def private_state(moment: StatementContext, number: int, field: int) -> Value:
    """Return `last_value` (0) or `is_called` (1) if the store does not have the current one. SQL cannot call this."""
    state = session_of(moment).private_sequence_state(number)
    return None if state is None else int(state[field])
