"""A program of its own that has joined a real mesh: it holds the mesh's gossip key and its own, and says what it likes.

And what a daemon tells of those whom it refused.
"""

from __future__ import annotations

import queue
import socket
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import trio

from daemon.cluster.membership import WELCOME, Welcome, trusted_peers
from daemon.secrets.keys import GOSSIP, KeyHolder
from daemon.version import FEATURE_LEVEL
from gossip.encryption import DatagramCipher, GossipKey, KeyRing
from gossip.messages import FetchFacts, MemberFacts, PageFacts, PushPull
from gossip.service import PUSH_PULL
from mesh.names import NodeId
from mesh.peers.join import JoinProfile, join
from mesh.security.identity import Identity, create_identity
from mesh.security.invite import decode_token
from tests.e2e.cluster import Daemon, wait_until
from tests.unit.mesh.nodes import Node, soon

BOOT = (1, b"n" * 8)


def honest(identity: Identity) -> JoinProfile:
    """What a joiner says of itself that nobody objects to."""
    return JoinProfile(
        name="joiner",
        certificate=identity.certificate,
        public_key=identity.public_key,
        zone="",
        provider="",
        labels=(),
        addresses=("127.0.0.1:9",),
        may_vote=False,
        store_id=b"s" * 16,
        boot_counter=BOOT[0],
        boot_nonce=BOOT[1],
        feature_level=FEATURE_LEVEL,
    )


@dataclass(frozen=True, slots=True)
class Insider:
    """A member of which the others know nothing bad yet."""

    node: Node
    seal: DatagramCipher
    members: dict[str, NodeId]  # the others, by name

    async def facts(self, asked: NodeId, subjects: Sequence[NodeId]) -> tuple[MemberFacts, ...]:
        """What a member knows of others, with the signatures that prove it."""
        request = PushPull(FetchFacts(tuple(subjects)))
        reply = await self.node.peers.call(asked, PUSH_PULL, request, deadline=soon())
        assert isinstance(reply.step, PageFacts)
        return reply.step.facts


@asynccontextmanager
async def insider(of: Daemon, folder: Path, *flags: str) -> AsyncIterator[Insider]:
    """Join by an invite of this node, made with these flags, and serve links until the block ends."""
    identity = create_identity(folder / "insider")
    invited = await trio.to_thread.run_sync(of.run, "invite", *flags)
    assert invited.status == 0, invited.err
    answer = await join(decode_token(invited.out.strip()), identity, honest(identity), deadline=soon())
    welcome = WELCOME.decode(answer, Welcome)
    keys = KeyHolder(identity).ring({(key.purpose, key.generation): key for key in welcome.keys}, GOSSIP)
    ring = KeyRing(tuple(GossipKey(generation, key) for generation, key in keys))
    seal = DatagramCipher(ring, me=identity.node_id, boot_counter=BOOT[0], boot_nonce=BOOT[1], is_member=lambda _: True)
    node = Node(identity, welcome.mesh_id)
    node.boot_counter, node.boot_nonce = BOOT
    async with trio.open_nursery() as nursery:
        await node.start(nursery)
        node.knows(*trusted_peers({member.node_id: member for member in welcome.members}, frozenset()))
        for member in welcome.members:
            node.peers.set_addresses(member.node_id, member.addresses)
        others = {member.name: member.node_id for member in welcome.members if member.node_id != node.id}
        yield Insider(node, seal, others)
        nursery.cancel_scope.cancel()


@contextmanager
def calling_member(of: Daemon, folder: Path) -> Iterator[Callable[[], object]]:
    """An `insider` in a thread of its own, which is removed afterwards; gives a way to have it call this node once."""
    joined: queue.SimpleQueue[tuple[Insider, trio.lowlevel.TrioToken] | None] = queue.SimpleQueue()
    done = threading.Event()

    async def stay() -> None:
        async with insider(of, folder) as member:
            joined.put((member, trio.lowlevel.current_trio_token()))
            await trio.to_thread.run_sync(done.wait)

    with ThreadPoolExecutor(1) as thread:
        staying = thread.submit(trio.run, stay)
        staying.add_done_callback(lambda _: joined.put(None))
        try:
            if (found := joined.get()) is None:
                raise AssertionError("nobody could join") from staying.exception()
            member, token = found
            asked = member.members[of.name]
            call = partial(trio.from_thread.run, member.facts, asked, [asked], trio_token=token)
            try:
                call()  # its link stands from here on
                yield call
            finally:
                remove(of, member)
        finally:
            done.set()
    staying.result()


def remove(node: Daemon, member: Insider) -> None:
    name = next(row["name"] for row in node.client.get("/v1/nodes")["nodes"] if row["id"] == member.node.id)
    assert node.run("nodes", "remove", name).status == 0


def send_datagram(node: Daemon, payload: bytes) -> None:
    """To its mesh port, from an address that no member has."""
    host, _, port = node.addresses["mesh"].rpartition(":")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.sendto(payload, (host, int(port)))


def refused(node: Daemon, kind: str) -> int:
    """How often a node says that it has refused this."""
    return int(node.status()["refused"][kind])


def wait_refused(node: Daemon, kind: str, times: int, again: Callable[[], None] = lambda: None) -> None:
    """Until it was refused so often since the start, and there is an event of it.

    Args:
        again: Tries once more. While members get to know each other a node tells of no strangers and no lies.
    """
    wait_until(f"{kind} is refused {times} times", lambda: refused(node, kind) >= times)
    wait_until(f"{kind} is told", lambda: is_told(node, kind) or again())


def is_told(node: Daemon, kind: str) -> bool:
    events = node.client.lines("GET", "/v1/events", query={"follow": 0})
    return f"refused.{kind}" in [event["kind"] for event in events]
