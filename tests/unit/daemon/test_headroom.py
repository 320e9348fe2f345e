"""Who is refused when a node runs short of memory, of disk or of room in the ledger; and that it ends by itself."""

from __future__ import annotations

import errno
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, cast

import pytest
import trio

from consensus.ledger.ledger import Ledger
from daemon.config.home import Home
from daemon.config.limits import NodeLimits, limits_of
from daemon.local.headroom import HAND_OVER_S, LOOK_S, MIB, WATCH_S, DiskUse, Headroom, disk_in_use
from mesh.errors import ExhaustedError, FreecloudError, UnavailableError, UsageError
from mesh.loop.allocator import memory_in_use
from tests.unit.consensus.memory_disk import MemoryDisk
from tests.unit.consensus.test_host import lone_ledger

LIMITS = NodeLimits()
GIB = 1 << 30


@dataclass
class Machine:
    """What a node has in use, as a test says."""

    memory_mib: int = 50
    disk: DiskUse = field(default_factory=lambda: DiskUse(10.0, GIB, MIB))

    def headroom(self) -> Headroom:
        return Headroom(
            LIMITS, memory=lambda: self.memory_mib * MIB, disk=lambda: self.disk, note=lambda kind, text: None
        )

    async def uses(self, percent: float, *, free: int = GIB, ledger_mib: int = 1) -> None:
        self.disk = DiskUse(percent, free, ledger_mib * MIB)
        await trio.sleep(LOOK_S)


def refuses(check: object) -> FreecloudError | None:
    assert callable(check)
    try:
        check()
    except FreecloudError as error:
        return error
    return None


@pytest.mark.autojump
async def test_without_a_descriptor_to_ask_with_memory_is_what_it_was() -> None:
    def ask_in_vain() -> int:
        raise OSError(errno.EMFILE, "Too many open files")

    machine = Machine()
    machine.memory_mib = LIMITS.memory_mib
    headroom = machine.headroom()
    assert headroom.refusal() is not None
    headroom.memory = ask_in_vain
    await trio.sleep(LOOK_S)
    assert headroom.is_tight() and headroom.refusal() is not None


@pytest.mark.autojump
async def test_outsiders_are_refused_while_the_daemon_is_over_its_memory() -> None:
    machine = Machine()
    headroom = machine.headroom()
    assert headroom.refusal() is None
    machine.memory_mib = LIMITS.memory_mib
    await trio.sleep(LOOK_S)
    refused = headroom.refusal()
    assert refused is not None
    assert (refused.status, refused.stable_code) == (503, "limit.memory")
    assert "limits.memory_mib is 512" in refused.why
    assert refuses(headroom.check_addition) is None
    machine.memory_mib = 100
    await trio.sleep(LOOK_S)
    assert headroom.refusal() is None


@pytest.mark.autojump
async def test_a_filling_disk_takes_no_copies_then_no_changes_and_recovers_by_itself() -> None:
    machine = Machine()
    headroom = machine.headroom()
    steps = [(84.0, True, True), (85.0, False, True), (90.0, False, False), (84.0, True, True)]
    for percent, copies, additions in steps:
        await machine.uses(percent)
        assert (refuses(headroom.check_copy) is None) is copies, percent
        assert (refuses(headroom.check_addition) is None) is additions, percent
        assert bool(headroom.warnings()) is not copies
    await machine.uses(90.0)
    refused = refuses(headroom.check_addition)
    assert isinstance(refused, UnavailableError)
    assert refused.stable_code == "limit.disk-mark"
    assert "90% in use, limits.disk_writes_percent is 90" in refused.why
    assert refuses(headroom.check_ledger) is None


@pytest.mark.autojump
async def test_a_large_disk_is_not_short_for_being_nearly_full() -> None:
    machine = Machine()
    headroom = machine.headroom()
    await machine.uses(97.0, free=30 * GIB)
    assert refuses(headroom.check_addition) is None
    assert not headroom.warnings()


@pytest.mark.autojump
async def test_a_large_ledger_is_warned_of_and_then_takes_nothing_more() -> None:
    machine = Machine()
    headroom = machine.headroom()
    await machine.uses(10.0, ledger_mib=256)
    assert refuses(headroom.check_addition) is None
    assert headroom.warnings() == ["the cluster state is large: 256 MiB in use, limits.cluster_state_warn_mib is 256"]
    await machine.uses(10.0, ledger_mib=1024)
    refused = refuses(headroom.check_addition)
    assert isinstance(refused, ExhaustedError)
    assert refused.stable_code == "limit.ledger"
    assert refuses(headroom.check_ledger) is not None


async def test_who_leads_alone_with_a_full_disk_says_so_and_leads_on(tmp_path: Path) -> None:
    tell, told = trio.open_memory_channel[tuple[str, str]](10)
    headroom = Headroom(
        LIMITS,
        memory=lambda: 50 * MIB,
        disk=lambda: DiskUse(96.0, GIB, MIB),
        note=lambda kind, text: tell.send_nowait((kind, text)),
    )
    async with lone_ledger(tmp_path, MemoryDisk()) as ledger, trio.open_nursery() as nursery:
        nursery.start_soon(headroom.watch, ledger)
        with trio.fail_after(HAND_OVER_S + WATCH_S):
            full, leads_on = await told.receive(), await told.receive()
        nursery.cancel_scope.cancel()
    assert full[0] == leads_on[0] == "limit.disk"
    assert full[1].startswith("this node's disk is full")
    assert leads_on[1].startswith("this node's disk is full, but it cannot transfer leadership")


@dataclass
class Follower:
    """A ledger that others lead, until they do not."""

    is_leader: bool = False
    handed_over: int = 0

    async def transfer_leadership(self, *, deadline: float) -> None:
        self.handed_over += 1


@pytest.mark.autojump
async def test_who_is_elected_with_a_disk_that_is_full_already_hands_over_too_and_once() -> None:
    machine, ledger = Machine(disk=DiskUse(96.0, GIB, MIB)), Follower()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(machine.headroom().watch, cast(Ledger, cast(Any, ledger)))
        await trio.sleep(2 * WATCH_S)
        ledger.is_leader = True
        await trio.sleep(3 * WATCH_S)
        assert ledger.handed_over == 1
        await machine.uses(50.0)
        await trio.sleep(2 * WATCH_S)
        await machine.uses(96.0)
        await trio.sleep(2 * WATCH_S)
        assert ledger.handed_over == 2
        nursery.cancel_scope.cancel()


def test_the_figures_are_this_machines(tmp_path: Path) -> None:
    home = Home(tmp_path)
    for folder in (home.log, home.snapshots):
        folder.mkdir()
    (home.log / "1.log").write_bytes(bytes(1000))
    (home.snapshots / "old").write_bytes(bytes(10))
    (home.snapshots / "new").write_bytes(bytes(20))
    use = disk_in_use(home)
    assert use.ledger_bytes == 1020
    assert 0 <= use.used_percent <= 100
    assert memory_in_use() > MIB


def test_an_owner_sets_limits_and_is_told_what_is_none() -> None:
    assert limits_of({"memory_mib": 900}) == NodeLimits(memory_mib=900)
    for table in ({"memory": 1}, {"memory_mib": "1"}, {"memory_mib": 0}, {"disk_writes_percent": 101}, 7):
        with pytest.raises(UsageError, match="limit"):
            limits_of(table)


@pytest.mark.parametrize("full", ["disk", "data disk"])
async def test_each_disk_refuses_only_what_would_be_stored_on_it(full: str) -> None:
    own, data = (96.0, 10.0) if full == "disk" else (10.0, 96.0)
    headroom = Machine(disk=DiskUse(own, GIB, MIB, DiskUse(data, 2 * GIB, 0))).headroom()
    assert f"its {full} is full: 96%" in str(refuses(headroom.check_data_addition))
    assert bool(refuses(headroom.check_addition)) == bool(refuses(headroom.check_copy)) == (full == "disk")
    assert bool(refuses(headroom.check_chunk_copy)) == headroom.is_data_disk_full() == (full == "data disk")
    assert [text.partition(":")[0] for text in headroom.warnings()] == [f"this node's {full} is full"]
    assert headroom.data_use().free_bytes == 2 * GIB
