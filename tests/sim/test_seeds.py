"""The seeds of the suite: whole nodes under faults, every checker on, and the same story each time.

`SIM_SEEDS` sets their number: by default 6, and 100 under `make soak`. `make sim SEED=n` replays one with its trace.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from query.store.sharded import trimming
from tests.sim.effects import count, workers
from tests.sim.faults.director import strike_of
from tests.sim.hunt import all_mutants
from tests.sim.options import FAULTS, FILES_FROM, SHARDS_FROM, TABLES_FROM, WORKLOADS, draw
from tests.sim.run import run_seeds
from tests.sim.simulation import simulate
from tests.sim.steps import Step
from tests.tiers import simulator_seeds

SEEDS = simulator_seeds()
STEPS_MIN = 2_000
EFFECT_SEEDS, EFFECTS = 50, 3


@pytest.mark.deadline(3600)
def test_every_seed_is_green_and_long_enough() -> None:
    summary = run_seeds(1, SEEDS)
    failures = "\n".join(f"seed {report.seed}: {report.failure}" for report in summary.failed)
    assert not summary.failed, f"replay with `python -m tests.sim.run --seed N --trace`\n{failures}"
    assert min(summary.steps) >= STEPS_MIN
    assert summary.excused <= SEEDS / 50, "too many seeds lose their majority: the faults' budget is wrong"
    assert summary.wgl_gave_up <= SEEDS // 10, "the keys of the registers are used too long for an exact answer"
    if SEEDS >= 50:
        assert all(summary.struck_in[fault] >= SEEDS / 5 for fault in FAULTS), summary.struck_in


FINDINGS = {
    146: "a part that was not synced",
    188: "a drained voter that the majority still needs",
    246: "a wiped learner behind a blocked change of voters",
    505: "reads behind a fetched part",
    983: "a slow start that brought back an unhealthy release",
    1222: "a survivor that is alone with a piece",
    1_000_016: "an observer that falls asleep over a dead peer",
    1_001_073: "a copy that is too old to be taken for one",
    1_001_669: "heartbeats that break off a snapshot",
    1_002_239: "a flipped bit that looked torn",
    1_003_016: "deaf beside a link that speaks",
    1_006_189: "a given-up entry that newcomers pass to each other",
    1_006_542: "one voter has the entries, another knows that they are committed",
    1_011_707: "segments that a snapshot from elsewhere has freed",
    1_012_778: "a snapshot in place of entries that were there",
    2_002_003: "a check of tables that were still being fetched",
    2_006_209: "a start that was applied, and not yet noted as committed",
    2_010_346: "one call that the network gave to both of two copies",
    2_010_869: "commits by voters who had yet to fetch the tables",
    2_012_811: "a fetched file that the model had not synced",
    2_015_225: "a voter that asks in the name of an epoch that it has left",
}


@pytest.mark.deadline(3600)
def test_every_seed_of_files_is_green_and_kills_somebody() -> None:
    summary = run_seeds(FILES_FROM, SEEDS // 3)
    assert not summary.failed, [f"seed {report.seed}: {report.failure}" for report in summary.failed]
    assert summary.deaths["killed"] >= summary.seeds // 2


@pytest.mark.slow
@pytest.mark.deadline(3600)
def test_every_seed_of_tables_is_green_and_leadership_is_lost_at_every_step() -> None:
    summary = run_seeds(TABLES_FROM, max(12, SEEDS // 4))
    assert not summary.failed, [f"seed {report.seed}: {report.failure}" for report in summary.failed]
    assert {*summary.ambushed} == {step.value for step in Step}


@pytest.mark.deadline(3600)
def test_every_seed_of_sharded_tables_is_green() -> None:
    summary = run_seeds(SHARDS_FROM, SEEDS // 2)
    assert not summary.failed, [f"seed {report.seed}: {report.failure}" for report in summary.failed]
    assert summary.ambushed


@pytest.mark.nightly
def test_seeds_of_sharded_tables_catch_trimming_above_the_floor(monkeypatch: pytest.MonkeyPatch) -> None:
    due = trimming._marks_up_to
    monkeypatch.setattr(trimming, "_marks_up_to", lambda state, shard, floor: due(state, shard, floor + 20))
    reports = (simulate(draw(seed), tolerant=True) for seed in range(SHARDS_FROM, SHARDS_FROM + 30))
    assert any(report.checker == "once" for report in reports)


@pytest.mark.nightly
@pytest.mark.parametrize("name", ["a retry runs again", "vote for any log"])
def test_seeds_of_tables_catch_a_planted_bug(name: str) -> None:
    (mutant,) = (one for one in all_mutants() if one.name == name)
    with mutant.plant():
        reports = (simulate(draw(seed), tolerant=True) for seed in range(TABLES_FROM, TABLES_FROM + 30))
        assert any(report.checker in mutant.checkers for report in reports)


@pytest.mark.nightly
@pytest.mark.parametrize("seed", FINDINGS, ids=FINDINGS.values())
def test_a_seed_that_has_found_a_fault_is_green(seed: int) -> None:
    assert not simulate(draw(seed)).failure


@pytest.mark.nightly
@pytest.mark.deadline(600)
def test_each_kind_of_fault_changes_an_outcome() -> None:
    """`python -m tests.sim.effects` counts on, and wants a fifth of all seeds."""
    with workers() as pool:
        changed = count(range(1, EFFECT_SEEDS + 1), pool, enough=EFFECTS)
    assert {*FAULTS} == {fault for fault in FAULTS if changed[fault] >= EFFECTS}, changed


def test_the_same_seed_gives_the_same_trace_under_another_hash_seed() -> None:
    def trace(hash_seed: str) -> str:
        finished = subprocess.run(
            [sys.executable, "-m", "tests.sim.run", "--seed", "7", "--trace"],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            cwd=Path(__file__).parents[2],
            capture_output=True,
            text=True,
            timeout=120,
        )
        return finished.stdout

    first = trace("1")
    assert first == trace("2")
    assert first.count("\n") > 100


def test_every_file_of_faults_and_workloads_is_drawn() -> None:
    here = Path(__file__).parent
    apart = {"__init__", "chance", "director", "workload"}
    assert {path.stem for path in (here / "faults").glob("*.py")} - apart == set(FAULTS)
    assert {path.stem for path in (here / "workloads").glob("*.py")} - apart == set(WORKLOADS)
    for fault in FAULTS:
        assert strike_of(fault).__module__.endswith(fault)
