"""Describe for EXPLAIN which shards a statement reads, on which servers, and which work is pushed down to them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from consensus.layout.table import PARTITIONS
from mesh.dataclass import dataclass
from query.bound.bound import Aggregated, Bound, BoundQuery, BoundSelect, BoundSource, Input, Joined, Logic, TableScan
from query.bound.bound_changes import BoundChange
from query.bound.bound_parts import relations_of, within
from query.catalog.catalog import Catalog
from query.catalog.definitions import RANGE, ShardedTable
from query.context.settings import Settings
from query.emit.queries import EmittedQuery
from query.errors import SqlError
from query.shards.keys import named_shard, shards_of
from query.shards.pushdown.describing import ITEMS_MAX, Describer, abridged
from query.shards.pushdown.filters import Filter, conditions_of, filters_of, is_fixed
from query.shards.pushdown.partial_aggregates import NotPushable
from query.shards.pushdown.plans import Pushdown, write_values
from query.shards.pushdown.running import arguments_of, marks_of, run
from query.shards.pushdown.splitting import TOP_K, flattened
from query.shards.pushdown.statements import ShardPlan
from query.shards.reading.planning import decode_plan
from query.shards.reading.pruning import EQUALITIES, select_shards
from query.shards.reading.routing import held
from query.shards.shard_map import INSTANCE_PREFIX
from query.types import Value

if TYPE_CHECKING:
    from query.execution.connection import Connection

_VIRTUAL = re.compile(r"SCAN r(?P<source>\d+)(?: EXISTS)? VIRTUAL TABLE INDEX \d+:(?P<plan>\[.*\])(?P<rest>.*)")

Terms = tuple[tuple[int, str], ...]
"""The column and the operator of each comparison that SQLite gives to a virtual table."""

Details = tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class Access:
    """The entry in EXPLAIN's output for one read or write of a sharded table."""

    title: str
    details: Details
    fragment: EmittedQuery | None = None  # of a pushed-down query, over the buffer


class Explainer:
    """Builds the EXPLAIN entries for a statement's sharded tables, given its parameters. It sends no requests."""

    def __init__(self, connection: Connection, catalog: Catalog, settings: Settings, inputs: Sequence[Value]) -> None:
        self._connection, self._catalog, self._settings, self._inputs = connection, catalog, settings, inputs
        self._terms: dict[int, list[Terms]] = {}  # by source; an OR can have a scan for each of its arms

    def read_step(self, text: str) -> str:
        """Note the comparisons in a line of SQLite's plan, and return the line without the virtual table's encoding."""
        if (found := _VIRTUAL.fullmatch(text)) is None:
            return text
        terms = tuple((term.column, term.operator) for term in decode_plan(found["plan"]).terms)
        self._terms.setdefault(int(found["source"]), []).append(terms)
        return f"SCAN r{found['source']} (sharded){found['rest']}"

    def accesses(self, plan: ShardPlan) -> list[Access]:
        """Describe each use of a sharded table, once `read_step` has seen SQLite's plan."""
        reason = plan.reason
        if plan.pushdown is not None:
            try:
                return [self._pushed(plan.pushdown)]
            except NotPushable as error:
                reason = str(error)
        statements = tuple(flattened(each) if isinstance(each, BoundQuery) else each for each in plan.statements)
        return [*self._inserts(statements), *self._scans(statements, reason)]

    def _pushed(self, plan: Pushdown) -> Access:
        table, fragment = plan.table, plan.split.fragment
        assert isinstance(fragment.body, BoundSelect), "a fragment reads one table"
        if len(self._inputs) < plan.parameters:
            raise NotPushable("the values of the parameters are not known")
        arguments = arguments_of(plan, self._connection, self._inputs)
        shards = select_shards(table, arguments.conditions)
        with self._connection.shards.snapshot(table.oid) as snapshot:
            marks_of(self._connection, table.oid, held(snapshot, shards))
        describer, body = Describer(table, self._settings), fragment.body
        details = [("Shards", _shards(table, shards)), ("Holders", self._holders(table, shards, is_pushed=True))]
        if body.where is not None:
            details.append(("Filter", describer.text(body.where)))
        details.append(("Pushed Down", plan.split.kind))
        if body.group:
            details.append(("Group Key", describer.listed(body.group)))
        shown = body.targets[: plan.split.order_by - 1] if plan.split.order_by > 1 else body.targets
        if aggregates := [each for each in shown if isinstance(each, Aggregated)]:
            details.append(("Aggregates", describer.listed(aggregates)))
        if plan.split.kind == TOP_K:
            details += ("Sort Key", describer.order(plan.split.query.order)), ("Limit", str(arguments.inputs[-1]))
        over_buffer = plan.fragment.over(f"SELECT * FROM store.t{table.oid}")
        return Access(f"Sharded Scan on {table.name}", tuple(details), over_buffer)

    def _inserts(self, statements: object) -> Iterator[Access]:
        for change in within(statements, BoundChange):
            if change.kind == "insert" and isinstance(table := self._catalog.find(change.table), ShardedTable):
                key = dict(change.values)[table.shard_key]
                shards = self._select(table, [Filter(table.shard_key, "in", (key,))]) if is_fixed(key) else None
                chosen = "chosen for each row" if shards is None else _shards(table, shards)
                holders = "the rows go to the buffer, and their holders copy them later"
                yield Access(f"Sharded Insert on {table.name}", (("Shards", chosen), ("Holders", holders)))

    def _scans(self, statements: object, reason: str) -> Iterator[Access]:
        selects = [(each.source, each.where) for each in within(statements, BoundSelect)]
        changes = [(each.rows, each.where) for each in within(statements, BoundChange)]
        for source, where in changes + selects:
            for scan in relations_of(source):
                if isinstance(scan, TableScan) and isinstance(table := self._catalog.find(scan.table), ShardedTable):
                    conditions = Logic("and", (*([where] if where else ()), *_join_conditions(source, scan)))
                    filters = filters_of(conditions, scan.source)
                    for terms in dict.fromkeys(self._terms.get(scan.source, [()])):
                        yield self._scan(table, terms, filters, reason)

    def _scan(self, table: ShardedTable, terms: Terms, fixed: Sequence[Filter], reason: str) -> Access:
        """Describe the comparisons that SQLite gives to the virtual table, with their values where these are fixed."""
        filters = [each for each in fixed if (each.column, each.operator) in terms]
        varying = [term for term in terms if term not in {(each.column, each.operator) for each in filters}]
        shards = self._select(table, filters)
        on_key = {sign for column, sign in varying if column == table.shard_key}
        may_prune = "in" in on_key or (bool(on_key) and table.distribution.strategy == RANGE)
        if may_prune and shards is not None and len(shards) >= PARTITIONS:
            shards = None
        describer = Describer(table, self._settings)
        texts = [_filter(each, describer) for each in filters]
        texts += (f"({describer.column(column)} {'=' if sign in EQUALITIES else sign} ?)" for column, sign in varying)
        details = [
            ("Shards", "chosen by the shard key when the statement runs" if shards is None else _shards(table, shards)),
            ("Holders", self._holders(table, shards_of(table) if shards is None else shards)),
            *([("Filter", " AND ".join(texts))] if texts else ()),
            ("Not Pushed Down", reason),
        ]
        return Access(f"Sharded Scan on {table.name}", tuple(details))

    def _select(self, table: ShardedTable, filters: Sequence[Filter]) -> Sequence[int] | None:
        """Return the shards that these filters select, or None if their values cannot be computed yet."""
        on_key = [each for each in filters if each.column == table.shard_key]
        values = tuple(value for each in on_key for value in each.values)
        if not values:
            return shards_of(table)
        if any(each.number > len(self._inputs) for each in within(values, Input)):
            return None
        try:
            computed = [value for (value,) in run(self._connection, write_values(values, self._catalog), self._inputs)]
        except SqlError:  # the statement raises it when it runs
            return None
        return select_shards(table, conditions_of(on_key, iter(computed)))

    def _holders(self, table: ShardedTable, shards: Sequence[int], *, is_pushed: bool = False) -> str:
        if not self._connection.shards.has_columns(table.oid, [table.shard_key]):
            return "none (the table's definition is not committed)"
        router = self._connection.shards.router
        with self._connection.shards.snapshot(table.oid) as snapshot:
            wanted, cover = held(snapshot, shards), router.cover(snapshot, shards)
        found = []
        for holder, own in cover.items():
            notes = ["this node"] * (holder == router.holders.local)
            notes += ["rows are pulled"] * (is_pushed and holder.startswith(INSTANCE_PREFIX))
            found.append(f"{holder} ({', '.join([*notes, _counted(len(own))])})")
        if missing := len(wanted) - sum(map(len, cover.values())):
            found.append(f"none for {_counted(missing)}")
        return ", ".join(found) or ("none (the rows are in the buffer)" if shards else "none")


def _join_conditions(source: BoundSource | None, scan: TableScan) -> Iterator[Bound]:
    """Yield the conditions of joins that a row of this table has to satisfy in order to appear."""
    if isinstance(source, Joined):
        side, preserved = (source.left, "left") if scan in relations_of(source.left) else (source.right, "right")
        if source.condition is not None and source.kind not in (preserved, "full"):
            yield source.condition
        yield from _join_conditions(side, scan)


def _filter(found: Filter, describer: Describer) -> str:
    column, values = describer.column(found.column), describer.listed(found.values)
    if found.is_array:
        return f"({column} = ANY ({values}))"
    if found.operator == "in":
        return f"({column} = {values})" if len(found.values) == 1 else f"({column} IN ({values}))"
    return f"({column} {found.operator} {values})"


def _shards(table: ShardedTable, shards: Sequence[int]) -> str:
    names = {named_shard(entry.shard): entry.shard for entry in table.directory}
    count = f"{len(shards)} of {PARTITIONS + len(names)}"
    if not 0 < len(shards) <= ITEMS_MAX:
        return count
    return f"{count} ({abridged([names.get(shard, str(shard)) for shard in shards], len(shards))})"


def _counted(shards: int) -> str:
    return f"{shards} shard{'s' * (shards != 1)}"
