"""Find the extensions that a catalog object depends on, for DROP EXTENSION."""

from __future__ import annotations

from collections.abc import Iterator

from query.bind.context import Context
from query.bind.queries import Binder
from query.bind.scope import Scope
from query.catalog.catalog import Catalog, Member
from query.catalog.definitions import Index, MaterializedView, Relation, Role, Table, Trigger, UnbuiltIndex, View
from query.catalog.privileges import owner_of
from query.errors import SqlError
from query.extensions.index_methods import class_named
from query.extensions.signatures import TRIGRAM_OPERATORS
from query.extensions.stored_names import extensions_in
from query.parse import tree
from query.parse.rewriting import nodes, rewritten
from query.parse.statement import parse, parse_expression
from query.resolution.operators import Operator


def of_classes(catalog: Catalog, found: Relation | Member) -> Iterator[int]:
    """Yield the oids of the extensions whose operator classes an index uses."""
    if isinstance(found, UnbuiltIndex):
        names = {each.extension for name in found.classes if (each := class_named(found.method, name))}
        yield from (each.oid for each in catalog.extensions(catalog.database_of(found)) if each.name in names)


def of_text(catalog: Catalog, found: Relation | Member, text: str) -> Iterator[int]:
    """Yield the oids of the extensions whose functions, types or operators one of an object's stored texts uses."""
    for each in catalog.extensions(catalog.database_of(found)):
        if each.name in extensions_in(text) or (each.name == "pg_trgm" and _has_trigram_operator(catalog, found, text)):
            yield each.oid


class _OperatorFinder(Binder):
    """A binder that records whether an expression uses a `pg_trgm` operator."""

    is_used = False

    def operator(self, name: str, left: int | None, right: int) -> Operator:
        found = super().operator(name, left, right)
        self.is_used |= found.function.startswith("trgm_")
        return found


def _has_trigram_operator(catalog: Catalog, found: Relation | Member, text: str) -> bool:
    """Return whether a text uses such an operator. Only the types of its operands tell `%` from the remainder."""
    if not any(name in text for name in TRIGRAM_OPERATORS):
        return False
    parsed = parse(text) if isinstance(found, View | MaterializedView) else parse_expression(text)
    operators = {node.operator for node in nodes(parsed) if isinstance(node, tree.Operation | tree.Quantified)}
    if operators.isdisjoint(TRIGRAM_OPERATORS):
        return False
    owner = catalog.find(owner_of(catalog, found))
    assert isinstance(owner, Role), "an owner cannot be dropped"
    finder = _OperatorFinder(Context(catalog, catalog.database_of(found), owner, only_describes=True))
    try:
        if isinstance(parsed, tree.Query):
            finder.query(parsed, None)
        else:
            table = catalog.table(found.table) if isinstance(found, Index | Trigger) else found
            scope = Scope(finder.table_scan(table, None, "", 0)[1]) if isinstance(table, Table) else Scope()
            finder.bind(rewritten(parse_expression(text), _unqualified), scope)
    except SqlError:  # keeping the extension is the safe answer
        return True
    return finder.is_used


def _unqualified(node: object) -> object:
    """Read `new.a` and `old.a` of a trigger's condition as the column."""
    return tree.Name(node.parts[-1:], node.at) if isinstance(node, tree.Name) else node
