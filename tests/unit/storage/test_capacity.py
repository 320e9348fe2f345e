"""A node reports its disk's capacity at once when it must, and otherwise only after a lasting change."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio

from consensus.layout.state import LAYOUT, LayoutState, Offer
from consensus.ledger.ledger_entries import ForPart
from consensus.ledger.ledger_facts import Context
from mesh.errors import NoQuorumError
from mesh.names import NodeId
from storage.replication.capacity import CHECK_EVERY_S, MIB, STEADY_S, CapacityReporter
from tests.unit.storage.chunk_stores import chunk_store_at

ME = NodeId("me")


class Disk:
    """A node's, and the ledger that hears of it."""

    def __init__(self, folder: Path) -> None:
        self.free_bytes = 800 * MIB
        self.layout = LayoutState()
        self.told: list[Offer] = []
        self.has_quorum = True
        member = SimpleNamespace(trusted=True)
        state = SimpleNamespace(mesh=object(), layout=self.layout, active_members=lambda: {ME: member})
        ledger: Any = SimpleNamespace(state=state, propose=self._propose)
        self.offering = CapacityReporter(
            ME,
            ledger,
            chunk_store_at(folder),
            free_bytes=lambda: self.free_bytes,
            wait=lambda until: trio.sleep_until(until),
        )

    async def _propose(self, entry: ForPart, *, deadline: float) -> None:
        await trio.lowlevel.checkpoint()
        if not self.has_quorum:
            raise NoQuorumError("nobody leads")
        self.told.append(LAYOUT.decode(entry.payload, Offer))
        self.layout.run(entry.payload, Context(1, 1, 0, ME))


@pytest.mark.autojump
async def test_a_node_says_what_it_has_until_the_ledger_knows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run_sync(function: Callable[..., object], *arguments: object) -> object:
        """The virtual clock would jump while a thread works."""
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)
    disk = Disk(tmp_path)
    disk.has_quorum = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(disk.offering.run)
        await trio.sleep(20)
        assert not disk.told
        disk.has_quorum = True
        await trio.sleep(20)
        assert disk.told == [Offer(800, True)]
        await trio.sleep(10 * STEADY_S)
        assert len(disk.told) == 1
        nursery.cancel_scope.cancel()


@pytest.mark.autojump
async def test_only_what_lasts_is_news_but_for_a_full_disk(tmp_path: Path) -> None:
    disk = Disk(tmp_path)
    assert await disk.offering.report()
    disk.free_bytes = 720 * MIB
    for _ in range(20):
        await disk.offering.report()
        await trio.sleep(CHECK_EVERY_S)
    assert len(disk.told) == 1, "a tenth less is none"
    disk.free_bytes = 400 * MIB
    await disk.offering.report()
    disk.free_bytes = 800 * MIB
    await trio.sleep(STEADY_S)
    await disk.offering.report()
    disk.free_bytes = 400 * MIB
    await disk.offering.report()
    assert len(disk.told) == 1, "it was full for a moment only"
    await trio.sleep(STEADY_S)
    await disk.offering.report()
    assert disk.told[1:] == [Offer(400, True)]
    disk.free_bytes = 0
    await disk.offering.report()
    assert disk.told[2:] == [Offer(400, False)], "nothing may be moved here; what is here stays for now"
    disk.free_bytes = 400 * MIB
    await disk.offering.report()
    assert len(disk.told) == 3
    await trio.sleep(STEADY_S)
    await disk.offering.report()
    assert disk.told[3:] == [Offer(400, True)]
