"""What a node says of itself, told through a real gossip."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import trio

from consensus.ledger.ledger import Ledger
from consensus.ledger.records import App, Release, ReleaseState
from daemon.cluster.own_record import BUNDLES_MAX, OwnRecord, load_to_publish
from daemon.config.config import Config
from gossip.record import ReplicaHealth, ReplicaPressure, ReplicaReport
from mesh.names import NodeId
from scheduler.agent import usage
from scheduler.bundles.bundles import SHORT_HEX, BundleStore
from tests.unit.gossip.test_service import gossiping
from tests.unit.scheduler.test_pressure import ReplicaDouble


@dataclass
class Facts:
    """As much of a ledger, and of a store of bundles, as is asked."""

    leader: NodeId | None = None
    applied: int = 1
    mesh: SimpleNamespace | None = None
    members: dict[NodeId, object] = field(default_factory=dict)
    apps: dict[str, App] = field(default_factory=dict)
    releases: dict[tuple[str, int], Release] = field(default_factory=dict)
    volumes: SimpleNamespace = field(default_factory=lambda: SimpleNamespace(apps={}))
    bundles: tuple[str, ...] = ()

    @property
    def state(self) -> Facts:
        return self

    def list(self) -> tuple[str, ...]:
        return self.bundles


def a_report(number: int) -> ReplicaReport:
    return ReplicaReport(f"web-{number}", "web", 1, number, ReplicaHealth.HEALTHY, 40_000 + number, 0, "")


async def test_a_node_with_more_replicas_than_a_record_can_tell_of_goes_on(tmp_path: Path) -> None:
    running = [200]
    noted, told = trio.Event(), list[str]()

    def note(kind: str, text: str) -> None:
        told.append(kind)
        noted.set()

    async with gossiping(tmp_path, 1) as (only,), trio.open_nursery() as nursery:
        own = OwnRecord(
            Config(tmp_path, "n1"),
            only.node.id,
            1,
            {"mesh": "127.0.0.1:1", "ingress": "127.0.0.1:3", "http": "127.0.0.1:2"},
            "none",
            gossip=only.gossip,
            ledger=cast(Ledger, cast(Any, Facts())),
            bundles=cast(BundleStore, cast(Any, Facts())),
            reports=lambda: tuple(a_report(number) for number in range(running[0])),
            note=note,
        )
        with only.gossip.watch() as events, trio.fail_after(30):
            nursery.start_soon(own.run)
            await noted.wait()
            running[0] = 1
            own.changed()
            await events.receive()
        assert (told, own.too_large) == (["record.too-large"], 1)
        record = only.gossip.view()[only.node.id].record
        assert record is not None
        assert len(record.replicas) == 1
        nursery.cancel_scope.cancel()


async def test_of_many_sources_those_that_apps_need_are_told(tmp_path: Path) -> None:
    """All releases of an app are kept for a rollback; a copy that nobody hears of is made again and again."""
    old = tuple(f"{number:02x}".ljust(64, "0") for number in range(100))
    current, stable = "f" * 64, "e" * 64
    facts = Facts(
        apps={"web": App("web", 102, 101, 1, ReleaseState.ROLLING, "", 0, 1)},
        releases={
            ("web", number): Release("web", number, bundle, 1, b"", "", 0, ())
            for number, bundle in enumerate((*old, stable, current), 1)
        },
        bundles=(*old, stable, current),
    )
    async with gossiping(tmp_path, 1) as (only,), trio.open_nursery() as nursery:
        own = OwnRecord(
            Config(tmp_path, "n1"),
            only.node.id,
            1,
            {"mesh": "127.0.0.1:1", "ingress": "127.0.0.1:3", "http": "127.0.0.1:2"},
            "none",
            gossip=only.gossip,
            ledger=cast(Ledger, cast(Any, facts)),
            bundles=cast(BundleStore, cast(Any, facts)),
            reports=tuple,
            note=lambda kind, text: None,
        )
        with only.gossip.watch() as events, trio.fail_after(30):
            nursery.start_soon(own.run)
            await events.receive()
        record = only.gossip.view()[only.node.id].record
        assert record is not None
        assert len(record.bundles) == BUNDLES_MAX
        assert {current[:SHORT_HEX], stable[:SHORT_HEX]} <= set(record.bundles)
        nursery.cancel_scope.cancel()


def test_a_machine_that_comes_to_rest_tells_it_in_a_few_words() -> None:
    told = [load_to_publish(260.0, None)]
    for percent in range(100, -1, -1):
        told.append(load_to_publish(percent, told[-1]))
    assert sorted(set(told), reverse=True) == [100, 80, 60, 40, 20, 0]


async def test_pressure_and_bounded_conditions_are_sent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(usage, "read_usage", lambda run: (0.0, 99))
    async with gossiping(tmp_path, 1) as (only,), trio.open_nursery() as nursery:
        own = OwnRecord(
            Config(tmp_path, "n1"),
            only.node.id,
            1,
            {"mesh": "127.0.0.1:1", "ingress": "127.0.0.1:3", "http": "127.0.0.1:2"},
            "none",
            gossip=only.gossip,
            ledger=cast(Ledger, cast(Any, Facts())),
            bundles=cast(BundleStore, cast(Any, Facts())),
            reports=lambda: (a_report(1),),
            note=lambda kind, text: None,
            replicas=lambda: [cast(Any, ReplicaDouble("web-1"))],
        )
        own.set_conditions(["é" * 100, *map(str, range(30))])
        with only.gossip.watch() as events, trio.fail_after(30):
            nursery.start_soon(own.run)
            await events.receive()
        record = only.gossip.view()[only.node.id].record
        nursery.cancel_scope.cancel()
    assert record is not None
    assert record.pressures == (ReplicaPressure("web-1", 0, 95),)
    assert record.conditions == ("é" * 48, *map(str, range(15)))
