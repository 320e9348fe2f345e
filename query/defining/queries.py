"""Normalize view queries for storage: qualify each table with its schema and expand `*`.

A view then means the same in every session, and keeps its columns when its tables gain new ones. When a table or column
is renamed, the views that reference it keep the old name as an alias.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import replace

from query.catalog.catalog import Catalog
from query.catalog.definitions import MaterializedView, Table, View
from query.defining.draft import Draft
from query.defining.expressions import binder, describe, resolver
from query.errors import SqlError, unsupported
from query.parse import tree
from query.parse.rewriting import fields_of, nodes, rewritten
from query.parse.statement import parse
from query.parse.written_queries import written

Common = tuple[tree.CommonTable, ...]


class ViewNormalizer:
    """Normalizes one view query for storage, and collects the tables and views that it references in `needs`."""

    def __init__(self, draft: Draft, *, lenient: bool = False) -> None:
        self._draft = draft
        self._lenient = lenient  # `*` is expanded under the same rules as the whole query
        self._resolve = resolver(draft, None)
        self.needs: set[int] = set()

    def query(self, found: tree.Query, outer: Common = ()) -> tree.Query:
        """The query; `outer` are those of WITH that it can name."""
        known = outer
        common = []
        for each in found.common:
            here = (*known, each) if found.recursive else known
            inner = each.statement
            kept = self.query(inner, here) if isinstance(inner, tree.Query) else self._fields(inner, here)
            common.append(replace(each, statement=kept))
            known = (*known, each)
        rest = self._fields(replace(found, common=(), recursive=False), known)
        return replace(rest, common=tuple(common), recursive=found.recursive)

    def _node(self, found: object, common: Common) -> object:
        match found:
            case tuple():
                return tuple(self._node(item, common) for item in found)
            case tree.Query():
                return self.query(found, common)
            case tree.TableSource():
                return self._table(found, common)
            case tree.Select():
                sources = tuple(self._plain(source, found.sources, common) for source in found.sources)
                return self._fields(replace(found, targets=self._targets(found, common), sources=sources), common)
        return self._resolve(self._fields(found, common)) if fields_of(found) else found

    def _fields[N](self, found: N, common: Common) -> N:
        changes = {name: self._node(getattr(found, name), common) for name in fields_of(found)}
        return replace(found, **changes)  # type: ignore[type-var]  # it is a node

    def _table(self, found: tree.TableSource, common: Common) -> tree.TableSource:
        if len(found.name) == 1 and any(each.name == found.name[0] for each in common):
            return found
        relation = self._draft.find(found.name)
        if relation is None:  # one of the system's own
            return found
        self.needs.add(relation.oid)
        return replace(found, name=(self._draft.catalog.schema_of(relation).name, relation.name))

    # --- what * means -----------------------------------------------------------------------------------------

    def _targets(self, found: tree.Select, common: Common) -> tuple[tree.Target, ...]:
        targets: list[tree.Target] = []
        for target in found.targets:
            name = target.expression
            if not isinstance(name, tree.Name) or name.parts[-1] != "*":
                targets.append(target)
                continue
            if len(name.parts) > 1:
                names = self._columns(name.parts[:-1], found.sources, common)
            else:
                names = [each for source in found.sources for each in self._all_of(source, found.sources, common)]
            targets += (tree.Target(tree.Name(parts, name.at), "", name.at) for parts in names)
        return tuple(targets)

    def _columns(
        self, relation: tuple[str, ...], sources: tuple[tree.Source, ...], common: Common
    ) -> list[tuple[str, ...]]:
        every = tree.Target(tree.Name((*relation, "*"), 0), "", 0)
        query = tree.Query(tree.Select((every,), sources), 0, common, bool(common))
        try:
            outputs = describe(self._draft, query, lenient=self._lenient)
        except SqlError as error:  # it was understood as a whole: these relations speak of others around them
            raise unsupported("SELECT * in a lateral or correlated subquery of a view") from error
        return [(relation[-1], output.name) for output in outputs]

    def _all_of(self, source: tree.Source, sources: tuple[tree.Source, ...], common: Common) -> list[tuple[str, ...]]:
        """The columns of one relation of FROM, or of several that are joined."""
        if not isinstance(source, tree.Join):
            return self._columns((_name_of(source),), sources, common)
        if source.alias is not None:
            return self._columns((source.alias.name,), sources, common)
        left = self._all_of(source.left, sources, common)
        right = self._all_of(source.right, sources, common)
        merged = source.using or (_in_both(left, right) if source.natural else ())
        rest = [parts for parts in (*left, *right) if parts[-1] not in merged]
        return [*((name,) for name in merged), *rest]

    def _plain(self, source: tree.Source, sources: tuple[tree.Source, ...], common: Common) -> tree.Source:
        """NATURAL JOIN as the join that it is now: with fewer columns it would be another one."""
        if not isinstance(source, tree.Join):
            return source
        left, right = (self._plain(side, sources, common) for side in (source.left, source.right))
        if not source.natural:
            return replace(source, left=left, right=right)
        names = _in_both(self._all_of(source.left, sources, common), self._all_of(source.right, sources, common))
        always = None if names else tree.Literal("boolean", "true", source.at)
        return replace(source, left=left, right=right, natural=False, using=names, on=always)


def _in_both(left: list[tuple[str, ...]], right: list[tuple[str, ...]]) -> tuple[str, ...]:
    others = {parts[-1] for parts in right}
    return tuple(parts[-1] for parts in left if parts[-1] in others)


def _name_of(source: tree.TableSource | tree.QuerySource | tree.CallSource) -> str:
    if source.alias is not None and source.alias.name:
        return source.alias.name
    if isinstance(source, tree.TableSource):
        return source.name[-1]
    return source.calls[0].name[-1] if isinstance(source, tree.CallSource) else ""


# --- when something is renamed or dropped ---------------------------------------------------------------------


def query_of(view: View | MaterializedView) -> tree.Query:
    """What a view stands for."""
    found = parse(view.query)
    assert isinstance(found, tree.Query), "nothing else makes a view"
    return found


def with_relation_renamed[V: View | MaterializedView](view: V, old: Sequence[str], new: Sequence[str]) -> V:
    """The view when a relation that it speaks of has another name, or stands in another schema."""

    def change(node: object) -> object:
        if not isinstance(node, tree.TableSource) or node.name != tuple(old):
            return node
        alias = node.alias
        if alias is None and old[-1] != new[-1]:
            alias = tree.Alias(old[-1])
        return replace(node, name=tuple(new), alias=alias)

    return replace(view, query=written(rewritten(query_of(view), change)))


def with_columns_renamed[V: View | MaterializedView](
    view: V, relation: Table | View, schema: str, names: Mapping[str, str | None]
) -> V:
    """The view when columns of a relation that it speaks of get other names, or are dropped (None)."""
    known = known_columns(view, relation)

    def change(node: object) -> object:
        if not isinstance(node, tree.TableSource) or node.name != (schema, relation.name):
            return node
        told = node.alias.columns if node.alias is not None else ()
        seen = (*told, *known[len(told) :])
        kept = [(old, now) for old, before in zip(seen, known, strict=True) if (now := names.get(before, before))]
        while kept and kept[-1][0] == kept[-1][1]:
            kept.pop()
        alias = node.alias.name if node.alias is not None else relation.name
        columns = tuple(old for old, _ in kept)
        return replace(node, alias=tree.Alias(alias, columns) if columns or node.alias is not None else None)

    return replace(view, query=written(rewritten(query_of(view), change)))


def with_later_columns_aside(catalog: Catalog, view: View) -> View:
    """The view so that it means the same if it is made now: columns that came after it have no name that it uses."""
    query = query_of(view)
    used: set[str] = set()
    for each in nodes(query):
        match each:
            case tree.Name(parts=(name,)):
                used.add(name)
            case tree.Join(using=names) | tree.Alias(columns=names):
                used.update(names)
    needed = (found for found in map(catalog.find, view.needs) if isinstance(found, Table | View))
    relations: dict[tuple[str, ...], Table | View] = {(catalog.schema_of(r).name, r.name): r for r in needed}

    def change(node: object) -> object:
        if not isinstance(node, tree.TableSource) or (relation := relations.get(node.name)) is None:
            return node
        now = [column.name for column in relation.columns if getattr(column, "is_visible", True)]
        known = len(known_columns(view, relation))
        if used.isdisjoint(now[known:]):
            return node
        alias = node.alias or tree.Alias(relation.name)
        free = (name for number in itertools.count(1) if (name := f"unused_{number}") not in used and name not in now)
        later = (next(free) if name in used else name for name in now[known:])
        return replace(node, alias=replace(alias, columns=(*alias.columns, *now[len(alias.columns) : known], *later)))

    changed = rewritten(query, change)
    return view if changed == query else replace(view, query=written(changed))


def known_columns(view: View | MaterializedView, relation: Table | View) -> list[str]:
    """The names of a relation's columns that the view knows: those that were there when it was made, and still are."""
    count = view.seen[view.needs.index(relation.oid)]
    if isinstance(relation, View):
        return [column.name for column in relation.columns[:count]]
    return [column.name for column in relation.columns[:count] if column.is_visible]


def speaks_of_column(draft: Draft, view: View | MaterializedView, table: Table, number: int) -> bool:
    """Whether a view can't do without this column: it is tried."""
    column = table.columns[number - 1]
    if column.name not in known_columns(view, table):
        return False
    columns = list(table.columns)
    columns[number - 1] = replace(column, name="", dropped=True)
    without = with_columns_renamed(view, table, draft.catalog.schema_of(table).name, {column.name: None})
    changed = draft.catalog.with_changes([(table.oid, replace(table, columns=tuple(columns)))])
    try:
        binder(draft, changed).view_query(without.as_view())
    except SqlError:
        return True
    return False


def groups_by_key(draft: Draft, view: View | MaterializedView, table: Table) -> bool:
    """Whether a view has columns beside GROUP BY that only the table's primary key allows: it is tried without."""
    try:
        binder(draft, draft.catalog.with_changes([(table.oid, replace(table, keys=()))])).view_query(view.as_view())
    except SqlError as error:
        return error.sqlstate == "42803"
    return False
