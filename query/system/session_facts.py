"""SQL functions that return information about the session and the server.

Source: PostgreSQL 15, sections 9.26, 9.27.1 and 9.27.2.
"""

from __future__ import annotations

from collections.abc import Iterable

from query.catalog.catalog import PG_CATALOG, PG_TEMP
from query.catalog.privileges import is_member
from query.context.function_context import FunctionContext
from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Library, Rows, Scalar
from query.system.library import CatalogContext, seen_at
from query.system.names import schema_number
from query.types import Value
from query.values.array_form import listed

LIBRARY = Library()

ENCODINGS = (
    *("SQL_ASCII", "EUC_JP", "EUC_CN", "EUC_KR", "EUC_TW", "EUC_JIS_2004", "UTF8", "MULE_INTERNAL"),
    *(f"LATIN{number}" for number in range(1, 11)),
    *("WIN1256", "WIN1258", "WIN866", "WIN874", "KOI8R", "WIN1251", "WIN1252"),
    *(f"ISO_8859_{number}" for number in range(5, 9)),
    *("WIN1250", "WIN1253", "WIN1254", "WIN1255", "WIN1257", "KOI8U"),
    *("SJIS", "BIG5", "GBK", "UHC", "GB18030", "JOHAB", "SHIFT_JIS_2004"),
)
"""By their numbers, which `pg_conversion` has. Source: `pg_wchar.h`."""

ALIASES = {
    **{f"ISO8859{part}": f"LATIN{number}" for number, part in enumerate((1, 2, 3, 4, 9, 10, 13, 14, 15, 16), 1)},
    **dict.fromkeys(("ABC", "TCVN", "TCVN5712", "VSCII"), "WIN1258"),
    **dict.fromkeys(("MSKANJI", "SHIFTJIS", "WIN932"), "SJIS"),
    "UNICODE": "UTF8", "ALT": "WIN866", "KOI8": "KOI8R", "WIN": "WIN1251", "WIN936": "GBK", "WIN949": "UHC",
    "WIN950": "BIG5",
}  # fmt: skip


def session_of(moment: StatementContext) -> FunctionContext:
    """The session that calls."""
    assert moment.session is not None, "these functions are called by sessions alone"
    return moment.session


# --- who and where --------------------------------------------------------------------------------------------


@LIBRARY.scalar("current_user", momentary=True)
def current_user(moment: StatementContext) -> str:
    return moment.user


@LIBRARY.scalar("session_user", momentary=True)
def session_user(moment: StatementContext) -> str:
    return session_of(moment).parameter("session_authorization") or moment.user


@LIBRARY.scalar("current_database", momentary=True)
def current_database(moment: StatementContext) -> str:
    return moment.database


def _schemas(moment: StatementContext) -> list[str]:
    """Those of the search path that there are."""
    seen = seen_at(moment)
    return [name for name in moment.search_path if schema_number(seen, name) is not None]


@LIBRARY.scalar("current_schema", momentary=True)
def current_schema(moment: StatementContext) -> str | None:
    return next(iter(_schemas(moment)), None)


@LIBRARY.scalar("current_schemas", momentary=True)
def current_schemas(moment: StatementContext, with_implicit: int) -> bytes:
    found: list[Value] = [*_schemas(moment)]
    if with_implicit and PG_CATALOG not in found:
        found.insert(0, PG_CATALOG)
    if with_implicit and temporary_schema(moment):
        found.insert(0, PG_TEMP)
    return listed(found)


@LIBRARY.scalar("pg_backend_pid", momentary=True)
def backend_pid(moment: StatementContext) -> int:
    return session_of(moment).process_number


@LIBRARY.scalar("pgsql_version", momentary=True)
def version(moment: StatementContext) -> str:
    """Clients read the number out of it."""
    return f"PostgreSQL {session_of(moment).parameter('server_version')}"


@LIBRARY.scalar("inet_client_addr", "inet_client_port", "inet_server_addr", "inet_server_port")
def no_address() -> None:
    """As for those who come by the unix socket: sessions do not know where their clients are."""


# --- parameters -----------------------------------------------------------------------------------------------


@LIBRARY.scalar("show_config_by_name", momentary=True)
def current_setting(moment: StatementContext, name: str) -> str:
    found = session_of(moment).parameter(name)
    if found is None:
        raise SqlError("42704", f'unrecognized configuration parameter "{name}"')
    return found


@LIBRARY.scalar("show_config_by_name_missing_ok", momentary=True)
def current_setting_or_null(moment: StatementContext, name: str, missing_ok: int) -> str | None:
    return session_of(moment).parameter(name) if missing_ok else current_setting(moment, name)


@LIBRARY.scalar("set_config_by_name", strict=False, momentary=True, constant=False)
def set_config(moment: StatementContext, name: str | None, value: str | None, is_local: int | None) -> str:
    if name is None:
        raise SqlError("22004", "SET requires parameter name")
    return session_of(moment).set_parameter(name, value, local=bool(is_local))


# --- the server -----------------------------------------------------------------------------------------------


@LIBRARY.scalar("getdatabaseencoding", "pg_client_encoding")
def encoding() -> str:
    return "UTF8"


@LIBRARY.scalar("PG_encoding_to_char")
def encoding_name(number: int) -> str:
    return ENCODINGS[number] if 0 <= number < len(ENCODINGS) else ""


@LIBRARY.scalar("PG_char_to_encoding")
def encoding_number(name: str) -> int:
    plain = "".join(filter(str.isalnum, name)).upper().replace("WINDOWS", "WIN")
    plain = ALIASES.get(plain, plain)
    return next((number for number, each in enumerate(ENCODINGS) if each.replace("_", "") == plain), -1)


LIBRARY.inline("0", "pg_is_in_recovery", "pg_jit_available")
LIBRARY.inline("({0} * 0)", "pg_is_other_temp_schema")


@LIBRARY.scalar("pg_is_wal_replay_paused", constant=False)
def is_replay_paused() -> int:
    raise SqlError("55000", "recovery is not in progress")


@LIBRARY.scalar("pg_my_temp_schema", momentary=True)
def temporary_schema(moment: StatementContext) -> int:
    seen = seen_at(moment)
    found = seen.catalog.schema(seen.database.oid, PG_TEMP)
    return 0 if found is None else found.oid


LIBRARY.inline("''", "pg_tablespace_location")


@LIBRARY.scalar("pg_sleep", momentary=True, constant=False)
def sleep(moment: StatementContext, seconds: float) -> str:
    session_of(moment).pause(seconds)
    return ""


@LIBRARY.scalar("pg_sleep_for(interval)", momentary=True, constant=False)
def sleep_for(moment: StatementContext, duration: bytes) -> str:
    total_us = int.from_bytes(duration[:16], "big") - 2**127  # the beginning of an interval's stored form
    return sleep(moment, total_us / 1e6)


@LIBRARY.scalar("pg_cancel_backend", momentary=True, constant=False)
def cancel(moment: StatementContext, number: int) -> int:
    """Whoever is that user, or a superuser, may."""
    what = "must be a member of the role whose query is being canceled or member of pg_signal_backend"
    return int(_seen_by_its_user(moment, number, what).session.cancel_other(number))


@LIBRARY.scalar("pg_terminate_backend", momentary=True, constant=False)
def terminate(moment: StatementContext, number: int, _timeout_ms: int) -> int:
    """It has ended when its client has been told."""
    what = "must be a member of the role whose process is being terminated or member of pg_signal_backend"
    return int(_seen_by_its_user(moment, number, what).session.end_other(number))


def _seen_by_its_user(moment: StatementContext, number: int, refusal: str) -> CatalogContext:
    """Raises 42501 for whoever may not tell the session of this number what to do."""
    seen = seen_at(moment)
    owner = next((each.user for each in seen.session.activities() if each.process_number == number), seen.role.name)
    role = seen.catalog.role(owner)
    if role is not None and not is_member(seen.catalog, seen.role, role):
        raise SqlError("42501", refusal)
    return seen


@LIBRARY.scalar("pg_blocking_pids")
def blocking_pids(number: int) -> bytes:
    """Whoever waits for a row here waits for a moment, and nobody looks at whom."""
    return listed(())


def lock_row(moment: StatementContext, table: int, row: int | None, stamp: int, strength: int, wait: str) -> bool:
    """What the emitter writes for FOR UPDATE; False: the row is to be passed over."""
    if row is None or moment.session is None:  # without a session there is no transaction that could hold it
        return True
    return moment.session.lock_row(table, row, stamp, strength, wait)


def current_of(moment: StatementContext, name: str, table: int) -> Value:
    """Where the row of a table lies on which a cursor stands: WHERE CURRENT OF."""
    session = session_of(moment)
    cursor = session.cursors.get(name)
    if cursor is None:
        raise SqlError("34000", f'cursor "{name}" does not exist')
    if cursor.is_kept:
        raise SqlError("24000", f'cursor "{name}" is held from a previous transaction')
    if table not in cursor.tables:
        what = f'cursor "{name}" is not a simply updatable scan of table "{session.catalog.table(table).name}"'
        raise SqlError("24000", what)
    if (row := cursor.row_of(table)) is None:
        raise SqlError("24000", f'cursor "{name}" is not positioned on a row')
    return row


def is_current(moment: StatementContext, name: str, table: int, row: int, stamp: int) -> bool:
    """Whether the cursor stands on this row. 40001: somebody has updated it, or another row has its number by now."""
    if row != current_of(moment, name, table):
        return False
    if stamp != session_of(moment).cursors[name].stamp_of(table):
        raise SqlError("40001", "could not serialize access due to concurrent update")
    return True


def _rows_of_step(moment: StatementContext, _columns: object, number: int) -> Iterable[tuple[Value, ...]]:
    return session_of(moment).rows_of_step(number)


LIBRARY.add("lock_row", Scalar(lock_row, momentary=True))
LIBRARY.add("current_of", Scalar(current_of, momentary=True))
LIBRARY.add("is_current", Scalar(is_current, momentary=True))
LIBRARY.add("rows_of_step", Rows(_rows_of_step, columns=(), momentary=True, defined=True))
