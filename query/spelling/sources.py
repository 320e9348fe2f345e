"""Deparse FROM clauses and column references, choosing relation names that differ from those of outer queries.

Source: PostgreSQL 15, `ruleutils.c` (set_rtable_names, set_relation_column_names, get_from_clause_item).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager

from query.bind.scope import Relation
from query.bound.bound import ColumnOf, CommonScan, Joined, RowOf
from query.bound.bound_parts import within
from query.catalog.definitions import Table, View
from query.errors import unsupported
from query.parse import tree
from query.parse.written import qualified, quoted
from query.spelling.calls import Calls
from query.spelling.recording_binder import RecordingBinder
from query.spelling.terms import STEP, Kind, Term

NAME_BYTES_MAX = 63

Single = tree.TableSource | tree.QuerySource | tree.CallSource


class Sources(Calls):
    """Deparses FROM clauses. `shown` returns a relation's name, qualified if the search path requires it."""

    def __init__(self, meanings: RecordingBinder, shown: Callable[[Sequence[str]], str], *, is_pretty: bool) -> None:
        super().__init__(meanings, is_pretty=is_pretty)
        self._shown = shown
        self._names = {-1: "old", -2: "new"}  # of the relations in sight, by their numbers; each rule has these two
        self._own: set[int] | None = None  # the numbers of the present query's; None: there is no query
        self._common: set[str] = set()
        self._scalars: dict[int, str] = {}  # the only column of each scalar function, which its alias also means

    @contextmanager
    def within(self, query: tree.Query) -> Iterator[None]:
        """The relations of this query are in sight."""
        around = self._names, self._own, self._common
        self._names, self._own = dict(self._names), set()
        self._common = self._common | {each.name for each in query.common}
        for each in singles(query):
            number, relation = self.relation(each)
            self._names[number] = _unlike(relation.name, self._names.values())
            self._own.add(number)
            if relation.is_scalar:
                self._scalars[number] = relation.columns[0].name
        yield
        self._names, self._own, self._common = around

    def relation(self, found: Single) -> tuple[int, Relation]:
        source, namespace = self.meanings.relations[id(found)]
        assert not isinstance(source, Joined), "it is a single one"
        return source.source, namespace.relations[0]

    def name(self, found: Single) -> str:
        return quoted(self._names[self.relation(found)[0]])

    def column(self, found: tree.Name) -> Term:
        value, name = self.meanings.value(found), found.parts[-1]
        if isinstance(value, RowOf) and value.source in self._names:
            return Term(f"{quoted(self._names[value.source])}.*", value.type, Kind.COLUMN)
        if isinstance(value, ColumnOf) and value.source in self._names:
            name = self._scalars.get(value.source, name)
            text = qualified((self._names[value.source], name))
        elif self._own is None or (
            found.parts == (name,) and all(each.source in self._own for each in within(value, ColumnOf))
        ):  # USING has made it of two; in a query within, a later column could be taken for it
            text = quoted(name)
        else:
            raise unsupported(f'the spelling of "{name}"')
        return Term(text, value.type, Kind.COLUMN, value.typmod, bare=name)

    def is_own(self, found: tree.Name) -> bool:
        value = self.meanings.values.get(id(found))
        if self._own is not None and isinstance(value, ColumnOf | RowOf):
            return value.source in self._own
        return value is not None

    def source(self, found: tree.Source, using: Collection[str] = ()) -> str:
        """Args: using: The columns by which the joins around it are made."""
        if isinstance(found, tree.Join):
            return self._join(found, (*using, *found.using))
        known = [column.name for column in self.relation(found)[1].columns]
        if isinstance(found, tree.TableSource) and not isinstance(self.meanings.relations[id(found)][0], CommonScan):
            return self._table(found, known, using)
        columns = _apart(known)
        is_listed = columns != known or (found.alias is not None and found.alias.columns)
        alias = f" {self.name(found)}{in_brackets(columns) if is_listed else ''}"
        match found:
            case tree.TableSource():
                text = quoted(found.name[0])
                return text + alias * (found.alias is not None or alias != f" {text}")
            case tree.QuerySource():
                return f"{'LATERAL ' * found.lateral}({self.query(found.query, is_named=True)}){alias}"
        return self._functions(found, columns)

    def _table(self, found: tree.TableSource, known: list[str], using: Collection[str]) -> str:
        """Columns that came after the view must not be taken for those that it knows."""
        relation, told = self.meanings.context.find_relation(found.name), found.alias and found.alias.columns
        now = [] if told else known
        if isinstance(relation, Table | View):
            now = [column.name for column in relation.columns if getattr(column, "is_visible", True)]
        columns = _apart(known)
        for name in now[len(known) :]:
            columns.append(_unlike(name, (*columns, *using)))
        text = qualified(found.name) if found.name[-1] in self._common else self._shown(found.name)
        if columns != now:
            return f"{text} {self.name(found)}{in_brackets(columns)}"
        is_renamed = found.alias is not None or self.name(found) != quoted(found.name[-1])
        return f"{text} {self.name(found)}" if is_renamed else text

    def _functions(self, found: tree.CallSource, columns: Sequence[str]) -> str:
        arguments = [each for call in found.calls for each in call.arguments]
        if len(arguments) > 1 and all(call.name[-1] == "unnest" for call in found.calls):
            text = f"UNNEST({', '.join(self.term(each).text for each in arguments)})"
        else:
            terms = [self.call(call) for call in found.calls]
            if any(term.kind in (Kind.COLUMN, Kind.CONSTANT) or "::" in term.text.rpartition(")")[2] for term in terms):
                raise unsupported("the spelling of a cast in FROM")
            text = terms[0].text if len(terms) == 1 else f"ROWS FROM({', '.join(term.text for term in terms)})"
        names = in_brackets(columns)
        if found.alias is not None and found.alias.types:
            types = (self.type_name(*self.meanings.type_named(each)) for each in found.alias.types)
            names = f"({', '.join(f'{quoted(name)} {type_}' for name, type_ in zip(columns, types, strict=False))})"
        is_lateral = found.lateral or any(map(self.has_column, arguments))
        return f"{'LATERAL ' * is_lateral}{text}{' WITH ORDINALITY' * found.ordinality} {self.name(found)}{names}"

    def _join(self, found: tree.Join, using: Collection[str]) -> str:
        if found.alias is not None or found.using_alias:
            raise unsupported("the spelling of a join with an alias")
        left, right = self.source(found.left, using), self.source(found.right, using)
        if self.is_pretty and isinstance(found.right, tree.Join):
            right = f"({right})"
        text = f"{left}{self.line(STEP)}     {'' if found.kind == 'inner' else f'{found.kind.upper()} '}JOIN {right}"
        if found.using:
            text += f" USING {in_brackets(found.using)}"
        elif found.on is not None:
            text += f" ON {self.bracketed(self.condition(found.on))}"
        return self.bracketed(text)


def singles(query: tree.Query) -> Iterator[Single]:
    """What its FROM has, from left to right, without the joins."""
    waiting = list(reversed(query.body.sources)) if isinstance(query.body, tree.Select) else []
    while waiting:
        if isinstance(found := waiting.pop(), tree.Join):
            waiting += (found.right, found.left)
        else:
            yield found


def in_brackets(names: Iterable[str]) -> str:
    return f"({', '.join(map(quoted, names))})"


def _unlike(name: str, taken: Collection[str]) -> str:
    """`name`, `name_1`, `name_2` …"""
    found, number = name, 0
    while found in taken:
        number += 1
        found = name.encode()[: NAME_BYTES_MAX - len(f"_{number}")].decode(errors="ignore") + f"_{number}"
    return found


def _apart(names: Sequence[str]) -> list[str]:
    """No name twice; one that is there once stays, for the query may use it."""
    found: list[str] = []
    for name in names:
        found.append(_unlike(name, (*names, *found)) if name in found else name)
    return found
