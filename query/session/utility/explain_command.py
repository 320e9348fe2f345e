"""EXPLAIN: show SQLite's query plan in PostgreSQL's output formats."""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from query.catalog.catalog import constraints_of
from query.catalog.definitions import Table
from query.emit.changes import EmittedChange
from query.emit.queries import EmittedQuery
from query.errors import SqlError, unsupported
from query.execution.planning.plans import Plan, make_plan
from query.execution.reading.portals import MemoryResult
from query.execution.reading.sqlite_errors import translated
from query.execution.transaction import Transaction
from query.parse import command_tree as commands
from query.parse import tree
from query.parse.statement import Statement, parse
from query.parse.written_queries import written
from query.prepared import Execution, ResultColumn, Row
from query.session.utility import statements
from query.session.utility.explain_text import FORMATS, Step, lines
from query.types import JSON, TEXT, Value

if TYPE_CHECKING:
    from query.session.session import SqlSession
    from query.session.state import Arguments, SessionState

ON = ("on", "true", "1")

_NUMBERED = re.compile(r"\b[tkif](\d+)\b")


def explained_columns(statement: commands.Explain) -> tuple[ResultColumn, ...]:
    form = dict(statement.options).get("format", "").lower()
    return (ResultColumn("QUERY PLAN", JSON if form == "json" else TEXT),)


async def explain(session: SqlSession, statement: commands.Explain, given: Arguments) -> Execution:
    """Execute EXPLAIN, which returns the steps of SQLite's query plan."""
    state = session.state
    options = dict(statement.options)
    form = options.get("format", "text").lower()
    if form not in FORMATS:
        what = f'unrecognized value for EXPLAIN option "format": "{form}"'
        raise SqlError("22023", what, position=statement.at + 1)
    explained: Statement | None = statement.statement
    types = given.types
    if isinstance(explained, commands.Execute):
        prepared = statements.named(state, explained.name)
        explained, types = parse(prepared.text), prepared.parameter_types
    if not isinstance(explained, tree.Query | tree.Insert | tree.Update | tree.Delete):
        raise unsupported(f"EXPLAIN of {type(explained).__name__}", position=statement.at + 1)
    run = statement.statement
    transaction = state.begun()
    place = state.place(transaction.catalog)
    plan = make_plan(explained, types, transaction.catalog, place)
    state.require(transaction, plan.privileges)
    values = given.values
    if plan.shards is None:
        steps = _steps(state, transaction, plan.read or plan.change)
    else:
        if isinstance(run, commands.Execute):
            values = await statements.arguments_of(session, run)
        steps = await _sharded_steps(state, transaction, plan, values)
    results: list[tuple[str, str]] = []
    if plan.groups and options.get("verbose", "off").lower() in ON:
        results.append(("Groups", ", ".join(map(str, sorted(plan.groups)))))
    if options.get("analyze", "off").lower() in ON:
        began = time.perf_counter()
        if isinstance(run, commands.Execute) and plan.shards is not None:  # its arguments are computed only once
            execution = await session.execute(statements.named(state, run.name), values)
        elif isinstance(run, commands.Execute):
            execution = await statements.execute(session, run)
        else:
            execution = await session.execute(await session.prepare(written(explained), types), given.values)
        while execution.columns is not None and await execution.fetch(1000):
            pass
        results += [("Result", execution.tag), ("Execution Time", f"{(time.perf_counter() - began) * 1000:.3f} ms")]
    rows: list[Row] = [(line,) for line in lines(steps, results, form)]
    return MemoryResult(explained_columns(statement), rows, "EXPLAIN")


async def _sharded_steps(
    state: SessionState, transaction: Transaction, plan: Plan, values: Sequence[Value]
) -> list[Step]:
    """Return EXPLAIN's plan nodes for a statement on sharded tables: SQLite's, then one per access to such a table."""
    from query.shards.pushdown.explaining import Explainer

    def job() -> list[Step]:
        assert plan.shards is not None, "the statement names a sharded table"
        for oid in {oid for oid, _, _ in plan.privileges}:
            state.connection.committed(oid)  # declares its virtual table
        explainer = Explainer(state.connection, transaction.catalog, state.settings, values)
        steps = [step for part in plan.parts for step in _steps(state, transaction, part.does)]
        steps = [replace(step, text=explainer.read_step(step.text)) for step in steps]
        accesses = explainer.accesses(plan.shards)
        if accesses and (pushed := accesses[0]).fragment is not None:
            on_each = [replace(step, depth=step.depth + 2) for step in _steps(state, transaction, pushed.fragment)]
            return [Step(0, "Merge"), Step(1, pushed.title, pushed.details), *on_each]
        return steps + [Step(0, each.title, each.details) for each in accesses]

    state.tools.overlay.follow(transaction.stored)
    state.connection.begin(partial(state.moment, state.statement_us))
    return await state.tools.runner.run(job, is_long=True)


def _steps(state: SessionState, transaction: Transaction, found: EmittedQuery | EmittedChange | None) -> list[Step]:
    assert found is not None, "it reads or it changes"
    connection = state.tools.connection
    connection.provide(found.functions, found.system)
    depths = {0: -1}
    steps = []
    inputs = (None,) * found.inputs
    rows = translated(lambda: list(connection.sqlite.execute(f"EXPLAIN QUERY PLAN {found.text}", inputs)))
    for number, parent, _, detail in rows:
        assert isinstance(number, int) and isinstance(parent, int), "they are numbers"
        depth = depths[number] = depths.get(parent, -1) + 1
        text = _NUMBERED.sub(lambda known: _name(state, transaction, int(known[1]), known[0]), str(detail))
        steps.append(Step(depth, text))
    return steps


def _name(state: SessionState, transaction: Transaction, oid: int, known: str) -> str:
    if (found := transaction.catalog.find(oid)) is not None:
        return found.name
    every = transaction.catalog.everything(state.place(transaction.catalog).database)
    constraints = (each for table in every if isinstance(table, Table) for each in constraints_of(table))
    return next((each.name for each in constraints if each.oid == oid), known)
