"""A few of `generated_sessions`; `make soak` has thousands."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from tests.conformance.generated_sessions import REFUSED_SHARE_MAX, Answer, Difference, refused_share, search, shrink
from tests.postgres import Postgres


def test_sessions_end_as_in_postgresql(postgres: Postgres) -> None:
    counts = Counter[str]()
    wrong = "\n".join(search(postgres.conninfo(), range(1, 16), counts))
    assert not wrong, wrong
    assert counts["equal"] > 1000
    assert refused_share(counts) <= REFUSED_SHARE_MAX


def test_a_script_is_cut_down_to_what_its_own_difference_takes() -> None:
    def differs(script: Sequence[str]) -> Difference | None:
        sqlstate = "XX000" if "3" in script else "42P01"
        return Difference(script, script[-1], Answer(sqlstate), Answer()) if {"17", "18"} <= set(script) else None

    found = differs([str(number) for number in range(50)])
    assert found is not None
    assert shrink(found, differs).script == ["3", "17", "18", "49"]
