"""Computing the rows of a materialized view."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from itertools import count
from typing import TYPE_CHECKING

from query.catalog.definitions import Function, MaterializedView
from query.errors import SqlError
from query.execution.planning.plans import PlanEnvironment, StalePlan, make_plan
from query.parse.rewriting import rewritten
from query.parse.statement import parse
from query.parse.tree import Insert, Query, TableSource
from query.session.ddl.new_rows import TRIES_MAX
from query.types import VOID

if TYPE_CHECKING:
    from query.execution.transaction import Transaction
    from query.session.state import SessionState

SOURCE = 1
"""An oid that no object has, for the plain view that the rows are read from."""


async def populate(state: SessionState, transaction: Transaction, oid: int) -> int:
    """Insert the result of the view's query, and return the number of rows.

    The query runs as the view's owner, as the body of a SECURITY DEFINER function would. Otherwise the owner's
    functions would get the privileges of the refreshing role. Settings that the query changes are undone.
    """
    view = transaction.catalog.table(oid)
    as_owner = Function(0, view.schema, view.name, view.owner, (), VOID, "sql", "", security_definer=True)
    with state.connection.host().calling(as_owner):
        parameters = state.parameters
        try:
            return await _insert(state, transaction, oid, state.place(transaction.catalog))
        finally:
            state.set(parameters)


async def _insert(state: SessionState, transaction: Transaction, oid: int, place: PlanEnvironment) -> int:
    transaction.taken.clear()
    for attempt in count(1):
        catalog = transaction.catalog
        target = catalog.find(oid)
        assert isinstance(target, MaterializedView), "it is locked, or this transaction has made it"
        schema, source = catalog.schema_of(target).name, replace(target.as_view(), oid=SOURCE, name="")
        everything = parse("SELECT * FROM source")
        assert isinstance(everything, Query), "it is a SELECT"
        query = rewritten(everything, partial(_from, (schema, "")))
        insert = Insert((schema, target.name), "", (), query, "", None, (), 0)
        plan = make_plan(insert, (), catalog.with_changes([(SOURCE, source)]), place)
        assert plan.change is not None, "it changes rows"
        state.require(transaction, [need for need in plan.privileges if need[0] not in (oid, SOURCE)])
        transaction.note_read(plan)
        try:
            return (await transaction.change(plan.change, (), is_last=False)).count
        except StalePlan:
            if attempt == TRIES_MAX:
                raise
            transaction.know(state.stored_catalog())
        except SqlError as error:
            if error.sqlstate != "23505":
                raise
            what = f'could not create unique index "{error.fields.get("n")}"'
            detail = error.detail.replace("already exists.", "is duplicated.")
            raise SqlError("23505", what, detail=detail, fields=error.fields) from None
    raise AssertionError("the last attempt raises")


def _from(name: tuple[str, ...], node: object) -> object:
    return replace(node, name=name) if isinstance(node, TableSource) else node
