"""Each node is asked which of its copies are missing."""

from __future__ import annotations

from pathlib import Path

from storage.maintenance.backlog import RepairBacklog
from storage.replication.chunk_calls import NodeBacklog
from tests.unit.storage.keepers import keepers


async def test_an_older_program_is_not_taken_for_silent(tmp_path: Path) -> None:
    async with keepers(tmp_path, 3) as ((one, other, older), _):
        debts, _ = (
            RepairBacklog(each.node.peers, each.node.server, each.repair_worker, each.moves) for each in (one, other)
        )
        told = await debts.of([other.id, older.id])
        assert told.keys() == {other.id, older.id}
        assert told[older.id] == NodeBacklog((), None)
