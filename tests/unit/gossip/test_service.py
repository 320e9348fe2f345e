"""The shell with real sockets, links and keys on the loopback, under a quick profile; every wait is on an event."""

from __future__ import annotations

import random
import socket
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest
import trio

from gossip.encryption import GossipKey, KeyRing
from gossip.events import GossipEvent, Lagged, MemberAlive, MemberDown, MemberLeft, MemberSuspected, RecordChanged
from gossip.link_packets import LINK_PACKET
from gossip.members import MemberState
from gossip.outbox import Exchange, Send
from gossip.profiles import LAN
from gossip.record import first_version
from gossip.service import EXCHANGES_MAX, Gossip, GossipConfig
from gossip.watchers import Watchers
from tests.unit.gossip.network import a_record
from tests.unit.mesh.nodes import Node, make_nodes, running
from tests.unit.mesh.test_bulk_connections import until as poll

QUICK = replace(
    LAN,
    probe_interval_s=0.2,
    probe_timeout_s=0.1,
    urgent_round_s=0.15,
    gossip_interval_s=0.02,
    lost_probe_interval_s=0.2,
    push_pull_interval_s=1.0,
    unknown_down_s=5.0,
    awareness_start=0,
)
KEYS = KeyRing((GossipKey(1, b"k" * 32),))


class WallClock:
    """What the wall shows; a suspended machine's leaps ahead, while its monotonic clock has stood still."""

    def __init__(self) -> None:
        self.slept_ms = 0

    def __call__(self) -> int:
        return time.time_ns() // 1_000_000 + self.slept_ms


@dataclass
class Gossiper:
    node: Node
    gossip: Gossip
    wall: WallClock
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)

    async def run(self, udp: socket.socket, *, task_status: trio.TaskStatus[None]) -> None:
        with self.scope, udp:
            await self.gossip.run(udp, task_status=task_status)

    def stop(self) -> None:
        """As a kill: no goodbye, and the kernel closes the links."""
        self.scope.cancel()
        self.node.stop()


@asynccontextmanager
async def gossiping(
    folder: Path, count: int, *, exchanges_max: int = EXCHANGES_MAX, address: str = ""
) -> AsyncIterator[list[Gossiper]]:
    """Run nodes. With `address`, they all announce it in place of their own."""
    nodes = make_nodes(folder, count)
    gossipers: list[Gossiper] = []
    for node in nodes:
        udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        udp.bind(("127.0.0.1", 0))
        udp.setblocking(False)
        wall = WallClock()
        gossip = Gossip(
            GossipConfig(address or f"127.0.0.1:{udp.getsockname()[1]}", QUICK, exchanges_max=exchanges_max),
            node.identity,
            boot_counter=1,
            boot_nonce=node.boot_nonce,
            keyring=KEYS,
            peers=node.peers,
            rng=random.Random(node.id),
            clock=wall,
        )
        gossip.register(node.server)
        gossipers.append(Gossiper(node, gossip, wall))
        gossipers[-1].udp = udp  # type: ignore[attr-defined]
    async with running(nodes) as nursery:
        for gossiper in gossipers:
            gossiper.gossip.set_members({node.id: node.identity.public_key for node in nodes})
            for other in gossipers:
                gossiper.gossip.set_addresses(other.node.id, (other.gossip.view()[other.node.id].address,))
            await nursery.start(gossiper.run, gossiper.udp)  # type: ignore[attr-defined]
        yield gossipers
        nursery.cancel_scope.cancel()


async def until(observer: Gossiper, condition: Callable[[], bool]) -> None:
    """Wait for events until the condition holds."""
    with observer.gossip.watch() as events, trio.fail_after(30):
        while not condition():
            await events.receive()


async def all_alive(gossipers: list[Gossiper]) -> None:
    for observer in gossipers:
        await until(
            observer,
            lambda o=observer: all(v.state is MemberState.ALIVE for v in o.gossip.view().values()),  # type: ignore[misc]
        )


async def test_a_killed_node_is_seen_down_and_the_story_names_accuser_and_probes(tmp_path: Path) -> None:
    async with gossiping(tmp_path, 3) as gossipers:
        await all_alive(gossipers)
        observer, _, victim = gossipers
        with observer.gossip.watch() as events:
            victim.stop()
            seen: list[GossipEvent] = []
            with trio.fail_after(30):
                while not any(isinstance(event, MemberDown) for event in seen):
                    seen.append(await events.receive())
        assert any(isinstance(event, MemberSuspected) for event in seen)
        assert observer.gossip.view()[victim.node.id].state is MemberState.DOWN
        story = observer.gossip.history(victim.node.id)
        kinds = [line.kind for line in story if line.kind in ("alive", "suspected", "down")]
        assert kinds[-2:] == ["suspected", "down"]
        suspected = next(line for line in reversed(story) if line.kind == "suspected")
        assert suspected.accuser in {gossiper.node.id for gossiper in gossipers[:2]}
        assert "no reply to a ping in" in suspected.probes


async def test_only_so_many_exchanges_are_under_way(tmp_path: Path) -> None:
    async with gossiping(tmp_path, 4, exchanges_max=2) as (asker, *others):
        gossip = asker.gossip
        wanted = tuple(Exchange(other.node.id, ()) for other in others)
        gossip._perform(replace(gossip._swim.take_output(), exchanges=wanted))
        assert gossip._exchanges == 2
        assert gossip.statistics().exchanges_deferred >= 1
        await all_alive([asker, *others])


@pytest.mark.real_time
async def test_who_wakes_from_a_suspend_calls_nobody_dead_for_what_it_heard_before(tmp_path: Path) -> None:
    """The time of the suspect was over at the very moment of waking: its objection may lie unread."""
    async with gossiping(tmp_path, 2) as gossipers:
        await all_alive(gossipers)
        observer, victim = gossipers
        with observer.gossip.watch() as events, trio.fail_after(30):
            victim.stop()
            while not isinstance(await events.receive(), MemberSuspected):
                pass
            due = observer.gossip._swim._suspicion_handler.next_deadline()
            woken_at = due + 0.01  # the extra time counts from `due`, also if this process gets the CPU back later
            observer.wall.slept_ms = 3_600_000
            time.sleep(max(0.0, woken_at - trio.current_time()))  # the loop stands still, as all of the machine
            while not isinstance(await events.receive(), MemberDown):
                pass
        assert trio.current_time() - woken_at > QUICK.probe_interval_s


async def test_a_published_record_reaches_the_others_signed_and_numbered(tmp_path: Path) -> None:
    async with gossiping(tmp_path, 3) as gossipers:
        await all_alive(gossipers)
        teller, hearer = gossipers[0], gossipers[2]
        with hearer.gossip.watch() as events, trio.fail_after(30):
            teller.gossip.publish(a_record("x", node_id=teller.node.id, name="teller"))
            async for event in events:
                if isinstance(event, RecordChanged) and event.node_id == teller.node.id:
                    break
        record = hearer.gossip.view()[teller.node.id].record
        assert record is not None
        number = first_version(teller.node.boot_nonce)
        assert (record.name, record.boot_counter, record.version) == ("teller", 1, number)


async def test_leaving_is_told_before_leave_returns(tmp_path: Path) -> None:
    async with gossiping(tmp_path, 3) as gossipers:
        await all_alive(gossipers)
        leaver = gossipers[1]
        with gossipers[0].gossip.watch() as events, trio.fail_after(30):
            await leaver.gossip.leave(trio.current_time() + 10)
            leaver.stop()
            async for event in events:
                assert not isinstance(event, MemberSuspected | MemberDown)
                if isinstance(event, MemberLeft):
                    break


@pytest.mark.autojump
async def test_members_under_different_keys_still_meet_over_links(tmp_path: Path) -> None:
    """A key that has not reached everybody yet must not look like deaths."""
    # In real time a short stall fails a probe over a link, and the suspect, who reads no datagram, hears of it late.
    async with gossiping(tmp_path, 3) as gossipers:
        await all_alive(gossipers)
        odd = gossipers[0]
        odd.gossip.set_keyring(KeyRing((GossipKey(9, b"o" * 32),)))
        with odd.gossip.watch() as events, trio.move_on_after(2):
            async for event in events:
                assert not isinstance(event, MemberDown)
        assert gossipers[1].gossip.statistics().cipher.refused_key > 0


async def test_nodes_that_announce_one_address_meet_over_links_and_send_no_datagram(tmp_path: Path) -> None:
    async with gossiping(tmp_path, 3, address="127.0.0.1:6700") as gossipers:
        await all_alive(gossipers)
        with gossipers[0].gossip.watch() as events, trio.fail_after(30):
            await gossipers[1].gossip.leave(trio.current_time() + 10)
            while not isinstance(await events.receive(), MemberLeft):
                pass
        assert gossipers[0].node.server._served[LINK_PACKET.name] > 0
        assert [each.gossip.statistics().datagrams.sent for each in gossipers] == [0, 0, 0]


async def test_a_datagram_that_returns_to_its_sender_is_not_counted_as_refused(tmp_path: Path) -> None:
    async with gossiping(tmp_path, 1) as (alone,):
        gossip = alone.gossip
        assert gossip._send(trio.current_time(), Send(alone.node.id, gossip.view()[alone.node.id].address, b"x"))
        await poll(lambda: gossip.statistics().datagrams.received > 0)
        assert (gossip.statistics().undecodable, gossip.statistics().cipher.refused_sender) == (0, 0)


async def test_a_slow_watcher_gets_one_lagged_and_then_goes_on() -> None:
    watchers = Watchers(queue_max=2)
    with watchers.watch() as events:
        for incarnation in range(5):
            watchers.publish(MemberAlive(a_record("x").node_id, incarnation))
        first = [events.receive_nowait() for _ in range(2)]
        watchers.publish(MemberAlive(a_record("x").node_id, 9))
        rest = [events.receive_nowait() for _ in range(2)]
    assert [event.incarnation for event in first if isinstance(event, MemberAlive)] == [0, 1]
    assert isinstance(rest[0], Lagged)
    assert isinstance(rest[1], MemberAlive) and rest[1].incarnation == 9
