"""Enumerate scan and join paths, with PostgreSQL's cost estimate for each.

Source: PostgreSQL 15, `costsize.c`; `btcostestimate` in `selfuncs.c`; `add_path` in `pathnode.c`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from math import ceil, log2, sqrt

from mesh.dataclass import dataclass
from query.bound.bound import Among, Bound, ComparedWithItems, Derived, IsWhat, Logic
from query.emit.estimates import cost
from query.emit.terms import comparison_of
from query.retrace.join_problem import Clause, Sources, sides_of
from query.retrace.sizes import CALL, PAGES, ROW, Sizes, whole

RANDOM_PAGE, INDEX_ROW, INDEX_PAGES = 4.0, 0.005, 2
BUCKETS = 1024
ALIKE = 1.01
"""Costs that differ by less count as equal."""


@dataclass(frozen=True, slots=True)
class Path:
    """A node of an emulated PostgreSQL plan, with its estimated row count and cost."""

    method: str  # scan, index, lateral, distinct; loop, hash, merge
    sources: Sources
    rows: float
    startup: float
    total: float
    tests: tuple[Bound, ...] = ()  # of a row; of a pair, whether they are partners
    below: tuple[Path, ...] = ()  # the outer one, and the inner one
    keys: tuple[tuple[Bound, ...], ...] = ()  # for each of those
    kind: str = ""  # of a join: inner, left, right, full, semi, anti
    behind: tuple[Bound, ...] = ()  # tests of what an outer join gives


def cheapest(paths: Iterable[Path]) -> Path | None:
    """Of equal ones the first."""
    best = None
    for path in paths:
        if best is None or _is_better(path, best):
            best = path
    return best


def _is_better(new: Path, old: Path) -> bool:
    for fuzz in (ALIKE, 1 + 1e-10):
        for one, other in ((new.total, old.total), (new.startup, old.startup)):
            if max(one, other) > fuzz * min(one, other):
                return one < other
    return False


def _tests(clauses: Iterable[Clause]) -> tuple[Bound, ...]:
    return tuple(sorted((each.test for each in clauses), key=cost))


def sort_cost(rows: float) -> float:
    """Until the first row is known."""
    return 2 * CALL * max(2, rows) * log2(max(2, rows))


def scans(sizes: Sizes, source: int) -> Iterator[Path]:
    """Of one relation by itself."""
    filters, own, rows = sizes.filters[source], frozenset((source,)), sizes.rows[source]
    once, each = sizes.cost(filters)
    total = once + (ROW + each) * sizes.tuples[source]
    if isinstance(sizes.problem.relations[source], Derived):
        yield Path("lateral", own, rows, once, total + sizes.tuples[source], _tests(filters))
        return
    yield Path("scan", own, rows, once, total + PAGES, _tests(filters))
    if (path := _by_index(sizes, source, [], 1)) is not None:
        yield path


def _looks_up(sizes: Sizes, clause: Clause, source: int) -> bool:
    sign, *sides = comparison_of(clause.test) or ("<>",)
    match clause.test:
        case IsWhat(value, "null") | Logic("not", (IsWhat(value, "null"),)):
            sign, sides = "is", [value]
        case Among(operand=value, items=items):
            sign, sides = "=", [value, *items]
        case ComparedWithItems(test, array, all=False) if found := comparison_of(test):
            sign, sides = found[0], [found[1], array]
    own = [side for side in sides if source in sizes.problem.sources(side)]
    return sign != "<>" and len(own) == 1 and sizes.is_key(own[0])


def _leading(sizes: Sizes, clause: Clause, source: int) -> Clause | None:
    """What indexes find of it: all, or a part of each arm of an OR. Source: `generate_bitmap_or_paths`."""
    if not isinstance(test := clause.test, Logic) or test.operator == "not":
        return clause if _looks_up(sizes, clause, source) else None
    found = [_leading(sizes, replace(clause, test=each), source) for each in test.operands]
    if not (all if test.operator == "or" else any)(found):
        return None
    return replace(clause, test=replace(test, operands=tuple(each.test for each in found if each)))


def _by_index(sizes: Sizes, source: int, joining: Sequence[Clause], loops: float) -> Path | None:
    clauses, tuples = [*sizes.filters[source], *joining], sizes.tuples[source]
    if not any(_leading(sizes, each, source) for each in joining or clauses):
        return None
    leading = [part for each in clauses if (part := _leading(sizes, each, source))]
    others = [each for each in clauses if each not in leading]
    found, (once, each) = whole(tuples * sizes.share(leading)), sizes.cost(others)
    startup = once + CALL * (ceil(log2(tuples)) + 50 - len(leading)) + sizes.cost(leading)[1]
    searches = found if any(isinstance(each.test, Among | ComparedWithItems) for each in leading) else 1
    for each_or in (it.test for it in leading if isinstance(it.test, Logic)):
        startup += RANDOM_PAGE * (len(each_or.operands) - 1) * _fetched(loops, INDEX_PAGES) / loops
    pages = _fetched(found * loops, PAGES) / loops
    page = RANDOM_PAGE - (RANDOM_PAGE - 1) * sqrt(pages / PAGES) * (pages >= 2)  # by a bitmap they are read in order
    reading = RANDOM_PAGE * _fetched(searches * loops, INDEX_PAGES) / loops + page * pages
    total = startup + reading + found * (INDEX_ROW + CALL * len(leading) + ROW + each)
    rows = whole(tuples * sizes.share(clauses))
    return Path("index", frozenset((source,)), rows, startup, total, _tests(leading) + _tests(others))


def _fetched(rows: float, pages: int) -> int:
    """Source: Mackert and Lohman, "Index Scans Using a Finite LRU Buffer", 1989."""
    return min(pages, ceil(2 * pages * rows / (2 * pages + rows)))


def distinct(sizes: Sizes, path: Path, keys: tuple[Bound, ...]) -> Path:
    """One row for each key."""
    rows, startup = sizes.groups(keys, path.rows), path.total + CALL * len(keys) * path.rows
    return Path("distinct", path.sources, rows, startup, startup + ROW * rows, below=(path,), keys=(keys,))


def keys_of(sizes: Sizes, clauses: Iterable[Clause], inner: Sources) -> dict[Clause, tuple[Bound, Bound]]:
    """The equalities among these that have the inner relations on one side alone: the outer side, and that one."""
    found = {}
    for clause in clauses:
        if sides := sides_of(clause.test):
            for one, other in (sides, sides[::-1]):
                left, right = sizes.problem.sources(one), sizes.problem.sources(other)
                if left and right and right <= inner and left.isdisjoint(inner):
                    found[clause] = one, other
    return found


class Joins:
    """Builds the nested-loop, hash and merge join paths for a given outer and inner path.

    Args:
        rows: The join's estimated row count.
        partners: The relations searched for a match by an anti join or a semi join, even one executed as an inner join.
            See `Sizes.share`.
    """

    def __init__(
        self, sizes: Sizes, kind: str, below: tuple[Path, Path], clauses: list[Clause], rows: float, partners: Sources
    ) -> None:
        self._sizes, self._kind, self._clauses, self._rows = sizes, kind, clauses, rows
        self._outer, self._inner = outer, inner = below
        self._joining = [each for each in clauses if each.finds_partners or kind in ("inner", "semi")]
        self._keys = keys_of(sizes, self._joining, inner.sources)
        self._others = [each for each in clauses if each not in self._keys]
        self._pairs = whole(outer.rows * inner.rows * sizes.share(self._keys))
        has_key = len(inner.sources) == 1 and any(sizes.is_key(key) for _, key in self._keys.values())
        self._wants_one = kind in ("semi", "anti") or has_key or inner.method == "distinct"
        share = sizes.share(self._joining, partners)
        self._matched = round(outer.rows * share)
        self._scanned = 2 / (1 + max(1, sizes.share(self._joining) * inner.rows / share)) if share else 1

    def all(self) -> Iterator[Path]:
        """In the order in which PostgreSQL comes upon them."""
        outer, inner, sizes = self._outer, self._inner, self._sizes
        is_free = inner.method != "lateral"
        if self._keys and is_free:
            yield self._merge()
        if self._kind not in ("right", "full"):
            yield self._loop(inner, self._clauses, inner.total - inner.startup * (inner.method == "hash"))
            if inner.method in ("scan", "index"):
                spoken = {source for each in self._joining for source in each.sources & outer.sources}
                loops = min((sizes.rows[source] for source in spoken), default=1)
                if (found := _by_index(sizes, min(inner.sources), self._joining, loops)) is not None:
                    yield self._loop(found, [each for each in self._clauses if each not in self._joining], found.total)
            if is_free:
                yield self._loop(inner, self._clauses, CALL * inner.rows, keeping=2 * CALL * inner.rows)
        if self._keys and is_free:
            yield self._hash()

    def _path(self, method: str, inner: Path, clauses: list[Clause], costs: tuple[float, float], pairs: float) -> Path:
        """`costs` are until the first row, and from there on, but for testing so many pairs by these clauses."""
        once, each = self._sizes.cost(clauses)
        return Path(
            method,
            self._outer.sources | inner.sources,
            self._rows,
            costs[0] + once,
            sum(costs) + once + (ROW + each) * pairs,
            _tests(each for each in clauses if each in self._joining),
            (self._outer, inner),
            tuple(zip(*self._keys.values(), strict=True)),
            self._kind,
            _tests(each for each in clauses if each not in self._joining),
        )

    def _loop(self, inner: Path, clauses: list[Clause], again: float, keeping: float = 0) -> Path:
        """`again` is what each pass but the first over the inner rows costs."""
        outer, scanned = self._outer, self._scanned
        matched = self._matched if self._wants_one else 0
        lone = outer.rows - matched
        restart = inner.startup if again == inner.total else 0
        run, again = outer.total - outer.startup + (outer.rows - 1) * restart, again - restart
        if self._wants_one and inner is not self._inner and not clauses and len(self._joining) == 1:
            run += again * (max(1, matched) * scanned + lone / inner.rows)
            lone = 0
        else:
            passes = matched * scanned + lone - (1 if lone else scanned)
            run += inner.total - inner.startup + keeping + again * passes
        pairs = (matched * scanned + lone) * inner.rows
        return self._path("loop", inner, clauses, (outer.startup + inner.startup, run), pairs)

    def _hash(self) -> Path:
        outer, inner, sizes = self._outer, self._inner, self._sizes
        hashing, comparing = CALL * len(self._keys), sizes.cost(self._keys)[1]
        startup = outer.startup + inner.total + (hashing + ROW) * inner.rows
        run = outer.total - outer.startup + hashing * outer.rows
        share = (
            1 / BUCKETS if inner.method == "distinct" else min(sizes.bucket_share(it) for _, it in self._keys.values())
        )
        pairs: float = self._pairs
        if self._wants_one:
            lone = outer.rows - self._matched
            run += comparing * (self._matched * whole(inner.rows * share * self._scanned) / 2 + lone / 20)
            pairs = lone if self._kind == "anti" else self._matched
        else:
            run += comparing * outer.rows * whole(inner.rows * share) / 2
        return self._path("hash", inner, self._others, (startup, run), pairs)

    def _merge(self) -> Path:
        outer, inner = self._outer, self._inner
        startup = sum(each.total + sort_cost(each.rows) for each in (outer, inner))
        goes_on = outer.method == "distinct" or (self._wants_one and not self._others)
        read = outer.rows + (inner.rows if goes_on else max(inner.rows, self._pairs))
        run = (CALL + self._sizes.cost(self._keys)[1]) * read
        return self._path("merge", inner, self._others, (startup, run), self._pairs)
