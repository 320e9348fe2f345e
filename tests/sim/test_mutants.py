"""Every planted bug is still caught by the seed kept with it, and by a checker, not by an assertion beside it."""

from __future__ import annotations

import warnings

import pytest

from tests.sim.hunt import CAUGHT_MIN, all_mutants
from tests.sim.mutants.catching_seeds import KEPT
from tests.sim.mutants.gossip import GossipMutant
from tests.sim.mutants.mutant import Mutant
from tests.sim.options import draw
from tests.sim.simulation import simulate

NEARBY = 60
KEPT_MUTANTS = [mutant for mutant in all_mutants() if mutant.name in KEPT]


@pytest.mark.nightly_except("^2-", "^21-", "^27-", "^103-", "^107-")
@pytest.mark.parametrize("mutant", KEPT_MUTANTS, ids=lambda mutant: f"{mutant.number}-{mutant.name.replace(' ', '-')}")
@pytest.mark.filterwarnings("default:.*was moved by a change")
def test_a_checker_catches_it_in_the_kept_seed(mutant: Mutant | GossipMutant) -> None:
    kept = KEPT[mutant.name]
    if _catches(mutant, kept.seed, kept.size):
        return
    # Whatever changes who says what when makes another story of each seed: then one nearby has to do.
    found = next((seed for seed in range(1, NEARBY + 1) if _catches(mutant, seed, 1.0)), None)
    again = f"python -m tests.sim.hunt --keep '{mutant.name}'"
    assert found is not None, f"neither seed {kept.seed} nor the first {NEARBY} catch it any longer; hunt it: {again}"
    warnings.warn(f"{mutant.name}: seed {kept.seed} was moved by a change, {found} catches it; {again}", stacklevel=1)


def _catches(mutant: Mutant | GossipMutant, seed: int, size: float) -> bool:
    """A checker notices the bug, and the very same run is green without it."""
    return mutant.caught(seed, size) is not None and mutant.is_clean(seed, size)


def test_enough_bugs_are_caught_and_each_has_a_name_of_its_own() -> None:
    names = [mutant.name for mutant in all_mutants()]
    assert len(set(names)) == len(names)
    assert {*KEPT} <= {*names}
    assert len(KEPT) >= CAUGHT_MIN


def test_a_planted_bug_is_gone_when_its_run_is_over() -> None:
    before = simulate(draw(11)).digest
    for mutant in all_mutants():
        with mutant.plant():
            pass
    assert simulate(draw(11)).digest == before
