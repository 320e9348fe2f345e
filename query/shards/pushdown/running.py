"""Coordinate a query that is pushed down to shards, on the client's node.

It sends the subquery to the nodes that store the shards, runs it locally on the recently changed rows, and merges the
results.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

import apsw
import msgpack

from mesh.dataclass import dataclass
from query.context.settings import StatementContext
from query.emit.queries import EmittedQuery
from query.errors import SqlError
from query.prepared import Row
from query.shards.messages import Scope
from query.shards.pushdown import results
from query.shards.pushdown.client import SILENT_S, Exchange, FragmentHolders
from query.shards.pushdown.filters import conditions_of
from query.shards.pushdown.messages import MARKS_MAX, FragmentDeclined, RunFragment, SessionValues
from query.shards.pushdown.partial_aggregates import NotPushable
from query.shards.pushdown.plans import Pushdown, rows_function
from query.shards.pushdown.splitting import TOP_K
from query.shards.reading.merging import unmarked
from query.shards.reading.pruning import Condition, comparisons_of, select_shards
from query.shards.reading.routing import Call, Router, held
from query.shards.reading.scanning import scan
from query.shards.snapshot import TableSnapshot
from query.types import Value

if TYPE_CHECKING:
    from query.execution.connection import Connection

TOP_ROWS_MAX = 10_000
"""The highest sum of LIMIT and OFFSET that is pushed down."""

REQUEST_BYTES_MAX = 640 * 1024
"""For a fragment and its parameters. The rest of a message is for the marks and the shards."""

MARKS = "SELECT id, shard FROM shard_marks WHERE oid = ? AND +shard IN (SELECT value FROM json_each(?)) LIMIT ?"


@dataclass(frozen=True, slots=True)
class Arguments:
    """The parameter values and evaluated column filters for one execution of a query that is pushed down to shards."""

    inputs: tuple[Value, ...]  # of the fragment
    packed: bytes  # the same
    conditions: list[Condition]


class _FragmentRouter(Router):
    def is_responding(self, sent: Future[object]) -> bool:
        return isinstance(sent, Exchange) and time.monotonic() < sent.heard_at + SILENT_S


def pushed_rows(plan: Pushdown, connection: Connection, inputs: Sequence[Value]) -> Iterator[Row] | None:
    """Return the rows of the query, or None if this execution has to run on streamed rows."""
    try:
        arguments = arguments_of(plan, connection, inputs)
        with connection.shards.snapshot(plan.table.oid) as snapshot:
            shards = held(snapshot, select_shards(plan.table, arguments.conditions))
            if not shards:
                return run(connection, plan.on_buffer, inputs)
            parts = _partial_results(plan, connection, arguments, snapshot, shards)
    except NotPushable:
        return None
    merged = (*inputs[: plan.parameters], _given(partial(results.unpacked, parts)))
    for check in plan.checks:
        with closing(run(connection, check, merged)) as cursor:
            if cursor.fetchone() is not None:
                return None
    return run(connection, plan.merge, merged)


def arguments_of(plan: Pushdown, connection: Connection, inputs: Sequence[Value]) -> Arguments:
    """Compute the limit and the filters of one execution. Raises `NotPushable`."""
    if connection.shards.has_changed(plan.table.oid):
        raise NotPushable("the transaction has changed the table")
    try:
        values = iter([value for (value,) in run(connection, plan.values, inputs)] if plan.values else ())
    except SqlError as error:  # the query raises it only if it needs the value
        raise NotPushable(f"a value cannot be computed: {error.what}") from error
    count = None
    if plan.split.kind == TOP_K:
        limit, offset = next(values), next(values) or 0
        if not isinstance(limit, int) or not isinstance(offset, int) or min(limit, offset) < 0:
            raise NotPushable("LIMIT is null, or LIMIT or OFFSET is negative")
        if limit + offset > TOP_ROWS_MAX:
            raise NotPushable(f"LIMIT and OFFSET together are above {TOP_ROWS_MAX}")
        count = limit and limit + offset
    sent = (*(inputs[place] if place + 1 in plan.sent else None for place in range(plan.parameters)), count)
    packed = msgpack.packb(sent)
    if len(packed) + len(plan.encoded) > REQUEST_BYTES_MAX:
        raise NotPushable(f"the query and its parameters are larger than {REQUEST_BYTES_MAX} bytes")
    return Arguments(sent, packed, conditions_of(plan.filters, values))


def marks_of(connection: Connection, table: int, shards: Sequence[int]) -> list[tuple[Any, ...]]:
    """Return the `_id` and shard of each mark in these shards. Raises `NotPushable` if there are too many."""
    marks = connection.sqlite.execute(MARKS, (table, json.dumps(shards), MARKS_MAX + 1)).fetchall()
    if len(marks) > MARKS_MAX:
        raise NotPushable(f"more than {MARKS_MAX} changed rows have not reached the holders")
    return marks


def _partial_results(
    plan: Pushdown, connection: Connection, arguments: Arguments, snapshot: TableSnapshot, shards: list[int]
) -> list[bytes]:
    usual = connection.shards.router
    usual.before_call()
    marks = marks_of(connection, snapshot.table, shards)
    is_momentary = any(getattr(each.does, "momentary", False) for each in plan.fragment.written.functions.values())
    session = _session_values(connection.moment if is_momentary else StatementContext())

    def request(_holder: str, scope: Scope) -> RunFragment:
        wanted = set(scope.shards) if marks else ()
        own = msgpack.packb([mark for mark in marks if mark[1] in wanted])
        return RunFragment(os.urandom(16), scope, plan.encoded, arguments.packed, own, session)

    holders = FragmentHolders(usual.holders)
    with closing(holders), closing(holders):  # a job is interrupted only once, but that may skip one `close`
        router = _FragmentRouter(holders, usual.check, usual.newest)
        call = Call(router, snapshot, shards, request)
        buffered = plan.fragment.over(f"SELECT * FROM store.t{snapshot.table}")
        with closing(run(connection, buffered, arguments.inputs)) as cursor:
            parts = [results.packed(cursor)]
        router.wait([call])
    pulled: list[int] = []
    for answer in call.answers:
        if isinstance(answer.response, FragmentDeclined):
            raise NotPushable(answer.response.why)
        if answer.response is None:
            pulled += answer.scope.shards
        else:
            assert isinstance(answer.response, bytes), "an `Exchange` has no other result"
            parts.append(answer.response)
    if pulled:
        parts.append(_of_pulled_rows(plan, connection, arguments, call.snapshot, pulled))
    return parts


def _of_pulled_rows(
    plan: Pushdown, connection: Connection, arguments: Arguments, snapshot: TableSnapshot, shards: list[int]
) -> bytes:
    """Run the fragment here on the rows of shards that only attached instances can provide."""
    columns = plan.fragment.columns

    def rows() -> Iterable[Row]:
        for batch in scan(connection.shards.router, snapshot, shards, columns, comparisons_of(arguments.conditions)):
            yield from unmarked(connection.sqlite, snapshot.table, batch)

    names = ["_id", "_shard", "_stamp", *(f"c{number}" for number in columns)]
    function, parameter = rows_function(len(names)), plan.parameters + 2
    listed = ", ".join(f"c{place} AS {name}" for place, name in enumerate(names, 1))
    written = plan.fragment.over(f"SELECT {listed} FROM {function.name}(?{parameter})")
    written = replace(written, functions=written.functions | {function.name: function}, inputs=parameter)
    with closing(run(connection, written, (*arguments.inputs, _given(rows)))) as cursor:
        return results.packed(cursor)


def run(connection: Connection, written: EmittedQuery, inputs: Sequence[Value]) -> apsw.Cursor:
    """Run a query that reads the buffer itself, so that neither the overlay nor a virtual table is prepared for it."""
    connection.provide(written.functions, written.system)
    return connection.sqlite.execute(written.text, tuple(inputs[: written.inputs]))


def _given(rows: object) -> Any:
    return apsw.pyobject(rows)


def _session_values(moment: StatementContext) -> SessionValues:
    now = moment.settings
    dates = now.time_zone, now.date_style, now.date_order, now.interval_style
    return SessionValues(*dates, now.extra_float_digits, now.bytea_output, moment.transaction_us, moment.statement_us)
