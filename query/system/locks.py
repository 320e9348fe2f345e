"""The advisory lock functions, `pg_locks`, and transaction ids.

Source: PostgreSQL 15, sections 9.26, 9.27.10 and 54.12.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import product

from query.catalog.definitions import Table
from query.context.function_context import LockRow
from query.context.settings import StatementContext
from query.functions.library import Library, Scalar
from query.system.library import FIRST_NORMAL_ID, CatalogContext, Record, SystemTables, seen_at
from query.types import Value

LIBRARY = Library()
TABLES = SystemTables()

WORD = 2**32 - 1


def _key(numbers: tuple[int, ...]) -> tuple[int, bool]:
    """Return the key as one bigint, and whether it was given as two integers."""
    return (numbers[0], False) if len(numbers) == 1 else (numbers[0] << 32 | numbers[1] & WORD, True)


def _lock(moment: StatementContext, *numbers: int, is_shared: bool, is_session: bool, waits: bool) -> Value:
    session = seen_at(moment).session
    is_taken = session.advisory_lock(*_key(numbers), is_shared=is_shared, is_session=is_session, waits=waits)
    return "" if waits else int(is_taken)


def _unlock(moment: StatementContext, *numbers: int, is_shared: bool) -> int:
    return int(seen_at(moment).session.advisory_unlock(*_key(numbers), is_shared=is_shared))


def _add_functions() -> None:
    for shared, key in product(("", "_shared"), ("int8", "int4")):
        unlock = partial(_unlock, is_shared=bool(shared))
        LIBRARY.add(f"pg_advisory_unlock{shared}_{key}", Scalar(unlock, momentary=True, constant=False))
        for tries, xact in product(("", "_try"), ("", "_xact")):
            lock = partial(_lock, is_shared=bool(shared), is_session=not xact, waits=not tries)
            LIBRARY.add(f"pg{tries}_advisory{xact}_lock{shared}_{key}", Scalar(lock, momentary=True, constant=False))


_add_functions()


@LIBRARY.scalar("pg_advisory_unlock_all", momentary=True, constant=False)
def unlock_all(moment: StatementContext) -> str:
    seen_at(moment).session.advisory_unlock_all()
    return ""


@LIBRARY.scalar("pg_current_xact_id", momentary=True, constant=False)
def transaction_id(moment: StatementContext) -> int | None:
    return seen_at(moment).session.transaction_id(assign=True)


@LIBRARY.scalar("pg_current_xact_id_if_assigned", momentary=True, constant=False)
def transaction_id_if_assigned(moment: StatementContext) -> int | None:
    return seen_at(moment).session.transaction_id(assign=False)


@LIBRARY.scalar("xid_age", momentary=True, constant=False)
def age(moment: StatementContext, xid: int) -> int:
    """Count the ids between this one and the current transaction's. The reserved ids are infinitely old."""
    if xid < FIRST_NORMAL_ID:
        return 2**31 - 1
    return ((transaction_id(moment) or 0) - xid + 2**31 & WORD) - 2**31


LIBRARY.inline("({0} = {1})", "xideq", "xid8eq", same=lambda one, other: int(one == other))
LIBRARY.inline("({0} <> {1})", "xidneq", "xid8ne", same=lambda one, other: int(one != other))
for _name, _operator in (("lt", "<"), ("le", "<="), ("gt", ">"), ("ge", ">=")):
    LIBRARY.inline(f"({{0}} {_operator} {{1}})", f"xid8{_name}")
LIBRARY.inline("({0} IS NOT NULL)", "upserted_xmax")  # of the row's number; see `bind.row_versions`


@LIBRARY.scalar("xid8toxid")
def short_id(xid: int) -> int:
    return xid & WORD


@TABLES.table("pg_locks")
def locks(seen: CatalogContext) -> Iterator[Record]:
    for row in seen.session.all_locks():
        if (locked := _locked(seen, row)) is not None:
            owner: Record = {"pid": row.pid, "virtualtransaction": f"{row.pid}/0"}
            yield locked | owner | {"granted": int(row.is_granted), "fastpath": 0}


def _locked(seen: CatalogContext, row: LockRow) -> Record | None:
    """Describe the locked object; None if it is internal, like the values of a key."""
    if (lock := row.advisory) is not None:
        key: Record = {"classid": lock.key >> 32 & WORD, "objid": lock.key & WORD, "objsubid": 1 + lock.is_pair}
        mode = "ShareLock" if lock.is_shared else "ExclusiveLock"
        return {"locktype": "advisory", "database": lock.database, "mode": mode, **key}
    if not row.table:
        return {"locktype": "transactionid", "mode": "ShareLock"}
    if not isinstance(table := seen.catalog.find(row.table), Table):
        return None
    mode = row.mode.title().replace(" ", "") + "Lock"
    return {"locktype": "relation", "database": seen.catalog.database_of(table), "relation": table.oid, "mode": mode}
