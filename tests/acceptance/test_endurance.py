"""A short endurance run: every store keeps its writes through faults and a restore, and the checker notices a loss."""

import pytest

from bench import harness
from bench.endurance.faults import Fault, Round, full_disk, power_cut
from bench.endurance.run import endure, missing

pytestmark = [pytest.mark.soak, pytest.mark.root, pytest.mark.default_timing, pytest.mark.deadline(1800)]


def test_a_power_cut_of_the_majority_and_a_full_disk_lose_nothing(tmp_path):
    if why := missing():
        pytest.skip(why)
    rounds = [Round((Fault(power_cut, "n2"), Fault(power_cut, "n3")), 5), Round((Fault(full_disk, "n3"),), 15)]
    claim = harness.Claim("endurance", "", lambda run: endure(run, rounds, tmp_path), smoke=1, full=1)
    assert {each.name: each.value for each in harness.run(claim, 1).figures if each.counted} == {
        "wrong reads": 0,
        "lost or wrong at the end": 0,
        "lost or wrong in the restored backup": 0,
        "planted losses that the checker missed": 0,
    }
