"""PostgreSQL is asked to show that an error of a generated query depends on the order in which it is computed.

The better proof: with other settings of its planner, or its rows in another order, it ends as ours does. The weaker
one: for each of the errors, a part of the query raises it in both databases, for a row of the query's own tables.

Source: PostgreSQL 15, section 4.2.14, "Expression Evaluation Rules".
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from tests.conformance.mirrored import Answer, Mirror
from tests.conformance.query_parts import Probe, probes

BY_A_PLAN = "not equal, but as PostgreSQL with another plan or order of rows: "
BY_A_PART = "not equal, but a part of the query alone raises each error in both: "

PLANS = (
    (),
    ("hashjoin", "mergejoin"),
    ("hashjoin", "nestloop", "hashagg"),
    ("mergejoin", "nestloop", "sort"),
    ("hashjoin", "mergejoin", "hashagg", "indexscan", "bitmapscan", "material"),
    ("seqscan",),
)
"""What the planner is to do without."""


class Proofs:
    """For the tables as they are now.

    Args:
        rows: How many each has; their `id` counts from 0.
    """

    def __init__(self, mirror: Mirror, tables: Sequence[str], rows: int) -> None:
        self._mirror = mirror
        self._schemas = [f"turned{first}" for first in range(rows)]
        for first, schema in enumerate(self._schemas):  # each row is the first one once
            self._run(f"drop schema if exists {schema} cascade; create schema {schema}")
            order = f"({rows} + (id - {first}) * {(-1) ** first}) % {rows}"
            for table in tables:
                self._run(f"create table {schema}.{table} (like {table} including indexes)")
                self._run(f"insert into {schema}.{table} select * from {table} order by {order}")

    def _run(self, statements: str) -> None:
        refused = self._mirror.judge(statements).error
        assert not refused, refused

    def find(self, text: str, ours: Answer, right: Answer, difference: Callable[[Answer], str]) -> str:
        """The proof, and who fails; "": there is none.

        Args:
            difference: Between ours and an answer of PostgreSQL.
        """
        who = "only ours fails" if not right.sqlstate else "both fail" if ours.sqlstate else "only PostgreSQL fails"
        for plan in PLANS:
            settings = "".join(f"set local enable_{name} = off; " for name in plan)
            for schema in self._schemas:
                asked = f"set local jit = off; set local search_path = {schema}; {settings}{text}"
                if not difference(self._mirror.judge(asked)):
                    return BY_A_PLAN + who
        parts = list(probes(text, keeps_guards=not right.sqlstate))
        wanted = {ours.sqlstate, right.sqlstate} - {""}
        shown = (any(self._raises(part, each, both_fail=len(wanted) > 1) for part in parts) for each in wanted)
        return BY_A_PART + who if all(shown) else ""

    def _raises(self, probe: Probe, sqlstate: str, *, both_fail: bool) -> bool:
        """In both; if need be row by row, for the error of one hides those of the others."""
        judge, ask = self._mirror.judge, self._mirror.ask
        if judge(probe.text()).sqlstate[:2] in ("", "42"):
            return False
        by_rows = probe.keys and (both_fail or not probe.is_of_rows)
        rows = judge(f"select {', '.join(probe.keys)} from {probe.source}").rows if by_rows else ()
        some = ("", *(each for row in rows for each in probe.some_rows(row)))
        return any(judge(text).sqlstate == sqlstate == ask(text).sqlstate for text in map(probe.text, some))
