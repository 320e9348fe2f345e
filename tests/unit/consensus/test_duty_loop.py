"""The leader's duties, carried out before a real ledger."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import trio

from consensus.ledger.duty_loop import DutyLoop
from consensus.ledger.leader_duties import KeyMaker, Plan
from consensus.ledger.ledger_entries import Entry, RemoveMember
from consensus.replica.epochs import epoch_number
from daemon.cluster.views import group_facts
from daemon.secrets.keys import new_generation
from mesh.errors import RefusedError
from mesh.names import NodeId
from tests.unit.consensus.test_ledger import mesh_of, soon, wall_ms


async def test_an_epoch_that_was_opened_and_not_told_is_told_by_its_leader(tmp_path: Path) -> None:
    """Whoever recovers a mesh may be killed between the two."""
    async with mesh_of(tmp_path, 2, voters=2) as mesh:
        survivor, lost = mesh.members
        ledger = survivor.ledger
        await lost.stop()
        async with ledger.watch() as changes:
            while ledger.leader is not None:
                await changes.receive()
            await ledger._recovery.open_epoch(2, deadline=soon())

            async def wait(until: float) -> None:
                with trio.move_on_at(until):
                    await changes.receive()

            duties = DutyLoop(
                ledger,
                survivor.node.id,
                KeyMaker(new_generation, lambda secret: None),
                observations=dict,
                group=lambda: group_facts(ledger.raft_status()),
                wait=wait,
                wall_ms=wall_ms,
                note=lambda kind, text: None,
            )
            mesh.nursery.start_soon(duties.run)
            async with ledger.watch() as news:
                with trio.fail_after(20):
                    while ledger.state.mesh is None or epoch_number(ledger.state.mesh.epoch) < 2:
                        await news.receive()
            mesh.nursery.cancel_scope.cancel()


async def test_a_duty_that_is_refused_holds_up_none_that_follows() -> None:
    """It may be refused at every look, and the mesh still has to learn who is gone."""
    proposed: list[Entry] = []
    noted: list[str] = []

    async def propose(entry: Entry, *, deadline: float) -> None:
        proposed.append(entry)
        if entry == first:
            raise RefusedError("not that one")

    ledger: Any = SimpleNamespace(
        propose=propose, state=SimpleNamespace(mesh=None), status=lambda: SimpleNamespace(epoch=1)
    )
    never: Any = None
    duties = DutyLoop(
        ledger,
        NodeId("a"),
        never,
        observations=never,
        group=never,
        wait=never,
        wall_ms=never,
        note=lambda kind, text: noted.append(text),
    )
    first, second = RemoveMember(NodeId("x"), "gone"), RemoveMember(NodeId("y"), "gone")
    assert not await duties._execute(Plan((first, second), None, 0.0))
    assert proposed == [first, second]
    assert noted == ["not that one"]
