"""Random schedules of upload, delete, collect, copy and crash: nothing needed goes, and nothing else stays."""

from __future__ import annotations

import pytest

from tests.sim.collecting import run
from tests.sim.collecting_bugs import BUGS, catches
from tests.sim.effects import workers
from tests.tiers import simulator_seeds

SEEDS = range(simulator_seeds() * 2)

CAUGHT_BY = dict(zip(BUGS, (478, 4, 3, 2, 7, 27), strict=True))


@pytest.mark.slow
@pytest.mark.deadline(600)
def test_what_objects_need_stays_and_all_else_is_gone_after_two_hours() -> None:
    with workers() as pool:
        wrong = {seed: told for seed, told in zip(SEEDS, pool.map(run, SEEDS, chunksize=10), strict=True) if told}
    assert not wrong


@pytest.mark.nightly_except("uploads under way", "old versions", "what lists name")
@pytest.mark.parametrize("bug", BUGS)
@pytest.mark.deadline(600)
def test_a_planted_bug_is_found(bug: str) -> None:
    """By the seed that did so once; a change may have made another story of it, and then another one does."""
    seed = next(seed for seed in (CAUGHT_BY[bug], *range(1000)) if catches(bug, seed))
    assert not run(seed)
