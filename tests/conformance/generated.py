"""Queries out of a seed, answered by a real PostgreSQL and by ours: the same answer, or a refusal by name (0A000).

python -m tests.conformance.generated [--seed 1] [--count 5000] [--keep FILE] [--server CONNINFO]
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import starmap
from math import ceil
from random import Random

from query import types
from tests.conformance import query_batches
from tests.conformance.generated_expressions import LITERALS, NAMES, Expressions, Forms
from tests.conformance.mirrored import Answer, Asked, Mirror
from tests.conformance.query_batches import Share

TABLES = ("g1", "g2")
COLUMNS = {
    types.BOOL: "b", types.INT2: "s", types.INT4: "i", types.INT8: "l", types.FLOAT8: "f", types.NUMERIC: "n",
    types.TEXT: "t", types.DATE: "d", types.TIMESTAMP: "ts", types.INTERVAL: "iv", types.TIME: "ti", types.JSONB: "j",
    1007: "ia", 1009: "ta", types.TIMESTAMPTZ: "tz", types.TIMETZ: "tt", types.FLOAT4: "f4", types.BPCHAR: "c",
    types.UUID: "u", types.BYTEA: "y", types.INET: "ip",
}  # fmt: skip
"""Of each table, besides `id` (int4, its key), `m` (numeric(9,2)) and `v` (varchar(6))."""

ROWS = 14

STORED = LITERALS | {types.NUMERIC: (*LITERALS[types.NUMERIC], "1.50", "1.500", "2.5", "100", "7.0")}
"""In the tables: there are equal numbers of different scales."""

SETTINGS = {
    "timezone": ("UTC", "UTC", "'America/New_York'", "'Asia/Kolkata'"),
    "datestyle": ("'ISO, MDY'", "'ISO, MDY'", "'SQL, DMY'", "'German'", "'Postgres, YMD'"),
    "intervalstyle": ("postgres", "postgres", "iso_8601", "sql_standard", "postgres_verbose"),
    "bytea_output": ("hex", "hex", "escape"),
    "extra_float_digits": ("1", "1", "0", "-3"),
}
"""One of each, for all queries of a seed."""

QUERIES_AT_ONCE = 1000
QUERIES_A_SEED = 5000
"""Then there are other rows."""

REFUSED_SHARE_MAX = 0.05

OF_A_VALUE = ("21", "22", "42601", "54000", "0A000")
"""The prefixes of the SQLSTATEs that an expression can raise for some rows only."""

SKIPPED = "no error, where PostgreSQL fails for a row that WHERE may skip"
SKIPPED_SHARE_MAX = 0.0002
"""SQLite's plan may never read that row. A larger share suggests that a function lacks one of its errors."""

OTHER_ORDER = "an error of a value that PostgreSQL evaluates later or never"
OTHER_ORDER_SHARE_MAX = 0.003
"""The plan decides which failing expression comes first. About one generated query in 1,000 differs in that way."""

ONE_FOR_ALL = re.compile(r"\b(distinct|group by|union|intersect|except)\b")
"""In queries where one of several equal values stands for the others."""

ONE_IS_CHOSEN = re.compile(r"\b(min|max|mode)\(")
"""Likewise. In all other queries the scales of numerics have to be equal, too."""

AGGREGATES = {
    "count(*)": 0, "count({})": types.TEXT, "sum({})": types.INT4, "avg({})": types.INT4, "min({})": types.TEXT,
    "max({})": types.NUMERIC, "sum(distinct {})": types.INT8, "count(distinct {})": types.NUMERIC,
    "bool_or({})": types.BOOL, "min({}) ": types.DATE, "sum({}) ": types.NUMERIC, "bit_and({})": types.INT4,
    "stddev({})": types.INT4, "max({}) ": types.TIMESTAMP, "every({})": types.BOOL, "variance({})": types.NUMERIC,
    "min({})  ": types.TIMESTAMPTZ, "max({})  ": types.BPCHAR, "avg({}) ": types.INTERVAL,
    "max({})   ": types.INET, "count(distinct {}) ": types.BPCHAR, "min({})   ": types.TIMETZ,
    "count(distinct {})  ": types.TIMETZ, "max({})    ": types.INTERVAL, "max({})     ": types.FLOAT4,
}  # fmt: skip
"""Without sums of float4: they are rounded at each step, and so depend on the order of rows."""

WINDOWS = (
    "row_number() over ({})", "rank() over ({})", "dense_rank() over ({})", "ntile(3) over ({})", "lag({i}) over ({})",
    "lead({t}, 2) over ({})", "first_value({t}) over ({})", "sum({i}) over ({})", "count(*) over ({} rows 2 preceding)",
    "max({n}) over ({} rows between 1 preceding and 1 following)", "cume_dist() over ({})",
    "avg({i}) over ({} rows between unbounded preceding and 1 following exclude current row)",
)  # fmt: skip

OF_GROUPS = {
    types.INT8: ("count(*)", "count({t})", "sum({i})", "sum({s})", "max({l})"),
    types.INT4: ("min({i})", "max({i})", "bit_or({i})"),
    types.INT2: ("max({s})",),
    types.NUMERIC: ("sum({n})", "avg({i})", "sum({l})", "max(a.m)", "avg(a.m)"),
    types.TEXT: ("min({t})", "max({t})"),
    types.BOOL: ("bool_and({b})", "bool_or({b})"),
    types.DATE: ("max({d})",),
    types.TIMESTAMP: ("min({ts})",),
    types.FLOAT8: ("max(a.f)",),
}
"""Aggregates within expressions, by type. Which of 1.5 and 1.50 is the maximum is open, so none is asked for."""

OF_WINDOWS = {
    types.INT8: ("row_number()", "rank()"),
    types.INT4: ("lag({i})", "ntile(3)", "lead({i}, 2, a.id)"),
    types.NUMERIC: ("lag({n})", "last_value({n})"),
    types.TEXT: ("first_value({t})", "nth_value({t}, 2)", "string_agg({t}, ',')"),
    types.FLOAT8: ("percent_rank()",),
}
"""What stands before OVER there, besides those."""

FORMS = (
    "select distinct on ({i1}) {i1}, {t}, a.id from g1 a order by {i1}, a.id",
    "select a.id, array(select x.t from g2 x where x.i = {i} order by x.id) from g1 a",
    "select id, a.t, b.t, {n} from g1 a join g2 b using (id)",
    "select i, count(*) from g1 a natural join (select i, s from g2) b group by i",
    "select a.s, string_agg({t}, ',' order by a.id), array_agg({d} order by a.id desc) from g1 a group by 1",
    "select json_agg({t} order by a.id), jsonb_agg({i} order by a.id) from g1 a",
    "select a.id, generate_series(1, 2), generate_series(a.id, 3) from g1 a",
    "select ({i}, {t}) = ({i}, {t}), ({i}, {n}) < ({i}, {n}), ({d}, {i}) >= ({d}, {i}) from g1 a",
    "select a.id from g1 a where ({i}, {t}) in (select x.i, x.t from g2 x)",
    "select a.id from g1 a where {n} not in (select x.n from g2 x where x.id > a.id)",
    "select a.id, (select {n} from g2 x where x.id = a.id) from g1 a",
    "with recursive r (n, s) as (select 1, 'a' union all select n + 1, s || 'x' from r where n < 4) "
    "select r.n, r.s, a.id from r join g1 a on a.id = r.n and {b}",
    "select a.id from g1 a order by {i} nulls first, a.id limit 3 offset 1",
    "select x.c, count(*) from (select {t} as c from g1 a union all select {t} from g2 a) x group by x.c",
    "select s, t, grouping(s, t), count({i}) from g1 a group by grouping sets ((s, t), (t), ())",
    "select a.id, b from g1 a left join (select id, t from g2 where id % 2 = 0) b on a.id = b.id and {b}",
    "select {i}, {t} from g1 a where a.id = any (array(select x.id from g2 x where x.b)) and {b}",
    "select count(*), sum(c) from (select distinct {n} as c from g1 a) x",
    "select a.id, extract(dow from {tz}), {tz} at time zone 'Europe/Berlin', {ts} at time zone 'Asia/Tokyo' from g1 a",
    "select {c} = {t}, {c} || '|', {t} like {c}, {c} in ('a', 'B c'), length({c}) from g1 a",
    "select ({d}, {iv}) overlaps ({d}, {iv}), {i} between symmetric {i} and {i} from g1 a",
    "select a.id, x.v, x.n from g1 a, unnest(a.ta) with ordinality x (v, n) where {b}",
    "select a.id, x.key, x.value from g1 a, jsonb_each(case when jsonb_typeof(a.j) = 'object' then a.j end) x",
    "select a.c, count(*), min({iv}), max({iv}) from g1 a group by a.c",
    "select distinct a.c, a.iv, a.f4 from g1 a join g2 b on a.c = b.c or a.iv = b.iv",
    "select percentile_disc(0.5) within group (order by {iv}), mode() within group (order by {c}) from g1 a",
    "select id, u, y, ip from g1 a natural full join (select id, u from g2) b where {b}",
    "select a.id from g1 a order by {tt}, {c}, {ip}, a.id fetch first 3 rows only",
    "select sum(a.id) over (order by a.d range between '400 days' preceding and current row) from g1 a where a.d > {d}",
    "select id, tt, c from g1 a except all select id, tt, {c} from g2 a",
    "select a.id, (select max(c) from g2 x where tz < {tz}), exists (select from g2 x where x.ip >>= a.ip) from g1 a",
    "select * from (values (1, 'x'), (2, null)) v (p, q) join g1 a on v.p = {i} and v.q is distinct from {t}",
)
"""What has a form of its own, with places for expressions by the names of columns; {i1} is the same each time."""


def prepare(mirror: Mirror, random: Random) -> None:
    """Two tables with some values of each type, and some NULLs; and in which form values are written."""
    mirror.run("drop schema public cascade; create schema public")
    for name, values in SETTINGS.items():
        refused = mirror.run(f"set {name} = {random.choice(values)}")
        assert not refused, name
    columns = ", ".join(f"{name} {NAMES[type_]}" for type_, name in COLUMNS.items())
    for table in TABLES:
        mirror.run(f"create table {table} (id int4 primary key, m numeric(9,2), v varchar(6), {columns})")
        for number in range(ROWS):
            values = [random.choice(STORED[type_]) if random.random() < 0.85 else "null" for type_ in COLUMNS]
            more = random.choice(("null", "1.5", "-20.25", "7")), random.choice(("null", "'a'", "'xyz'", "'B'"))
            refused = mirror.run(f"insert into {table} values ({', '.join((str(number), *more, *values))})")
            assert not refused, refused
    mirror.refresh()


@dataclass(frozen=True, slots=True)
class Relation:
    """What a FROM has, and the columns that it makes known."""

    text: str
    columns: dict[int, list[str]]


class Queries:
    """Writes queries."""

    def __init__(self, random: Random, forms: Forms) -> None:
        self.random = random
        self._forms = forms

    def _named(self, alias: str) -> dict[int, list[str]]:
        found = {type_: [f"{alias}.{name}"] for type_, name in COLUMNS.items()}
        found[types.INT4].append(f"{alias}.id")
        found[types.NUMERIC].append(f"{alias}.m")
        return found

    def _relation(self) -> Relation:
        """One table, or two that are joined."""
        first = Relation(f"{self.random.choice(TABLES)} a", self._named("a"))
        if self.random.random() < 0.55:
            return first
        other, columns = self.random.choice(TABLES), self._named("b")
        both = {type_: names + columns[type_] for type_, names in first.columns.items()}
        condition = self.random.choice(
            ("a.id = b.id", "a.i = b.i", "a.t = b.t and a.id <> b.id", "a.l = b.i", "a.n = b.m")
        )
        kind = self.random.choice(("join", "left join", "right join", "full join", "join", "left join"))
        if kind == "full join" and "<>" in condition:  # PostgreSQL joins these by equality alone
            condition = "a.id = b.id"
        if self.random.random() < 0.1:
            inner = f"lateral (select * from {other} x where x.i >= a.i order by x.id limit 2) b on true"
            return Relation(f"{first.text} left join {inner}", both)
        return Relation(f"{first.text} {kind} {other} b on {condition}", both)

    def query(self) -> str:
        """Any of them."""
        forms = (self._plain, self._plain, self._plain, self._grouped, self._grouped, self._windowed, self._combined)
        return self.random.choice((*forms, self._nested, self._special, self._around))()

    def _special(self) -> str:
        write = Expressions(self.random, self._forms, self._named("a"))
        return self._filled(self.random.choice(FORMS), write)

    def _filled(self, text: str, write: Expressions) -> str:
        types_ = {name: type_ for type_, name in COLUMNS.items()}
        once = write.expression(types.INT4, 1)
        return re.sub(r"\{([a-z]+)(1?)\}", lambda at: once if at[2] else write.expression(types_[at[1]], 1), text)

    def _around(self) -> str:
        """Expressions of aggregates, or of window functions."""
        choice, inner = self.random.choice, Expressions(self.random, self._forms, self._named("a"))
        key, over = choice(("a.i", "a.t", "a.b", "a.n")), ""
        if self.random.random() < 0.5:
            partition, frame = choice(("", f"partition by {key} ")), choice(("", "", " rows 1 preceding"))
            over = f" over ({partition}order by {choice(('a.id', 'a.id desc', 'a.n, a.id'))}{frame})"
        leaves = {}
        for type_, calls in OF_GROUPS.items():
            more = OF_WINDOWS.get(type_, ()) if over else ()
            leaves[type_] = [self._filled(choice((*calls, *more)), inner) + over for _ in range(2)]
        write = Expressions(self.random, self._forms, leaves)
        listed = ", ".join(write.expression(choice(list(leaves)), depth) for depth in (1, 2))
        rows = f"from {choice(TABLES)} a{self._where(inner, 0.3)}"
        if over:
            return f"select a.id, {listed} {rows}"
        having = f" having {write.condition(1)}" if self.random.random() < 0.4 else ""
        return choice((f"select {key}, {listed} {rows} group by 1{having}", f"select {listed} {rows}{having}"))

    def _where(self, write: Expressions, chance: float = 0.6) -> str:
        if self.random.random() > chance:
            return ""
        if self.random.random() < 0.25:
            inner = f"select 1 from {self.random.choice(TABLES)} x where x.i = {write.leaf(types.INT4)}"
            return f" where {self.random.choice(('', 'not '))}exists ({inner})"
        if self.random.random() < 0.2:
            name = self.random.choice(("i", "id", "s"))
            word = self.random.choice(("in", "not in", "= any", "<> all", "< any", ">= all"))
            return f" where {write.leaf(types.INT4)} {word} (select {name} from {self.random.choice(TABLES)})"
        return f" where {write.condition(2)}"

    def _plain(self) -> str:
        relation = self._relation()
        write = Expressions(self.random, self._forms, relation.columns)
        targets = [
            write.expression(write.some_type(), self.random.randrange(1, 4)) for _ in range(self.random.randrange(1, 4))
        ]
        if self.random.random() < 0.15:
            function, limit = self.random.choice(("max", "min", "count")), write.leaf(types.INT4)
            targets.append(f"(select {function}(x.i) from g2 x where x.s <= {limit})")
        distinct = "distinct " if self.random.random() < 0.12 else ""
        return (
            f"select {distinct}{', '.join(targets)} from {relation.text}{self._where(write)}{self._order(len(targets))}"
        )

    def _order(self, count: int) -> str:
        """By all columns, so that there is one order alone."""
        if self.random.random() < 0.6:
            return ""
        ways = ("", " desc", " nulls first", " desc nulls last")
        return " order by " + ", ".join(f"{place}{self.random.choice(ways)}" for place in range(1, count + 1))

    def _grouped(self) -> str:
        relation = self._relation()
        write = Expressions(self.random, self._forms, relation.columns)
        keys = [write.expression(write.some_type(), self.random.randrange(2)) for _ in range(self.random.randrange(3))]
        found = []
        for text, type_ in self.random.sample(sorted(AGGREGATES.items()), self.random.randrange(1, 4)):
            filtered = f" filter (where {write.condition(1)})" if self.random.random() < 0.15 else ""
            found.append(text.format(write.expression(type_, 1) if type_ else "") + filtered)
        keys = list(dict.fromkeys(keys))
        places = ", ".join(map(str, range(1, len(keys) + 1)))
        form = self.random.choice(("{}", "{}", "{}", "{}", "rollup({})", "cube({})"))
        group = f" group by {form.format(places)}" if keys else ""
        having = " having count(*) > 1" if self.random.random() < 0.2 else ""
        listed = ", ".join([*keys, *found])
        return f"select {listed} from {relation.text}{self._where(write, 0.4)}{group}{having}"

    def _windowed(self) -> str:
        write = Expressions(self.random, self._forms, self._named("a"))
        partition = f"partition by {write.leaf(self.random.choice((types.TEXT, types.BOOL, types.INT4)))} "
        window = (partition if self.random.random() < 0.5 else "") + f"order by a.id{self.random.choice(('', ' desc'))}"
        values = {"i": write.expression(types.INT4, 1), "t": write.leaf(types.TEXT), "n": write.leaf(types.NUMERIC)}
        found = [text.format(window, **values) for text in self.random.sample(WINDOWS, 2)]
        return f"select a.id, {', '.join(found)} from {self.random.choice(TABLES)} a{self._where(write, 0.3)}"

    def _combined(self) -> str:
        kinds = [self.random.choice((types.INT4, types.TEXT, types.NUMERIC, types.DATE, types.INT8)) for _ in range(2)]
        sides = []
        for _ in range(2):
            write = Expressions(self.random, self._forms, self._named("a"))
            targets = ", ".join(write.expression(type_, self.random.randrange(2)) for type_ in kinds)
            sides.append(f"select {targets} from {self.random.choice(TABLES)} a{self._where(write, 0.4)}")
        operator = self.random.choice(("union", "union all", "intersect", "except", "intersect all", "except all"))
        return f"{sides[0]} {operator} {sides[1]}{self._order(len(kinds))}"

    def _nested(self) -> str:
        inner = Expressions(self.random, self._forms, self._named("a"))
        given = [types.INT4, types.TEXT, inner.some_type()]
        listed = ", ".join(f"{inner.expression(type_, 2)} as c{place}" for place, type_ in enumerate(given))
        columns: dict[int, list[str]] = {}
        for place, type_ in enumerate(given):
            columns.setdefault(type_, []).append(f"q.c{place}")
        outer = Expressions(self.random, self._forms, columns)
        query = f"select {listed} from {self.random.choice(TABLES)} a{self._where(inner, 0.3)}"
        targets = ", ".join(outer.expression(type_, 1) for type_ in given)
        if self.random.random() < 0.5:
            return f"with q as ({query}) select {targets} from q{self._where(outer, 0.4)}"
        return f"select {targets} from ({query}) q{self._where(outer, 0.4)}"


def compare(mirror: Mirror, random: Random, count: int) -> Iterator[Asked]:
    """So many queries; those that PostgreSQL itself finds no meaning in do not count."""
    prepare(mirror, random)
    queries = Queries(random, Forms())
    while count:
        texts = [queries.query() for _ in range(min(count, QUERIES_AT_ONCE))]
        unsure = []
        for text, right in zip(texts, mirror.judge_all(texts), strict=True):
            if right.sqlstate.startswith("42"):
                continue
            count -= 1
            ours = mirror.ask(text)
            if ours.difference(right, sorted_by=_ordered(text, right)):
                unsure.append((text, ours, right))  # the server is busy with the others
            else:
                yield Asked(text, "")
        for text, ours, right in unsure:
            yield Asked(text, _difference(mirror, text, ours, right))


def _ordered(text: str, answer: Answer) -> Sequence[int] | None:
    return range(len(answer.types)) if " order by 1" in text else None


def _difference(mirror: Mirror, text: str, ours: Answer, right: Answer) -> str:
    if not ours.sqlstate and right.sqlstate.startswith(OF_A_VALUE) and " where " in text:
        return SKIPPED
    depends_on_plan = right.sqlstate.startswith(OF_A_VALUE) if right.sqlstate else " where " in text
    if depends_on_plan and ours.sqlstate.startswith(("21", "22")) and ours.sqlstate != right.sqlstate:
        return OTHER_ORDER
    ordered = _ordered(text, right)
    if ONE_FOR_ALL.search(text) or ONE_IS_CHOSEN.search(text) or ours.difference(right) == "":
        ours, right = ours.in_one_form(), right.in_one_form()
    cause = ours.difference(right, sorted_by=ordered)
    if cause == "another order" or (cause == "other rows" and ONE_FOR_ALL.search(text)):
        return _by_equality(mirror, ours).difference(_by_equality(mirror, right), sorted_by=ordered)
    return cause


def _by_equality(mirror: Mirror, answer: Answer) -> Answer:
    """With one text for values that PostgreSQL finds equal: 0 and -0, `1 day` and `24:00:00`. SQL leaves open which of
    them is sorted first, and which stands for both."""

    def form(value: str | None, type_: int) -> str | None:
        if value is not None and type_ == types.INTERVAL:
            return mirror.judge(f"select interval_hash_extended('{value}', 0)").rows[0][0]
        return "0" if value == "-0" and type_ in (types.FLOAT4, types.FLOAT8) else value

    return replace(answer, rows=tuple(tuple(map(form, row, answer.types, strict=False)) for row in answer.rows))


def is_wrong(cause: str) -> bool:
    """Return whether an answer differs, other than by a named refusal, `SKIPPED` or `OTHER_ORDER`."""
    is_excused = cause.startswith("0A000") and not cause.startswith("0A000 this statement")
    return cause not in ("", SKIPPED, OTHER_ORDER) and not is_excused


def _with_seed(seed: int, count: int, mirror: Mirror) -> Iterator[Asked]:
    """A wrong one is a cause of its own, so that each is shown, and whole."""
    for each in compare(mirror, Random(seed), count):
        yield Asked("", f"WRONG, seed {seed}: {each.cause}: {each.query}") if is_wrong(each.cause) else each


def main() -> int:
    parser = query_batches.arguments(__doc__)
    parser.add_argument("--seed", type=int, default=1, help="the first; each is asked 5000 queries")
    parser.add_argument("--count", type=int, default=5000)
    told = parser.parse_args()
    full, rest = divmod(told.count, QUERIES_A_SEED)
    counts = [QUERIES_A_SEED] * full + [rest] * bool(rest)

    def share(seed: int, count: int) -> Share:
        return Share(f"seed {seed}, {count}", "generated", partial(_with_seed, seed, count))

    found = query_batches.run(starmap(share, enumerate(counts, told.seed)), told, ("tests/conformance/generated.py",))
    query_batches.show(found)
    causes = found["generated"].causes
    refused = sum(count for cause, count in causes.items() if cause.startswith("0A000") and not is_wrong(cause))
    wrong = sum(count for cause, count in causes.items() if is_wrong(cause))
    skipped, other_order = causes.get(SKIPPED, 0), causes.get(OTHER_ORDER, 0)
    print(
        f"{found['generated'].right} equal, {refused} refused by name, {skipped} without an error, "
        f"{other_order} with another error, {wrong} WRONG"
    )
    limits = (refused, REFUSED_SHARE_MAX), (skipped, SKIPPED_SHARE_MAX), (other_order, OTHER_ORDER_SHARE_MAX)
    return int(wrong > 0 or any(count > ceil(share * told.count) for count, share in limits))


if __name__ == "__main__":
    sys.exit(main())
