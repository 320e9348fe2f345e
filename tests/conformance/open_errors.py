"""Some queries end in several ways in PostgreSQL itself: which row is the first to fail, if any, is not defined.

Ours has to end in one of them. So the same text is asked again, of tables with the same definitions and the same rows.

Source: PostgreSQL 15, section 4.2.14, "Expression Evaluation Rules".
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import product
from random import Random

from tests.conformance.mirrored import Answer, Mirror

BY_ROWS = "not equal at first, but with its rows inserted in another order: "
BY_A_PLAN = "not equal at first, but with another plan of PostgreSQL: "

PLANS = (
    (),
    ("hashjoin", "mergejoin"),
    ("hashjoin", "nestloop", "hashagg"),
    ("mergejoin", "nestloop", "sort"),
    ("hashjoin", "mergejoin", "hashagg", "indexscan", "bitmapscan", "material"),
    ("seqscan",),
    ("seqscan", "indexscan", "hashjoin", "mergejoin"),
)
"""What the planner is to do without."""


class Proofs:
    """For the tables as they are now.

    Args:
        rows: How many each has; their `id` counts from 0.
    """

    def __init__(self, mirror: Mirror, tables: Sequence[str], rows: int) -> None:
        self._mirror, self._tables, self._rows = mirror, tables, rows

    def find(self, text: str, ours: Answer, right: Answer, difference: Callable[[Answer], str]) -> str:
        """What makes PostgreSQL end as ours does, and who fails without that; "": nothing does.

        Args:
            difference: Between ours and an answer of PostgreSQL.
        """
        who = "only ours fails" if not right.sqlstate else "both fail" if ours.sqlstate else "only PostgreSQL fails"

        def is_equal(plan: Sequence[str]) -> bool:
            settings = "".join(f"set local enable_{name} = off; " for name in plan)
            asked = f"set local jit = off; set local search_path = copied; {settings}{text}"
            return not difference(self._mirror.judge(asked))

        for turn, orders in enumerate(self._orders()):
            self._copy(orders)
            if is_equal(()):
                return BY_ROWS + who
            if turn < self._rows:
                continue
            for analyzed in ("", *self._tables[:: (-1) ** turn]):
                if analyzed:
                    self._run(f"analyze copied.{analyzed}")
                if any(map(is_equal, PLANS)):
                    return BY_A_PLAN + who
        return ""

    def _orders(self) -> Iterator[list[list[int]]]:
        """Of each table's rows. Each is the first one once; then with each as the last, where a hash join begins."""
        rows, random = self._rows, Random(0)
        for first in range(rows):
            yield [[(first + step * (-1) ** first) % rows for step in range(rows)] for _ in self._tables]
        for first, last in random.sample(list(product(range(rows), repeat=2)), rows * rows):
            ends = {first: -1.0, last: 1.0}
            yield [sorted(range(rows), key=lambda row: ends.get(row, random.random())) for _ in self._tables]

    def _copy(self, orders: Sequence[list[int]]) -> None:
        self._run("drop schema if exists copied cascade; create schema copied")
        for table, order in zip(self._tables, orders, strict=True):
            self._run(f"create table copied.{table} (like {table} including indexes)")
            self._run(f"insert into copied.{table} select * from {table} order by array_position(array{order}, id)")

    def _run(self, statements: str) -> None:
        refused = self._mirror.judge(statements).error
        assert not refused, refused
