"""Find the cheapest join order by dynamic programming: first for pairs of relations, then triples, and so on.

Paths are not retained for their sort order, and only the indexes of single-column keys are considered.

Source: Selinger et al., "Access Path Selection in a Relational Database Management System", 1979, section 5;
PostgreSQL 15, `joinrels.c`, `analyzejoins.c`, `calc_joinrel_size_estimate` in `costsize.c`.
"""

from __future__ import annotations

from collections.abc import Iterator

from query.bound.bound import Bound
from query.retrace.join_problem import CannotEmulate, Clause, Sources, SpecialJoin
from query.retrace.paths import Joins, Path, cheapest, distinct, keys_of, scans
from query.retrace.sizes import Sizes, whole

TURNED = {"inner": "inner", "left": "right", "full": "full"}


class Search:
    """The search for the cheapest join order of one SELECT."""

    def __init__(self, sizes: Sizes) -> None:
        self._sizes, self._problem = sizes, sizes.problem
        self._best: dict[Sources, Path] = {}
        self._special = [join for join in self._problem.special if not any(map(sizes.is_key, self._semi_keys(join)))]

    def best(self) -> Path:
        """Raises `CannotEmulate` if there is none."""
        for source in self._problem.relations:
            self._keep(*scans(self._sizes, source))
        for count in range(2, len(self._problem.relations) + 1):
            known = sorted(self._best, key=len, reverse=True)
            pairs = [(one, other) for place, one in enumerate(known) for other in known[place:] if not one & other]
            for one, other in pairs:
                if len(one | other) == count and self._is_worth_it(one, other):
                    self._keep(*self._joins(one, other))
        found = self._best.get(frozenset(self._problem.relations))
        if found is None:
            raise CannotEmulate
        return found

    def _keep(self, *paths: Path) -> None:
        for path in paths:
            self._best[path.sources] = cheapest((self._best.get(path.sources, path), path)) or path

    def _is_worth_it(self, one: Sources, other: Sources) -> bool:
        """All rows with all are tried only where there is nothing better."""
        rest = frozenset(self._problem.relations) - one
        is_special = any(join.right in (one, other) and join.left <= one | other for join in self._special)
        return is_special or bool(self._problem.between(one, other)) or not self._problem.between(one, rest)

    def _semi_keys(self, join: SpecialJoin) -> tuple[Bound, ...]:
        """With one row for each of them on its right, a semi join is an inner one. Empty: it has other conditions."""
        clauses = self._problem.between(join.left, join.right) if join.kind == "semi" else []
        keys = keys_of(self._sizes, clauses, join.right)
        return tuple(key for _, key in keys.values()) if len(keys) == len(clauses) else ()

    def _joins(self, one: Sources, other: Sources) -> Iterator[Path]:
        due = [
            it for it in self._special if it.right in (one, other) or (it.kind == "full" and it.left in (one, other))
        ]
        join = due[0] if due else SpecialJoin("inner", one, other)
        if len(due) > 1 or join.right not in (one, other):
            return
        left, right = self._best[(one | other) - join.right], self._best[join.right]
        clauses = self._problem.between(left.sources, right.sources)
        partners = join.right if join.kind in ("semi", "anti") else frozenset()
        known = self._best.get(one | other)
        rows = known.rows if known else self._rows(join.kind, left, right, clauses, partners)
        ways = []
        if join.left <= left.sources:
            ways.append((join.kind, left, right))
            if join.kind in TURNED:
                ways.append((TURNED[join.kind], right, left))
        if keys := self._semi_keys(join):
            single = distinct(self._sizes, right, keys)
            ways += ("inner", left, single), ("inner", single, left)
        for kind, outer, inner in ways:
            if not self._needs(outer) and self._needs(inner) <= outer.sources:
                yield from Joins(self._sizes, kind, (outer, inner), clauses, rows, partners).all()

    def _needs(self, path: Path) -> Sources:
        """The other relations that its lateral queries speak of."""
        return self._problem.sources(tuple(self._problem.relations[each] for each in path.sources)) - path.sources

    def _rows(self, kind: str, left: Path, right: Path, clauses: list[Clause], partners: Sources) -> int:
        behind = [] if kind in ("inner", "semi") else [each for each in clauses if not each.finds_partners]
        share = self._sizes.share((each for each in clauses if each not in behind), partners)
        if partners:
            rows = left.rows * (share if kind == "semi" else 1 - share)
        else:
            rows = max(left.rows * right.rows * share, left.rows * (kind != "inner"), right.rows * (kind == "full"))
        return whole(rows * self._sizes.share(behind))
