"""CREATE VIEW.

Source: PostgreSQL 15, `view.c` (DefineView, checkViewTupleDesc).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from query.bound.bound import Output
from query.catalog.catalog import PG_TEMP
from query.catalog.definitions import EnumType, Function, MaterializedView, Relation, Schema, View, ViewColumn
from query.defining.columns import kept_collation
from query.defining.draft import Draft
from query.defining.enum_labels import with_label_oids
from query.defining.expressions import describe_with_rules, relations_in
from query.defining.names import is_relation
from query.defining.queries import ViewNormalizer
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.definition_tree import CreateView
from query.parse.written_queries import written
from query.resolution.types import format_type, type_of
from query.types import TEXT, UNKNOWN


def create_view(draft: Draft, statement: CreateView) -> str:
    if statement.check_option:
        raise unsupported("WITH CHECK OPTION", position=statement.at + 1)
    for parameter in statement.parameters:
        if parameter in ("check_option", "security_barrier", "security_invoker"):
            raise unsupported(f"a view with {parameter}", position=statement.at + 1)
        raise SqlError("22023", f'unrecognized parameter "{parameter}"')
    kept = kept_view(draft, statement)
    text, columns, needs, seen = kept.query, kept.columns, kept.needs, kept.seen
    temporary = statement.temporary
    if not temporary and any(is_temporary(draft, oid) for oid in (*needs, *relations_in(text))):
        draft.notice(f'view "{statement.name[-1]}" will be a temporary view')
        temporary = True
    schema = draft.schema_to_create_in(statement.name, statement.at, temporary=temporary)
    before = _before(draft, statement, schema)
    if before is None:
        grants = draft.first_grants("relation", schema.oid)
        before = View(
            draft.context.new_number(), schema.oid, statement.name[-1], draft.context.role.oid, "", (), grants
        )
    _check_columns(before.columns, columns)
    if before.oid in _below(draft, needs):
        raise unsupported("a view that depends on itself", position=statement.at + 1)
    columns = (*before.columns, *columns[len(before.columns) :])  # with their comments
    draft.put(replace(before, query=text, columns=columns, needs=needs, seen=seen))
    return "CREATE VIEW"


def kept_view(draft: Draft, statement: CreateView) -> View:
    """Check the query, and return a view that has only its columns and its stored form."""
    if isinstance(statement.query.body, tree.Select) and statement.query.body.into:
        raise SqlError("42601", "views must not contain SELECT INTO")
    outputs, lenient = describe_with_rules(draft, statement.query)
    columns = _columns(statement, outputs)
    keeper = ViewNormalizer(draft, lenient=lenient)
    text = written(keeper.query(with_label_oids(draft, statement.query, lenient=lenient)))
    needs = tuple(sorted(keeper.needs))
    seen = tuple(len(getattr(draft.catalog.find(oid), "columns", ())) for oid in needs)
    return View(0, 0, "", 0, text, columns, needs=needs, seen=seen)


def _below(draft: Draft, needs: Sequence[int]) -> set[int]:
    """These relations, and all that the views among them are made of."""
    found, waiting = set(needs), list(needs)
    while waiting:
        if isinstance(view := draft.catalog.find(waiting.pop()), View | MaterializedView):
            waiting += set(view.needs) - found
            found.update(view.needs)
    return found


def _columns(statement: CreateView, outputs: Sequence[Output]) -> tuple[ViewColumn, ...]:
    if len(statement.columns) > len(outputs):
        raise SqlError("42601", "CREATE VIEW specifies more column names than columns")
    found: list[ViewColumn] = []
    for place, output in enumerate(outputs):
        name = statement.columns[place] if place < len(statement.columns) else output.name
        if any(name == other.name for other in found):
            raise SqlError("42701", f'column "{name}" specified more than once')
        type_ = TEXT if output.type == UNKNOWN else output.type
        if type_of(type_).kind == "p":
            raise SqlError("42P16", f'column "{name}" has pseudo-type {format_type(type_)}')
        found.append(ViewColumn(name, type_, output.typmod, collation=kept_collation(output.collation, type_)))
    return tuple(found)


def is_temporary(draft: Draft, oid: int) -> bool:
    found = draft.catalog.find(oid)
    return isinstance(found, Relation | EnumType | Function) and draft.catalog.schema_of(found).name == PG_TEMP


def _before(draft: Draft, statement: CreateView, schema: Schema) -> View | None:
    """The view that is replaced; None: this is a new one."""
    name = statement.name[-1]
    if not is_relation(draft.catalog, schema.oid, name):
        return None
    found = draft.catalog.relation(schema.oid, name)
    if not statement.replace:
        raise SqlError("42P07", f'relation "{name}" already exists')
    if not isinstance(found, View):
        raise SqlError("42809", f'"{name}" is not a view')
    return draft.owned(found)


def _check_columns(before: Sequence[ViewColumn], now: Sequence[ViewColumn]) -> None:
    """Others may speak of the columns that there were: they stay, and new ones come behind them."""
    if len(now) < len(before):
        raise SqlError("42P16", "cannot drop columns from view")
    for old, new in zip(before, now, strict=False):
        if old.name != new.name:
            hint = "Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead."
            raise SqlError("42P16", f'cannot change name of view column "{old.name}" to "{new.name}"', hint=hint)
        if (old.type, old.typmod) != (new.type, new.typmod):
            types = f"{format_type(old.type, old.typmod)} to {format_type(new.type, new.typmod)}"
            raise SqlError("42P16", f'cannot change data type of view column "{old.name}" from {types}')
