"""Convert FROM and WHERE to planner input: relations, conditions, and joins that constrain the join order.

Source: PostgreSQL 15, `pull_up_sublinks` and `reduce_outer_joins` in `prepjointree.c`, `initsplan.c`, `equivclass.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import pairwise

from mesh.dataclass import dataclass
from query import types
from query.bound.bound import (
    Apply,
    Bound,
    BoundSelect,
    BoundSource,
    ColumnOf,
    ComparedWith,
    Constant,
    Derived,
    HasRows,
    IsWhat,
    Joined,
    Logic,
    Relabel,
    TableScan,
)
from query.bound.bound_parts import with_columns, within
from query.bound.plain_queries import plain_targets
from query.emit.guards import needed_by
from query.emit.query_splitting import sources_of
from query.emit.terms import comparison_of, equality_of, operands_of, terms_of

Sources = frozenset[int]

RELATIONS_MAX = 4
"""All orders of them are tried."""

FAMILIES = {types.INT2: types.INT8, types.INT4: types.INT8, types.FLOAT4: types.FLOAT8, types.VARCHAR: types.TEXT}
"""Types whose values are stored and hashed as those of another."""


class CannotEmulate(Exception):
    """Raised when PostgreSQL's execution of a query cannot be emulated, or emulating it would cost too much."""


@dataclass(frozen=True, slots=True)
class Clause:
    """A WHERE or join condition in an emulated PostgreSQL plan, evaluated once all of its relations are joined."""

    test: Bound
    sources: Sources
    finds_partners: bool = False  # it is of an outer join's ON; others are tested behind such a join
    is_implied: bool = False  # by others, so that it makes the rows no fewer


@dataclass(frozen=True, slots=True)
class SpecialJoin:
    """An outer, semi or anti join, which restricts the join orders that the planner may choose.

    `left` has the relations that must be on its left side, and `right` the single relation on its right side.
    """

    kind: str  # left, full, semi, anti
    left: Sources
    right: Sources


def sides_of(test: Bound) -> tuple[Bound, Bound] | None:
    """Of an equality by which rows can be hashed, and sorted."""
    match comparison_of(test):
        case ("=", left, right) if FAMILIES.get(left.type, left.type) == FAMILIES.get(right.type, right.type):
            return bare(left), bare(right)
    return None


def bare(value: Bound) -> Bound:
    """The same for a column however it is labelled, and whichever joins may make it NULL."""
    while isinstance(value, Relabel) and isinstance(value.operand, ColumnOf | Relabel):
        value = value.operand
    return replace(value, not_null=False) if isinstance(value, ColumnOf) else value


class JoinProblem:
    """The join-planning input of one SELECT: relations, conditions, equivalence classes and special joins.

    Raises:
        CannotEmulate: FROM has anything other than a few tables and LATERAL subqueries, or an outer join has several
            relations on its nullable side.
    """

    def __init__(self, body: BoundSelect) -> None:
        self.relations: dict[int, TableScan | Derived] = {}
        self.clauses: list[Clause] = []
        self.special: list[SpecialJoin] = []
        self.classes: list[list[Bound]] = []
        """Of values that are all equal, each of one relation."""
        self.parts: list[tuple[Clause, Clause]] = []
        """What follows for one relation from an OR about several, and that OR."""
        self._known = set(sources_of(body.source))
        own, terms = frozenset(self._known), _terms(body.where)
        queries = {term: found for term in terms if (found := self._as_a_join(term))}
        terms = [term for term in terms if term not in queries]
        joining = [test for kind, _, tests in queries.values() if kind == "semi" for test in tests]
        nulls = self._add_source(body.source, terms + joining)
        for kind, scan, tests in queries.values():
            self._add_source(scan, [])
            self._add_join(kind, own, scan.source, tests)
        for term in terms:
            if term not in nulls:
                self._add_term(term)
        self._add_implied()

    def sources(self, value: object) -> Sources:
        """Those of its relations that something speaks of."""
        return frozenset(column.source for column in within(value, ColumnOf) if column.source in self._known)

    def between(self, one: Sources, other: Sources) -> list[Clause]:
        """What is tested when these are joined."""
        both = one | other
        found = [each for each in self.clauses if each.sources <= both and each.sources & one and each.sources & other]
        for members in self.classes:
            ranked = sorted(members, key=lambda member: not isinstance(member, ColumnOf))
            left, right = ([each for each in ranked if self.sources(each) <= side] for side in (one, other))
            if left and right:
                found.append(self._equal(left[0], right[0]))
        return found

    def _equal(self, left: Bound, right: Bound) -> Clause:
        function = equality_of(FAMILIES.get(left.type, left.type))
        if not function:
            raise CannotEmulate
        return Clause(Apply(types.BOOL, function, (left, right)), self.sources((left, right)))

    def _as_a_join(self, term: Bound) -> tuple[str, TableScan, list[Bound]] | None:
        """EXISTS and IN of a table: the kind of the join, the table, and what makes a row of it a partner."""
        match term:
            case (HasRows() as asked) | (ComparedWith(all=False) as asked) | Logic("not", (HasRows() as asked,)):
                body, targets = asked.query.body, plain_targets(asked.query)
            case _:
                return None
        if not (asked.is_joined or self.sources(asked)):
            return None
        if not targets or not isinstance(body, BoundSelect) or not isinstance(body.source, TableScan):
            raise CannotEmulate
        tests = _terms(body.where)
        if isinstance(asked, ComparedWith):
            if self.sources(body):
                return None
            columns = {(asked.source, place): each for place, each in enumerate(targets, 1)}
            tests += _terms(with_columns(asked.condition, columns))
        self._known.add(body.source.source)
        return "semi" if term is asked else "anti", body.source, tests

    def _add_source(self, source: BoundSource | None, above: list[Bound]) -> list[Bound]:
        """`above` is what all its rows have to pass. Returns those of them that its anti joins have made needless."""
        if not isinstance(source, Joined):
            is_lateral = isinstance(source, Derived) and source.lateral and not plain_targets(source.query)
            if not (isinstance(source, TableScan) or is_lateral) or len(self.relations) == RELATIONS_MAX:
                raise CannotEmulate
            assert isinstance(source, TableScan | Derived)
            self.relations[source.source] = source
            return []
        source, tests = _reduced(source, above), _terms(source.condition)
        if source.kind == "inner":
            found = self._add_source(source.left, above + tests) + self._add_source(source.right, above + tests)
            for test in tests:
                self._add_term(test)
            return found
        if isinstance(source.right, Joined) or (source.kind == "full" and isinstance(source.left, Joined)):
            raise CannotEmulate
        found, right = self._add_source(source.left, above) + self._add_source(source.right, []), source.right.source
        compared = [bare(side) for _, *sides in filter(None, map(comparison_of, tests)) for side in sides]
        keys = [each for each in compared if isinstance(each, ColumnOf) and each.source == right]
        nulls = [term for term in above if source.kind == "left" and _null_in(term) in keys]
        self._add_join("anti" if nulls else source.kind, frozenset(sources_of(source.left)), right, tests)
        return found + nulls

    def _add_join(self, kind: str, left: Sources, source: int, tests: list[Bound]) -> None:
        right = frozenset((source,))
        left = self._behind_outer_joins(self.sources(tuple(tests)) & left or left)
        for test in tests:
            if kind == "semi":
                self._add_term(test)
            elif kind != "full" and self.sources(test) == right:
                self.clauses.append(Clause(test, right))
            else:
                self.clauses.append(Clause(test, left | right, finds_partners=True))
        self.special.append(SpecialJoin(kind, left, right))

    def _behind_outer_joins(self, sources: Sources) -> Sources:
        for join in reversed(self.special):
            if join.kind != "semi" and (sources & join.right or (join.kind == "full" and sources & join.left)):
                sources |= join.left | join.right
        return sources

    def _may_be_missing(self, sources: Sources) -> bool:
        return any(len(self._behind_outer_joins(frozenset((each,)))) > 1 for each in sources)

    def _add_term(self, term: Bound) -> None:
        sources, sides = self.sources(term), sides_of(term)
        if not sides or not sources or self._may_be_missing(sources) or any(len(self.sources(it)) > 1 for it in sides):
            self.clauses.append(Clause(term, self._behind_outer_joins(sources)))
        elif sides[0] == sides[1]:
            self.clauses.append(Clause(IsWhat(sides[0], "null", negated=True), sources))
        elif known := [members for members in self.classes if set(sides) & set(members)]:
            known[0][:] = dict.fromkeys((*known[0], *known[-1], *sides))
            self.classes = [members for members in self.classes if members is known[0] or members is not known[-1]]
        else:
            self.classes.append(list(sides))

    def _add_implied(self) -> None:
        """What follows for single relations from equalities, and from alternatives."""
        for members in list(self.classes):
            if constant := next((each for each in members if not self.sources(each)), None):
                self.classes.remove(members)
                equal = [*members, *self._partners_of(members)]
                self.clauses += [self._equal(each, constant) for each in equal if each != constant]
                continue
            for source in self.relations:
                own = (each for each in members if source in self.sources(each))
                self.clauses += [self._equal(*pair) for pair in pairwise(own)]
        for clause in [each for each in self.clauses if len(each.sources) > 1 and not each.finds_partners]:
            for one in (frozenset((source,)) for source in clause.sources):
                if not self._may_be_missing(one) and (test := self._part_of(clause.test, one)) is not None:
                    self.parts.append((Clause(test, one), clause))

    def _partners_of(self, members: list[Bound]) -> Iterator[Bound]:
        """What outer joins compare with one of these; such a clause tells nothing more then."""
        for place, clause in enumerate(self.clauses):
            others = [side for side in sides_of(clause.test) or () if side not in members]
            is_open = len(others) == 1 and any(
                self.sources(others[0]) == join.right and clause.sources == join.left | join.right
                for join in self.special
            )
            if clause.finds_partners and is_open:
                self.clauses[place] = replace(clause, is_implied=True)
                yield others[0]

    def _part_of(self, test: Bound, one: Sources) -> Bound | None:
        """What each arm of an OR says of this relation. Source: `extract_or_clause` in `orclauses.c`."""
        if not isinstance(test, Logic) or test.operator != "or":
            return test if self.sources(test) == one else None
        arms = [_all_of(self._part_of(term, one) for term in operands_of(arm)) for arm in test.operands]
        return None if None in arms else Logic("or", tuple(filter(None, arms)))


def _all_of(terms: Iterable[Bound | None]) -> Bound | None:
    found = tuple(term for term in terms if term is not None)
    return Logic("and", found) if len(found) > 1 else next(iter(found), None)


def _terms(condition: Bound | None) -> list[Bound]:
    return [] if condition is None else [term for term in terms_of(condition) if term != Constant(types.BOOL, 1)]


def _null_in(term: Bound) -> Bound | None:
    match term:
        case IsWhat(value, "null", negated=False) | Logic("not", (IsWhat(value, "null", negated=True),)):
            return bare(value)
    return None


def _reduced(join: Joined, above: list[Bound]) -> Joined:
    """An inner, a left or a full one, which gives no rows that are known not to pass."""
    needed = needed_by(Logic("and", tuple(above)))
    keeps_left = join.kind in ("left", "full") and needed.isdisjoint(sources_of(join.right))
    keeps_right = join.kind in ("right", "full") and needed.isdisjoint(sources_of(join.left))
    if keeps_right and not keeps_left:
        return Joined("left", join.right, join.left, join.condition)
    return replace(join, kind="full" if keeps_right else "left" if keeps_left else "inner")
