"""Which statements another session of the same node can execute as well, so that the worker can."""

from __future__ import annotations

from query.catalog import Catalog
from query.execution.plans import Plan
from query.execution.rules import is_plain

OF_THE_SESSION = frozenset(
    (
        *("pg_currval_oid", "pg_lastval", "pg_setval_oid", "pg_setval3_oid"),
        *("pg_lock_row", "pg_setseed", "pg_set_config_by_name", "pg_pg_sleep", "pg_pg_sleep_for_interval_"),
        *("pg_pg_cancel_backend", "pg_pg_terminate_backend", "pg_current_of"),
    )
)
"""Functions, as SQLite knows them, that change the session which calls them, or have others wait for it."""

NEXTVAL = frozenset(("pg_nextval_oid", "pg_nextval_identity"))
"""A change that is a transaction by itself may call these there (`worker.lending`)."""

TABLES_OF_THE_SESSION = frozenset(
    ("pg_catalog.pg_stat_activity", "pg_catalog.pg_prepared_statements", "pg_catalog.pg_cursors")
)


def may_leave(plan: Plan, catalog: Catalog) -> bool:
    """Whether it asks for nothing that only its own session has."""
    written = plan.read or plan.change
    if written is None or plan.steps or plan.failure is not None:
        return False
    if not OF_THE_SESSION.isdisjoint(written.functions) or not TABLES_OF_THE_SESSION.isdisjoint(written.system):
        return False
    if plan.change is None:
        return NEXTVAL.isdisjoint(written.functions)
    return is_plain(plan.change, catalog.table(plan.change.table), catalog)


def may_be_held(plan: Plan) -> bool:
    """Whether the worker can keep what it changes until the transaction ends: no rule between rows speaks of it, which
    would have to be judged at once, and it brings no new rows, which only their transaction can number."""
    change = plan.change
    if change is None or not NEXTVAL.isdisjoint(change.functions):
        return False
    return change.kind != "insert" and not change.concerns_others
