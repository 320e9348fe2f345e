"""Statements that are understood once and executed many times.

A plan is found again by the statement's exact text, and by all that its meaning depends on: the types of parameters,
the catalog, the search path, the role, what is set. `ORDER BY 1` and `LIMIT 10` are other statements than their
neighbours.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from mesh.dataclass import dataclass
from query.backend import Notice
from query.bind.columns_used import by_columns
from query.bind.context import Context, with_fallback
from query.bind.simplifying import simplified
from query.bind.together import StatementBinder
from query.bound.bound import BoundQuery, Output
from query.bound.bound_changes import BoundChange
from query.bound.routine_calls import IN_SQLITE
from query.catalog.catalog import Catalog
from query.catalog.definitions import Role, ShardedTable, Table
from query.catalog.distribution import groups_of
from query.catalog.privileges import Need
from query.context.interrupts import NotBrief, call_briefly
from query.context.settings import Settings
from query.emit.changes import ChangeEmitter, WrittenChange
from query.emit.queries import Emitter, Written, write_query
from query.errors import OTHER_RESULT, SqlError, other_types
from query.execution.cascades import planned_change
from query.execution.connection import Connection, Row
from query.execution.retracing import Retracing
from query.execution.runner import Runner
from query.execution.settling import Part
from query.execution.short_reads import LIGHT, ShortRead
from query.execution.small_changes import SmallChange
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

T = TypeVar("T")

LOCKING = "pg_lock_row"
"""What the function that locks rows is called in SQLite."""

PLANS_MAX = 1000
NAME_BYTES = 64
"""Of a name, with the byte that ends it."""
SHORT_TEXT = 4_000
"""Letters of a statement that is understood on the loop, in some milliseconds; a longer one goes into a thread."""

UNDERSTOOD_S = 0.1
"""So does a short one that has taken this long, as one of views that each read another one twice."""

PLAN_TEXT_MAX = 20_000
"""Letters of a statement that is remembered: a long one brings its values with it, and never comes again."""

LONG_PLANS = 2
"""That the worker remembers: it is asked to understand a statement, and then to execute it."""

READ_ALIKE = frozenset(((INT2, INT4), (INT2, INT8), (INT4, INT8), (VARCHAR, TEXT), (TEXT, VARCHAR)))
"""What was read as the first type would have been the same as the second."""


class OldPlan(SqlError):
    """The catalog has changed between a statement's plan and its rows; nothing of the statement is left."""

    def __init__(self) -> None:
        super().__init__("40001", "could not serialize access due to concurrent update")


@dataclass(frozen=True, slots=True)
class Plan:
    """What is to be done for a statement."""

    statement: Statement | None  # None: it was empty
    parameters: tuple[int, ...] = ()
    columns: tuple[ResultColumn, ...] | None = None
    read: Written | None = None
    change: WrittenChange | None = None
    privileges: frozenset[Need] = frozenset()
    steps: tuple[Part, ...] = ()  # the queries of WITH that come before the statement, because one changes rows
    failure: SqlError | None = None  # it fails whenever it is executed, if there are rows or not
    notices: tuple[Notice, ...] = ()  # for whoever prepares it
    groups: frozenset[int] = frozenset()  # that have the rows of its tables
    retracing: Retracing | None = None  # of a query that can fail
    shards: ShardPlan | None = None  # if it names a sharded table
    calls_routines: bool = False  # user-defined functions
    deferred: tuple[Plan, tuple[int, ...]] | None = None  # see `execution.deferred_calls`

    def rows(self, connection: Connection, catalog: Catalog, inputs: Sequence[Value]) -> Iterator[Row]:
        """Of a query without steps, as they are found; the catalog is the one that it was made for."""
        assert self.read is not None, "it is a query"
        if self.shards is not None and (pushed := self.shards.rows(connection, inputs)) is not None:
            return pushed
        return self.retracing.rows(connection, catalog, inputs) if self.retracing else connection.run(self.read, inputs)

    @property
    def parts(self) -> list[Part]:
        """The steps, and the statement itself behind them."""
        last = self.read or self.change
        assert last is not None, "it reads or it changes"
        return [*self.steps, Part(0, last)]

    @property
    def relations_read(self) -> list[int]:
        """Those whose rows it goes by. ON CONFLICT DO NOTHING does so without the privilege to read."""
        changes = (part.does for part in self.parts if isinstance(part.does, WrittenChange))
        met = [change.table for change in changes if change.conflict is not None]
        return met + [relation for relation, privilege, _ in self.privileges if privilege[0] == "r"]

    def tag(self, count: int) -> str:
        """What a client is told of a statement that has concerned so many rows."""
        verb = self.change.kind.upper() if self.change is not None else "SELECT"
        return f"INSERT 0 {count}" if verb == "INSERT" else f"{verb} {count}"

    @property
    def fires_triggers(self) -> bool:
        changes = (self.change, *(step.does for step in self.steps))
        return any(isinstance(each, WrittenChange) and each.firing is not None for each in changes)

    @property
    def only_reads(self) -> bool:
        """Whether it neither changes nor locks rows."""
        return self.read is not None and not self.steps and LOCKING not in self.read.functions

    @property
    def is_simple_read(self) -> bool:
        """A query that asks for no moment, and nobody's values."""
        read = self.read
        return self.only_reads and read is not None and read.functions.keys() <= LIGHT and not read.system


@dataclass(frozen=True, slots=True)
class Place:
    """Where a statement is understood: all but the catalog."""

    database: int
    role: Role
    search_path: tuple[str, ...]
    settings: Settings

    def context(self, catalog: Catalog) -> Context:
        """For a query that has no parameters."""
        return Context(catalog, self.database, self.role, self.search_path, self.settings, may_fail=True)


class PreparedStatement:
    """See `prepared.Prepared`."""

    def __init__(self, text: str, types: tuple[int, ...], plan: Plan, catalog: Catalog, place: Place) -> None:
        self.text = self.source = text
        self.is_from_sql = self.is_binary = False
        self.types = types  # as the client has told them
        self.parameter_types = plan.parameters
        self.columns = plan.columns
        self.plan = plan
        self.failure = plan.failure
        self.catalog, self.place = catalog, place  # that the plan is for
        self.short: ShortRead | None = None  # the same, if it was executed, and is over at once
        self.small: SmallChange | None = None  # likewise, for the plan of `small_for`
        self.small_for: Plan | None = None
        self.is_away = False  # the worker has understood it; here it is known what clients are told
        self.reads_away = False  # and it changes nothing
        self.relations_away: tuple[int, ...] = ()
        self.stays = False  # the worker cannot execute it
        self.is_fixed = False  # its maker plans it again if the catalog changes
        self.is_unsure = False  # of its types: see `session.told_types`

    @property
    def relations(self) -> tuple[int, ...]:
        """The numbers of those that it speaks of."""
        return self.relations_away if self.is_away else tuple({oid for oid, _, _ in self.plan.privileges})

    def become(self, plan: Plan, catalog: Catalog, place: Place) -> None:
        """It is understood here from now on."""
        self.plan, self.catalog, self.place, self.is_away = plan, catalog, place, False

    @property
    def has_rows(self) -> bool:
        """Whether it reads, or changes, some."""
        return self.plan.read is not None or self.plan.change is not None

    def come_from(self, source: str) -> None:
        """PREPARE has made it, in this statement."""
        self.source, self.is_from_sql = source, True


class Planner:
    """The plans of one process.

    Args:
        long_plans: How many of longer texts are remembered.
    """

    def __init__(self, long_plans: int = 0) -> None:
        self._plans: OrderedDict[object, Plan] = OrderedDict()
        self._long: OrderedDict[object, Plan] = OrderedDict()
        self._long_max = long_plans

    async def plan(self, text: str, types: Sequence[int], catalog: Catalog, place: Place, runner: Runner) -> Plan:
        """The plan of one statement.

        Args:
            types: Of its parameters, as far as the client has told them.
            runner: Of the session.

        Raises:
            SqlError: It means nothing here.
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

    async def anew(self, prepared: PreparedStatement, catalog: Catalog, place: Place, runner: Runner) -> Plan:
        """Its plan for another catalog, or place. Parameters keep their types: the values are read by those."""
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
    """Raise 40001 unless what a client was told of a statement is as good as what this plan would have told it."""
    others = {(old, new) for old, new in zip(read_as, plan.parameters, strict=True) if old != new}
    if others - READ_ALIKE or not are_alike(plan.columns, columns):
        raise other_types()


def _plan_of(text: str, types: Sequence[int], catalog: Catalog, place: Place) -> Plan:
    plan = make_plan(parse(text), types, catalog, place)
    if len(text) < NAME_BYTES or isinstance(plan.statement, Speaking):  # what it speaks of is prepared as well
        return plan
    cut = (f'identifier "{name}" will be truncated to "{rest}"' for name, rest in cut_names(text))
    notices = tuple(Notice("NOTICE", "42622", what) for what in cut)
    return replace(plan, notices=notices) if notices else plan


async def understand(text: str, job: Callable[[], T], runner: Runner) -> T:
    """What is to be done with a text; others go on meanwhile if it is a long one, or turns out to take long."""
    if len(text) <= SHORT_TEXT:
        with suppress(NotBrief):
            return call_briefly(job, (), UNDERSTOOD_S)
    return await runner.run(job, is_long=True)


def make_plan(
    statement: Statement | None,
    types: Sequence[int],
    catalog: Catalog,
    place: Place,
    *,
    into: Table | None = None,
    variables: VariableBinder | None = None,
) -> Plan:
    """The plan of a statement that was read; for `into` see `bind.changes.ChangeBinder`."""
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
        from query.execution.deferred_calls import with_deferred_calls

        plan = replace(plan, calls_routines=True, retracing=None)
        if isinstance(bound, BoundQuery) and not plan.steps and (found := with_deferred_calls(bound)) is not None:
            return replace(plan, deferred=(replace(plan, read=_written_query(found[0], catalog)), found[1]))
        return plan


def _make_plan(
    statement: Query | Insert | Update | Delete, context: Context, place: Place, into: Table | None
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
    groups = groups_of(catalog, {oid for oid, _, _ in context.privileges})  # no table is used without one
    steps = tuple(Part(step.number, _written(step.statement, catalog, len(known))) for step in binder.steps)
    if isinstance(bound, BoundQuery) and not steps:
        bound, context.failure = simplified(bound, context)
    written, shards = _written(bound, catalog, len(known)), None
    if any(isinstance(catalog.find(oid), ShardedTable) for oid, _, _ in privileges):
        from query.shards.pushdown.statements import plan_shards

        shards = plan_shards((*(step.statement for step in binder.steps), bound), catalog, len(known))
    if isinstance(written, Written):
        outputs = result_columns(bound.outputs)
        plan = Plan(statement, known, outputs, written, None, privileges, steps, context.failure, groups=groups)
        may_fail = plan.only_reads and not plan.is_simple_read and len(written.text) <= PLAN_TEXT_MAX
        assert isinstance(bound, BoundQuery), "nothing else is read"
        if shards is not None:
            return replace(plan, shards=shards), bound
        if may_fail and not written.system:
            return replace(plan, retracing=Retracing(bound, written, catalog, place.context)), bound
        return plan, bound
    returned = result_columns(bound.outputs) if bound.outputs else None
    return Plan(statement, known, returned, None, written, privileges, steps, groups=groups, shards=shards), bound


def _written(bound: BoundQuery | BoundChange, catalog: Catalog, parameters: int) -> Written | WrittenChange:
    if isinstance(bound, BoundQuery):
        return _written_query(bound, catalog)
    changes = ChangeEmitter(catalog, parameters)
    changes.has_key_columns = True
    return planned_change(changes, bound, catalog, parameters)


def _written_query(query: BoundQuery, catalog: Catalog) -> Written:
    emitter = Emitter(catalog)
    emitter.has_key_columns = True
    return write_query(emitter, query)


def result_columns(outputs: Sequence[Output]) -> tuple[ResultColumn, ...]:
    """As clients are told of them."""
    return tuple(
        ResultColumn(output.name, output.type, output.typmod, output.table, output.column) for output in outputs
    )


def are_alike(one: Sequence[ResultColumn] | None, other: Sequence[ResultColumn] | None) -> bool:
    """Whether clients can take one for the other; the table may be another one of that name."""

    def shape(columns: Sequence[ResultColumn] | None) -> object:
        return None if columns is None else [(column.name, column.type, column.typmod) for column in columns]

    return shape(one) == shape(other)
