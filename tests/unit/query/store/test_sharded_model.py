"""Sharded tables behave like whole ones under random commits, drains, moves and failures; and each rule is needed."""

from __future__ import annotations

import inspect
import textwrap
from collections import Counter
from pathlib import Path
from typing import Any

import apsw
import pytest

from mesh.errors import ProtocolError
from query.shards import transitions
from query.shards.holding import holder
from query.store.references import References
from query.store.sharded.commits import ShardedChanges
from query.store.sharded.marks import Marks
from tests.unit.query.store.model.run import Mismatch, run_seed

STEPS = 400


def test_a_few_seeds_agree_with_the_model(tmp_path: Path) -> None:
    counts = sum((run_seed(tmp_path / str(seed), seed, STEPS) for seed in range(2)), Counter[str]())
    assert all(counts[event] for event in ("committed", "refused: a row has changed", "read from a holder"))


@pytest.mark.nightly
@pytest.mark.deadline(3600)
@pytest.mark.parametrize("first", range(100, 400, 100))
def test_many_seeds_agree_with_the_model(tmp_path: Path, first: int) -> None:
    counts = sum((run_seed(tmp_path / str(seed), seed, STEPS) for seed in range(first, first + 100)), Counter[str]())
    rare = ("moved", "holder failed", "refused: a key is taken", "refused: a row has no parent", "refused: too old")
    assert all(counts[event] for event in rare), counts


RULES: dict[str, tuple[Any, str, str, str]] = {
    "the horizon": (ShardedChanges, "_check_horizon", "self._since <", "2**62 <"),
    "an image of a deleted row": (Marks, "has", "AND shard = ?", "AND shard = ? AND live"),
    "only its own shard's mark": (Marks, "has", "AND shard = ?", "AND ? >= 0"),
    "an image of a truncated row": (ShardedChanges, "place_images", "row[0] >= first_id and", ""),
    "a mark for each image": (ShardedChanges, "place_images", "runs(current)", "[]"),
    "a mark in the shard that a row left": (Marks, "mark", "if live)", "if live and not sharding.measure)"),
    "ids are not reused": (ShardedChanges, "take_ids", "first + count", "first"),
    "a writer knows each constraint": (ShardedChanges, "buffer_for", "constrained > self._since", "False"),
    "a new constraint is verified": (ShardedChanges, "_check_constraints", "> self._since", "< 0"),
    "a directory moves buffered rows": (ShardedChanges, "_mark_moved", "runs(moved)", "[]"),
    "a reference that stays needs no parent": (References, "_may_stay", "or self._lacks_parents(foreign)", ""),
    "the floor waits for every holder": (transitions, "_advanced", "floor = min(", "floor = max("),
    "a copy is not newer than its reader": (holder, "readable_table", "state.ceiling > scope.index", "False"),
}
"""For each rule: the owner of a function, its name, and the change to its source that removes the rule."""


@pytest.mark.nightly
@pytest.mark.deadline(3600)
@pytest.mark.parametrize("rule", RULES)
def test_the_model_notices_a_missing_rule(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, rule: str) -> None:
    owner, name, old, new = RULES[rule]
    function = getattr(owner, name)
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(old) == 1
    changed: dict[str, Any] = {}
    exec(source.replace(old, new), function.__globals__, changed)  # noqa: S102  # the project's own source
    monkeypatch.setattr(owner, name, changed[name])
    with pytest.raises((Mismatch, ProtocolError, apsw.ConstraintError)):  # the last two: the store noticed it first
        for seed in range(300):
            run_seed(tmp_path / str(seed), seed, STEPS)
