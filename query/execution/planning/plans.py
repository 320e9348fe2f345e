"""Statement plans, prepared statements and the plan cache.

The cache key is the exact text and everything that its meaning depends on: parameter types, catalog, search path, role
and settings. Literals are not normalized, because those in `ORDER BY 1` or `LIMIT 10` are part of the plan.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from mesh.dataclass import dataclass
from query.backend import Notice
from query.bind.columns_used import by_columns
from query.bind.context import Context, with_fallback
from query.bind.modifying_ctes import StatementBinder
from query.bind.simplifying import simplified
from query.bound.bound import BoundQuery, Output
from query.bound.bound_changes import BoundChange
from query.bound.routine_calls import IN_SQLITE
from query.catalog.catalog import Catalog
from query.catalog.definitions import Role, ShardedTable, Table
from query.catalog.distribution import groups_of
from query.catalog.privileges import Need
from query.context.interrupts import CpuBudgetExceeded, call_briefly
from query.context.settings import Settings
from query.emit.changes import ChangeEmitter, EmittedChange
from query.emit.queries import EmittedQuery, Emitter, write_query
from query.errors import OTHER_RESULT, SqlError, other_types
from query.execution.connection import Connection, Row
from query.execution.fast_path.short_reads import LIGHT, ShortRead
from query.execution.fast_path.small_changes import SmallChange
from query.execution.runner import Runner
from query.execution.writing.cascades import planned_change
from query.execution.writing.executor import Part
from query.parse.command_tree import Speaking
from query.parse.statement import Statement, parse
from query.parse.tokens import cut_names
from query.parse.tree import Delete, Insert, Query, Update
from query.prepared import ResultColumn
from query.resolution.refusals import RefusedFunction
from query.resolution.user_types import naming
from query.types import INT2, INT4, INT8, TEXT, UNKNOWN, VARCHAR, Value

if TYPE_CHECKING:
    from query.bind.variables import VariableBinder
    from query.shards.pushdown.statements import ShardPlan


LOCKING = "pg_lock_row"
"""The SQLite name of the function that locks a row."""

PLANS_MAX = 1000
NAME_BYTES = 64
"""The maximum size of an identifier including its terminator, as PostgreSQL's NAMEDATALEN."""
SHORT_TEXT = 4_000
"""The longest statement, in characters, that is planned on the event loop (a few ms). Longer ones use a thread."""

UNDERSTOOD_S = 0.1
"""Planning that takes this long moves to a thread, even for a short text such as a query on deeply nested views."""

PLAN_TEXT_MAX = 20_000
"""The longest statement, in characters, whose plan is cached. Longer ones have inline values and do not recur."""

LONG_PLANS = 2
"""Plans of long statements that the worker caches, because it gets one request to prepare and another to execute."""

READ_ALIKE = frozenset(((INT2, INT4), (INT2, INT8), (INT4, INT8), (VARCHAR, TEXT), (TEXT, VARCHAR)))
"""Pairs of types for which a parameter decoded as the first has the same value as the second."""


class StalePlan(SqlError):
    """The catalog changed between planning and execution. The statement has had no effect and can be replanned."""

    def __init__(self) -> None:
        super().__init__("40001", "could not serialize access due to concurrent update")


@dataclass(frozen=True, slots=True)
class Plan:
    """A parsed statement with its SQLite translation, result columns and required privileges."""

    statement: Statement | None  # None for an empty statement
    parameters: tuple[int, ...] = ()
    columns: tuple[ResultColumn, ...] | None = None
    read: EmittedQuery | None = None
    change: EmittedChange | None = None
    privileges: frozenset[Need] = frozenset()
    steps: tuple[Part, ...] = ()  # the WITH queries to run first, if one of them modifies data
    failure: SqlError | None = None  # raised on every execution, even without rows
    notices: tuple[Notice, ...] = ()  # sent to the client that prepares the statement
    groups: frozenset[int] = frozenset()  # the Raft groups that store its tables
    shards: ShardPlan | None = None  # if it names a sharded table
    calls_routines: bool = False  # user-defined functions
    deferred: tuple[Plan, tuple[int, ...]] | None = None  # see `query.execution.planning.deferred_calls`

    def rows(self, connection: Connection, inputs: Sequence[Value]) -> Iterator[Row]:
        """Stream the rows of a query that has no data-modifying WITH."""
        assert self.read is not None, "it is a query"
        if self.shards is not None and (pushed := self.shards.rows(connection, inputs)) is not None:
            return pushed
        return connection.run(self.read, inputs)

    @property
    def parts(self) -> list[Part]:
        """The sub-statements in execution order: the WITH queries, if any modifies data, and then the main one."""
        last = self.read or self.change
        assert last is not None, "it reads or it changes"
        return [*self.steps, Part(0, last)]

    @property
    def relations_read(self) -> list[int]:
        """The relations that the statement reads, including ON CONFLICT targets, which may need no SELECT privilege."""
        changes = (part.does for part in self.parts if isinstance(part.does, EmittedChange))
        met = [change.table for change in changes if change.conflict is not None]
        return met + [relation for relation, privilege, _ in self.privileges if privilege[0] == "r"]

    def tag(self, count: int) -> str:
        """Return the command tag for this row count, such as `INSERT 0 3`."""
        verb = self.change.kind.upper() if self.change is not None else "SELECT"
        return f"INSERT 0 {count}" if verb == "INSERT" else f"{verb} {count}"

    @property
    def fires_triggers(self) -> bool:
        changes = (self.change, *(step.does for step in self.steps))
        return any(isinstance(each, EmittedChange) and each.firing is not None for each in changes)

    @property
    def only_reads(self) -> bool:
        """Whether the statement neither changes nor locks rows."""
        return self.read is not None and not self.steps and LOCKING not in self.read.functions

    @property
    def is_simple_read(self) -> bool:
        """Whether this read-only query can run without a transaction: it uses no session state or system tables."""
        read = self.read
        return self.only_reads and read is not None and read.functions.keys() <= LIGHT and not read.system


@dataclass(frozen=True, slots=True)
class PlanEnvironment:
    """The session state, apart from the catalog, that a plan depends on: database, role, search path and settings."""

    database: int
    role: Role
    search_path: tuple[str, ...]
    settings: Settings
    is_replica: bool = False  # `session_replication_role`, which decides which triggers fire

    def context(self, catalog: Catalog) -> Context:
        """Return the context for resolving the names and types of a query without parameters."""
        return Context(catalog, self.database, self.role, self.search_path, self.settings, may_fail=True)


class PreparedStatement:
    """A client's prepared statement and its current plan; implements `query.prepared.Prepared`."""

    def __init__(self, text: str, types: tuple[int, ...], plan: Plan, catalog: Catalog, place: PlanEnvironment) -> None:
        self.text = self.source = text
        self.is_from_sql = self.is_binary = False
        self.types = types  # as declared by the client
        self.parameter_types = plan.parameters
        self.columns = plan.columns
        self.plan = plan
        self.failure = plan.failure
        self.catalog, self.place = catalog, place  # what the plan was made for
        self.short: ShortRead | None = None  # the fast-path form, once the query has run and qualifies
        self.small: SmallChange | None = None  # the fast-path form of a write, for the plan in `small_for`
        self.small_for: Plan | None = None
        self.is_away = False  # the worker planned it; only its parameter and result types are known here
        self.reads_away = False  # the worker found it read-only
        self.relations_away: tuple[int, ...] = ()
        self.stays = False  # the worker cannot execute it
        self.is_fixed = False  # on a catalog change, its creator replans it instead of the session
        self.is_unsure = False  # its types may be stale; see `query.session.dispatch.described_types`

    @property
    def relations(self) -> tuple[int, ...]:
        """The oids of the relations that the statement uses."""
        return self.relations_away if self.is_away else tuple({oid for oid, _, _ in self.plan.privileges})

    def become(self, plan: Plan, catalog: Catalog, place: PlanEnvironment) -> None:
        """Attach a plan so that this process can run the statement, which only another process had planned so far."""
        self.plan, self.catalog, self.place, self.is_away = plan, catalog, place, False

    @property
    def has_rows(self) -> bool:
        """Whether the statement is a query or DML, as opposed to a utility command."""
        return self.plan.read is not None or self.plan.change is not None

    def come_from(self, source: str) -> None:
        """Record the text of the SQL PREPARE command that created this statement."""
        self.source, self.is_from_sql = source, True


class Planner:
    """Plans statements, with an LRU cache shared by the sessions of one process.

    Args:
        long_plans: The number of plans to cache for texts longer than `PLAN_TEXT_MAX`.
    """

    def __init__(self, long_plans: int = 0) -> None:
        self._plans: OrderedDict[object, Plan] = OrderedDict()
        self._long: OrderedDict[object, Plan] = OrderedDict()
        self._long_max = long_plans

    async def plan(
        self, text: str, types: Sequence[int], catalog: Catalog, place: PlanEnvironment, runner: Runner
    ) -> Plan:
        """Return a statement's plan, from the cache if possible.

        Args:
            types: The parameter types that the client has declared.
            runner: The session's runner.

        Raises:
            SqlError: The statement cannot be parsed or bound.
        """
        plans, count_max = (self._plans, PLANS_MAX) if len(text) <= PLAN_TEXT_MAX else (self._long, self._long_max)
        known = catalog.changes == 0 and count_max > 0
        key = (text, tuple(types), catalog.version, place)
        if known and (found := plans.get(key)) is not None:
            plans.move_to_end(key)
            return found
        made = await understand(text, partial(_plan_of, text, types, catalog, place), runner)
        if known:
            plans[key] = made
            if len(plans) > count_max:
                plans.popitem(last=False)
        return made

    async def anew(self, prepared: PreparedStatement, catalog: Catalog, place: PlanEnvironment, runner: Runner) -> Plan:
        """Replan a prepared statement after the catalog or the session's settings have changed.

        Parameters keep their types, because the client's values are decoded by them.
        """
        try:
            plan = await self.plan(prepared.text, prepared.types, catalog, place, runner)
            if prepared.is_unsure:
                refuse_other_types(plan, prepared.parameter_types, prepared.columns)
            if plan.parameters != prepared.parameter_types:
                plan = await self.plan(prepared.text, prepared.parameter_types, catalog, place, runner)
        except SqlError as error:
            error.position += prepared.source.find(prepared.text) if error.position else 0
            raise
        if plan.columns != prepared.columns and not are_alike(plan.columns, prepared.columns):
            raise SqlError("0A000", OTHER_RESULT)
        return plan


def refuse_other_types(plan: Plan, read_as: Sequence[int], columns: Sequence[ResultColumn] | None) -> None:
    """Raise 40001 unless the parameter and result types described to the client are compatible with this plan."""
    others = {(old, new) for old, new in zip(read_as, plan.parameters, strict=True) if old != new}
    if others - READ_ALIKE or not are_alike(plan.columns, columns):
        raise other_types()


def _plan_of(text: str, types: Sequence[int], catalog: Catalog, place: PlanEnvironment) -> Plan:
    plan = make_plan(parse(text), types, catalog, place)
    if len(text) < NAME_BYTES or isinstance(plan.statement, Speaking):  # the inner statement gives the notices
        return plan
    cut = (f'identifier "{name}" will be truncated to "{rest}"' for name, rest in cut_names(text))
    notices = tuple(Notice("NOTICE", "42622", what) for what in cut)
    return replace(plan, notices=notices) if notices else plan


async def understand[T](text: str, job: Callable[[], T], runner: Runner) -> T:
    """Run a parsing or planning job on the event loop, or in a thread if the text is long or the job proves slow."""
    if len(text) <= SHORT_TEXT:
        with suppress(CpuBudgetExceeded):
            return call_briefly(job, (), UNDERSTOOD_S)
    result = await runner.run(job, is_long=True)
    runner.refuse_cancelled()  # the job may have been past its last safe point, and the next step forgets a cancel
    return result


def make_plan(
    statement: Statement | None,
    types: Sequence[int],
    catalog: Catalog,
    place: PlanEnvironment,
    *,
    into: Table | None = None,
    variables: VariableBinder | None = None,
) -> Plan:
    """Plan a parsed statement: resolve its names and types, and translate it to SQLite.

    `into` is the table's new definition, for the UPDATE that converts rows when a column's type changes.
    """
    with naming(catalog, place.database, place.search_path):
        if not isinstance(statement, Query | Insert | Update | Delete):
            return Plan(statement)
        parameters = [type_ or UNKNOWN for type_ in types]
        context = Context(catalog, place.database, place.role, place.search_path, place.settings, parameters)
        context.may_fail, context.variables = isinstance(statement, Query), variables
        try:
            plan, bound = _make_plan(statement, context, place, into)
        except RefusedFunction as error:
            raise error.as_written(statement) from None
        if not any(name.startswith(IN_SQLITE) for part in plan.parts for name in part.does.functions):
            return plan
        from query.execution.planning.deferred_calls import with_deferred_calls

        plan = replace(plan, calls_routines=True)
        if isinstance(bound, BoundQuery) and not plan.steps and (found := with_deferred_calls(bound)) is not None:
            return replace(plan, deferred=(replace(plan, read=_written_query(found[0], catalog)), found[1]))
        return plan


def _make_plan(
    statement: Query | Insert | Update | Delete, context: Context, place: PlanEnvironment, into: Table | None
) -> tuple[Plan, BoundQuery | BoundChange]:
    catalog = context.catalog

    def bind(context: Context) -> tuple[StatementBinder, BoundQuery | BoundChange]:
        binder = StatementBinder(context)
        binder.into = into
        return binder, binder.query(statement, None) if isinstance(statement, Query) else binder.change(statement)

    (binder, bound), context = with_fallback(context, bind)
    context.refuse_undecided()
    known = tuple(context.parameters if context.variables is None else context.variables.types)
    privileges = by_columns(context.privileges, [bound, *(step.statement for step in binder.steps)], catalog)
    groups = groups_of(catalog, {oid for oid, _, _ in context.privileges})  # every table used needs a privilege
    for at, step in enumerate(binder.steps):
        if isinstance(step.statement, BoundChange):
            binder.steps[at] = replace(step, statement=inlined(step.statement, catalog, place))
    if isinstance(bound, BoundChange):  # after `by_columns`, because a trigger needs no privilege to read its row
        bound = inlined(bound, catalog, place)
    steps = tuple(Part(step.number, _written(step.statement, catalog, len(known))) for step in binder.steps)
    if isinstance(bound, BoundQuery) and not steps:
        bound, context.failure = simplified(bound, context)
    written, shards = _written(bound, catalog, len(known)), None
    if any(isinstance(catalog.find(oid), ShardedTable) for oid, _, _ in privileges):
        from query.shards.pushdown.statements import plan_shards

        shards = plan_shards((*(step.statement for step in binder.steps), bound), catalog, len(known))
    if isinstance(written, EmittedQuery):
        outputs = result_columns(bound.outputs)
        plan = Plan(statement, known, outputs, written, None, privileges, steps, context.failure, groups=groups)
        return replace(plan, shards=shards), bound
    returned = result_columns(bound.outputs) if bound.outputs else None
    return Plan(statement, known, returned, None, written, privileges, steps, groups=groups, shards=shards), bound


def inlined(change: BoundChange, catalog: Catalog, place: PlanEnvironment) -> BoundChange:
    """Make a change's BEFORE triggers part of its values, if they are simple enough."""
    if place.is_replica or not catalog.triggers(change.table):
        return change
    from query.triggers.inlining import with_inlined_triggers

    return with_inlined_triggers(change, place.context(catalog))


def _written(bound: BoundQuery | BoundChange, catalog: Catalog, parameters: int) -> EmittedQuery | EmittedChange:
    if isinstance(bound, BoundQuery):
        return _written_query(bound, catalog)
    changes = ChangeEmitter(catalog, parameters)
    changes.has_key_columns = True
    return planned_change(changes, bound, catalog, parameters)


def _written_query(query: BoundQuery, catalog: Catalog) -> EmittedQuery:
    emitter = Emitter(catalog)
    emitter.has_key_columns = True
    return write_query(emitter, query)


def result_columns(outputs: Sequence[Output]) -> tuple[ResultColumn, ...]:
    """Convert a query's outputs to the column descriptions that clients receive."""
    return tuple(
        ResultColumn(each.name, each.type, each.typmod, each.table, each.column, each.collation, each.fields)
        for each in outputs
    )


def are_alike(one: Sequence[ResultColumn] | None, other: Sequence[ResultColumn] | None) -> bool:
    """Return whether two results have the same column names and types, ignoring their source tables."""

    def shape(columns: Sequence[ResultColumn] | None) -> object:
        return None if columns is None else [(column.name, column.type, column.typmod) for column in columns]

    return shape(one) == shape(other)
