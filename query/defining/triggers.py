"""CREATE TRIGGER, and ALTER TABLE … ENABLE or DISABLE TRIGGER.

Source: PostgreSQL 15, `trigger.c` (CreateTrigger, EnableDisableTrigger).
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from query.bind.scope import Clause, Namespace, Scope
from query.catalog.catalog import Catalog
from query.catalog.definitions import DisabledReferences, Function, MaterializedView, Table, Trigger, View
from query.catalog.privileges import require
from query.defining.columns import column_named
from query.defining.draft import Draft
from query.defining.expressions import binder, resolver
from query.defining.functions import TRIGGER
from query.defining.plan_types import Change, DdlPlan
from query.defining.signatures import find_function, overloads
from query.defining.stored_literals import LiteralNormalizer
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.action_tree import EnableTrigger
from query.parse.rewriting import nodes, rewritten
from query.parse.routine_tree import CreateTrigger, MemberName
from query.parse.written_queries import written
from query.types import BOOL, UNKNOWN

PLACE = "trigger WHEN conditions"

BUILT_IN = ("suppress_redundant_updates_trigger", "tsvector_update_trigger", "tsvector_update_trigger_column")


def create_trigger(draft: Draft, statement: CreateTrigger) -> str:
    table = draft.relation(statement.table)
    if isinstance(table, View):
        detail = "Views cannot have row-level BEFORE or AFTER triggers."
        raise SqlError("42809", f'"{table.name}" is a view', detail=detail)
    if not isinstance(table, Table) or isinstance(table, MaterializedView):
        raise SqlError("42809", f'relation "{table.name}" cannot have triggers')
    require(draft.catalog, draft.context.role, table, "t")
    when = "" if statement.when is None else _condition(draft, table, statement, statement.when)
    function = _function(draft, statement)
    old = find_trigger(draft, table, statement.name)
    if old is not None and not statement.replace:
        raise SqlError("42710", f'trigger "{statement.name}" for relation "{table.name}" already exists')
    columns = tuple(column_named(table, name).number for name in statement.columns)
    for place, name in enumerate(statement.columns):
        if name in statement.columns[:place]:
            raise SqlError("42701", f'column "{name}" specified more than once')
    oid = draft.context.new_number() if old is None else old.oid
    made = Trigger(oid, table.oid, statement.name, function.oid, statement.timing, statement.events, columns, when)
    draft.put(replace(made, arguments=statement.arguments, comment=old.comment if old else ""))
    return "CREATE TRIGGER"


def renew_tables(draft: Draft) -> None:
    """Store a table again if its triggers have changed, so that no write can commit that has missed one."""
    for table in _triggered(draft.planned("").changes, draft.before):
        if draft.catalog.find(table) is not None:
            draft.renew(table)


def triggered(planned: DdlPlan, stored: Catalog) -> tuple[int, ...]:
    """List the stored tables whose triggers a plan changes. Their writers have to wait."""
    return tuple(table for table in _triggered(planned.changes, stored) if stored.find(table) is not None)


def _triggered(changes: Iterable[Change], before: Catalog) -> list[int]:
    changed = (now or before.find(oid) for oid, now in changes)
    return sorted({each.table for each in changed if isinstance(each, Trigger)})


def find_trigger(draft: Draft, table: Table, name: str) -> Trigger | None:
    return next((each for each in draft.catalog.triggers(table.oid) if each.name == name), None)


def _function(draft: Draft, statement: CreateTrigger) -> Function:
    is_built_in = statement.function[-1] in BUILT_IN and not overloads(draft, statement.function)
    function = None if is_built_in else find_function(draft, MemberName(statement.function, ()))
    name = ".".join(statement.function)
    if function is None:
        raise unsupported(f"a trigger that executes the built-in function {name}")
    require(draft.catalog, draft.context.role, function, "X")
    if function.returns != TRIGGER:
        raise SqlError("42P17", f"function {name} must return type trigger")
    return function


def _condition(draft: Draft, table: Table, statement: CreateTrigger, when: tree.Expression) -> str:
    """Check a WHEN condition, and return it as the catalog stores it."""
    for node in nodes(when):
        if isinstance(node, tree.Query):
            raise SqlError("0A000", "cannot use subquery in trigger WHEN condition")
        if isinstance(node, tree.Parameter):
            raise SqlError("42P02", f"there is no parameter ${node.number}")
    moments = LiteralNormalizer(binder(draft).context)
    old, new = (moments.table_scan(table, tree.Alias(row), "", 0)[1] for row in ("old", "new"))
    scope = Scope(clause=Clause(PLACE))
    scope.namespace = Namespace(old.relations + new.relations, old.columns + new.columns)
    if (type_ := moments.bind(when, scope).type) not in (BOOL, UNKNOWN):
        raise SqlError("42804", f"argument of WHEN must be type boolean, not type {draft.shown_type(type_)}")
    generated = {column.name for column in table.columns if column.generated and column.is_visible}
    for name in (node for node in nodes(when) if isinstance(node, tree.Name)):
        for row, event in (("old", "insert"), ("new", "delete")):
            if name.parts[0] == row and event in statement.events:
                what = f"{event.upper()} trigger's WHEN condition cannot reference {row.upper()} values"
                raise SqlError("42P17", what, position=name.at + 1)
        uses_generated = generated and (name.parts[-1] in generated or name.parts[1:] in ((), ("*",)))
        if name.parts[0] == "new" and statement.timing == "before" and uses_generated:
            what = "BEFORE trigger's WHEN condition cannot reference NEW generated columns"
            raise SqlError("42P17", what, position=name.at + 1)
    return written(rewritten(rewritten(when, moments.fixed), resolver(draft, None)))


def enable_trigger(draft: Draft, table: Table, action: EnableTrigger) -> None:
    triggers = [each for each in draft.catalog.triggers(table.oid) if action.name in ("", each.name)]
    if action.name and not triggers:
        raise SqlError("42704", f'trigger "{action.name}" for table "{table.name}" does not exist')
    if action.is_all:
        _enable_references(draft, table, is_enabled=action.enabled != "D")
    for trigger in triggers:
        if trigger.enabled != action.enabled:
            draft.put(replace(trigger, enabled=action.enabled))


def _enable_references(draft: Draft, table: Table, *, is_enabled: bool) -> None:
    """Switch the checks of foreign keys, which PostgreSQL implements as system triggers."""
    has_references = bool(table.foreign_keys) or draft.catalog.is_referred_to(table.oid)
    if has_references and "s" not in draft.context.role.attributes:
        raise SqlError("42501", f'permission denied: the foreign key triggers of "{table.name}" are system triggers')
    disabled = draft.catalog.disabled_references(table.oid)
    if is_enabled and disabled is not None:
        draft.remove(disabled.oid)
    elif not is_enabled and disabled is None and has_references:
        draft.put(DisabledReferences(draft.context.new_number(), table.oid, "", 0, "", (), enabled="D"))
