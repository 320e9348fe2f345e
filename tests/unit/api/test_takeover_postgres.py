"""The choice between the copy of PostgreSQL and its archive in a takeover. Doubles stand for the disk and the store."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio

from consensus.ledger.features.postgres_records import Origin, Server
from consensus.ledger.features.replica_sets import Member
from daemon.api.takeover import postgres
from daemon.cluster.sync_times import Synced
from scheduler.postgres.archive import SEGMENT_BYTES, Base, History, Replay

PRIMARY, OWN = Member("1" * 16, "main"), Member("2" * 16, "second")
ARCHIVE = Replay(Base(1, 1000, 1, 2, 2), History(), last=5, until_ms=5000, is_open=False)


@pytest.mark.parametrize("is_behind", [True, False], ids=["former replica", "new copy"])
@pytest.mark.parametrize(
    ("segment", "replay", "origin"),
    [
        (7, ARCHIVE, Origin.EXISTING),
        (4, ARCHIVE, Origin.ARCHIVE),
        (4, None, Origin.EXISTING),
        (None, ARCHIVE, Origin.ARCHIVE),
        (None, None, None),
    ],
    ids=["newer copy", "older copy", "no archive", "incomplete copy", "neither"],
)
def test_the_newer_of_a_complete_copy_and_the_archive_is_chosen(monkeypatch, is_behind, segment, replay, origin):
    async def inspect_here(*_: object) -> SimpleNamespace:
        return SimpleNamespace(wal_ends=[] if segment is None else [(OWN.id, 1, segment * SEGMENT_BYTES)])

    async def complete_replay(*_: object) -> Replay | None:
        return replay

    monkeypatch.setattr(postgres, "inspect_here", inspect_here)
    monkeypatch.setattr(postgres, "_complete_replay", complete_replay)
    services = SimpleNamespace(
        postgres=SimpleNamespace(node=SimpleNamespace(report=lambda: SimpleNamespace(unfit=""), context=None)),
        identity=SimpleNamespace(node_id=OWN.node),
        sync_times=SimpleNamespace(synced=Synced()),
        ledger=SimpleNamespace(state=SimpleNamespace(postgres=SimpleNamespace(retired=()))),
    )
    server = Server("0" * 16, "linux-64", (), (PRIMARY,), OWN, origin=Origin.EXISTING, is_behind=is_behind)
    choice = trio.run(postgres.choose, services, server)
    assert (choice.member and choice.origin) == origin
    assert (choice.member == OWN) == (origin is Origin.EXISTING)
