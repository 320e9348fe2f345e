"""Keep stored expressions and queries valid when a function that they call is renamed, moved or dropped."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from typing import cast

from query.catalog.catalog import Catalog, Member
from query.catalog.definitions import Function, Index, MaterializedView, Relation, Table, Trigger, View
from query.defining.draft import Draft
from query.defining.expressions import binder, bound_by
from query.defining.uses import ObjectAddress, callees, texts_of, tree_of
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.rewriting import rewritten
from query.parse.statement import parse_expression
from query.parse.written_queries import written


def everything(draft: Draft) -> list[Relation | Member]:
    return [*draft.catalog.everything(draft.context.database), *draft.catalog.members(draft.context.database)]


def calls_overload(draft: Draft, part: ObjectAddress, function: Function) -> bool:
    """Tell whether a part that may call an overloaded function does. It is bound with and without that function."""
    found = draft.catalog.find(part.oid)
    if len(draft.catalog.functions(function.schema, function.name)) == 1 or not isinstance(found, Table | Index | View):
        return True

    def meaning(catalog: Catalog) -> object:
        if isinstance(found, View | MaterializedView):
            return binder(draft, catalog).view_query(found.as_view())
        table = found if isinstance(found, Table) else catalog.table(found.table)
        texts = (parse_expression(text) for whose, text in texts_of(found) if whose == part)
        return [bound_by(binder(draft, catalog), draft, each, table, "definitions") for each in texts]

    try:
        return meaning(draft.catalog) != meaning(draft.catalog.with_changes([(function.oid, None)]))
    except SqlError:
        return True


def rename_in_callers(draft: Draft, functions: Collection[Function], schema: str, name: str = "") -> None:
    """Rewrite the calls of functions that are about to get another schema name, or another name of their own."""
    catalog, moved = draft.catalog, {each.oid for each in functions}

    def is_moved(node: object) -> bool:
        meant = (
            {each.oid for each in callees(catalog, draft.context.database, node)}
            if isinstance(node, tree.Call)
            else set()
        )
        if meant & moved and meant - moved:
            raise unsupported("renaming or moving one of several overloads that a stored expression may call")
        return bool(meant & moved)

    def keep_name(node: object) -> object:
        """Give a result column or a source the old name as an alias, since the query may refer to it."""
        match node:
            case tree.Target(tree.Call() as call, "") if name and is_moved(call):
                return tree.Target(call, call.name[-1], node.at)
            case tree.CallSource(alias=None) if name and is_moved(node.calls[0]):
                return replace(node, alias=tree.Alias(node.calls[0].name[-1]))
        return node

    def rename(node: object) -> object:
        return (
            replace(node, name=(schema, name or node.name[-1]))
            if isinstance(node, tree.Call) and is_moved(node)
            else node
        )

    for found in everything(draft) if moved else ():

        def change(text: str, found: Relation | Member = found) -> str:
            before = tree_of(found, text) if "." in text else None
            after = rewritten(rewritten(before, keep_name), rename)
            return text if after == before else written(cast("tree.Query | tree.Expression", after))

        if (changed := _with_texts(found, change)) != found:
            draft.put(changed)


def _with_texts(found: Relation | Member, change: Callable[[str], str]) -> Relation | Member:
    match found:
        case View() | MaterializedView():
            return replace(found, query=change(found.query))
        case Table():
            columns = [
                replace(each, default=change(each.default), generated=change(each.generated)) for each in found.columns
            ]
            named = tuple(replace(each, name=each.generated) if each.hidden else each for each in columns)
            checks = tuple(replace(each, expression=change(each.expression)) for each in found.checks)
            return replace(found, columns=named, checks=checks)
        case Index():
            parts = tuple(replace(part, expression=change(part.expression)) for part in found.parts)
            return replace(found, parts=parts, where=change(found.where))
        case Function():
            parameters = tuple(replace(each, default=change(each.default)) for each in found.parameters)
            return replace(found, parameters=parameters)
        case Trigger():
            return replace(found, when=change(found.when))
    return found
