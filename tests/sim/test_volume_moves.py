"""Moves, restores and failovers of a volume under crashes and partitions; `volumes.World` holds the checks."""

from __future__ import annotations

import pytest

from consensus.ledger.features.volume_records import OperationKind
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import ReleaseState
from scheduler.manifest.manifest import decode_manifest
from scheduler.planning.conversion import RETRY_S_MAX
from tests.sim.volumes import APP, Rules, World
from tests.tiers import sized

FAULTY_S = 200


@pytest.mark.parametrize("failover_s", [0.0, 30.0])
def test_no_write_is_lost_and_the_app_ends_up_running(failover_s):
    committed = set()
    for seed in range(sized(3, full=100)):
        world = World(seed, failover_s=failover_s)
        world.run(FAULTY_S)
        world.heal()
        world.run(25)
        world.deploy()
        world.run(5)
        state, record = world.state, world.state.volumes.apps[APP]
        assert record.operation is None, seed
        assert state.apps[APP].state is ReleaseState.STABLE, seed
        assert [each.node for each in state.assignments.values()] == [record.node], seed
        assert [node.id for node in world.nodes if node.writer] == [record.node], seed
        assert all(each.is_kept for each in state.volumes.leftovers), seed
        restored = LedgerState()
        restored.restore(state.snapshot())
        assert restored.volumes.apps == state.volumes.apps
        committed.update(world.committed)
    assert {OperationKind.MOVE, OperationKind.RESTORE} <= committed
    assert (OperationKind.RECOVER in committed) == bool(failover_s)


def test_conversions_in_both_directions_lose_no_write_and_end_as_the_manifest_asks():
    committed = set()
    for seed in range(sized(2, full=100)):
        world = World(seed, toggles_replicate=True)
        world.run(FAULTY_S)
        world.heal()
        world.run(25)
        for _ in range(2):
            world.deploy()
            world.now += RETRY_S_MAX
            world.run(25)
            state, record = world.state, world.state.volumes.apps[APP]
            (spec,) = decode_manifest(state.releases[APP, state.apps[APP].current].manifest).volumes
            assert (record.operation, record.is_fully_replicated) == (None, spec.replicate), seed
            assert [node.id for node in world.nodes if node.writer] == [record.node], seed
        committed.update(world.committed)
    assert {OperationKind.CONVERT, OperationKind.MOVE} <= committed


@pytest.mark.nightly
@pytest.mark.parametrize("rules", [Rules(fence=False), Rules(remember_fills=False), Rules(lease=False)])
def test_the_simulation_notices_a_missing_safeguard(rules):
    def run_all():
        for seed in range(20):
            World(seed, failover_s=0.0 if rules.lease else 30.0, rules=rules).run(FAULTY_S)

    with pytest.raises(AssertionError, match=r"lost|two writers"):
        run_all()
