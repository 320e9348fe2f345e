"""The quorum line of `freecloud status`."""

from __future__ import annotations

import pytest

from cli.commands.status import _quorum


@pytest.mark.parametrize(
    ("reached", "says"),
    [([], "NO: 0 of 3 voters reached, 2 needed"), (["a"], "NO: 1 of 3 voters reached (a), 2 needed")],
)
def test_reached_voters_are_named_if_there_are_any(reached: list[str], says: str) -> None:
    quorum = {"has_quorum": False, "voters": ["a", "b", "c"], "reached": reached, "needed": 2, "age_s": None}
    assert _quorum(quorum).startswith(says)
