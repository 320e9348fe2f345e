"""A member that was let in and turned: it holds the mesh's gossip key, and lies, repeats, asks for too much, and stays.

It is a program of its own among real daemons: nothing in it ends when it is told that it was removed.
"""

from __future__ import annotations

import shutil
import socket
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from daemon.config.home import Home
from gossip.messages import (
    GOSSIP,
    Claim,
    Dead,
    MemberFacts,
    PushFacts,
    PushPull,
    Rumour,
    Statement,
    Suspect,
    WirePacket,
)
from gossip.service import PUSH_PULL
from mesh.errors import FreecloudError, RefusedError, UnreachableError
from mesh.names import NodeId, Role
from mesh.peers.join import join
from mesh.rpc.server import CallType, Method, Priority
from mesh.security.identity import Identity, _self_signed, _to_pem
from mesh.security.invite import decode_token
from scheduler.ingress.upstreams import ROUND_KIND, TUNNEL_KIND
from scheduler.runtimes.messages import RUNTIME, TunnelRound, TunnelTo
from tests.acceptance.test_authorization import talk
from tests.e2e.cluster import Cluster, Daemon, wait_until
from tests.e2e.insider import Insider, honest, insider, refused, remove, send_datagram, wait_refused
from tests.sim.lies import SEEN
from tests.unit.mesh.nodes import next_event, soon

pytestmark = pytest.mark.nightly

UNDECLARED = Method("ledger.give-me-all", Rumour, Rumour, GOSSIP, Role.ANYONE, Priority.CONTROL, CallType.UNARY)

FOUR_BILLION = b"\xdd\xff\xff\xff\xff"
"""The beginning of a list of so many, in msgpack."""


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    made = Cluster(folder)
    try:
        pids = [node.pid for node in made.start(2)]
        yield made
        assert [node.pid for node in made.nodes] == pids, "both daemons still run"
        for node in made.nodes:
            log = Home(node.home).daemon_log.read_text()
            assert "Traceback" not in log, log
    finally:
        made.stop()
        shutil.rmtree(folder, ignore_errors=True)


async def waits(*arguments: Any) -> None:
    """`wait_refused`, while the member goes on."""
    await trio.to_thread.run_sync(wait_refused, *arguments)


def gossip(member: Insider, *statements: Statement) -> bytes:
    """A datagram of this member."""
    packet = WirePacket(1, 0, 0, Rumour(), tuple(GOSSIP.encode(each) for each in statements))
    return member.seal.encrypt(0.0, GOSSIP.encode(packet))


async def test_a_recorded_datagram_opens_once_and_one_that_claims_too_much_never(mesh: Cluster, tmp_path: Path) -> None:
    node = mesh.nodes[0]
    replays, broken = refused(node, "replay"), refused(node, "datagram")
    async with insider(node, tmp_path) as member:
        recorded = gossip(member)
        for _ in range(3):
            send_datagram(node, recorded)
        await waits(node, "replay", replays + 2)
        send_datagram(node, member.seal.encrypt(0.0, FOUR_BILLION))
        await waits(node, "datagram", broken + 1)
        assert refused(node, "replay") == replays + 2


async def test_what_a_liar_says_in_others_names_is_refused_and_its_own_word_is_objected_to(
    mesh: Cluster, tmp_path: Path
) -> None:
    node, other = mesh.nodes
    before, truth = refused(node, "statement"), row_of(node, other)
    async with insider(node, tmp_path) as member:
        asked, subject = member.members[node.name], member.members[other.name]
        (facts,) = await member.facts(asked, [subject])
        assert isinstance(facts.statement, Claim) and facts.record is not None
        body = replace(facts.statement.body, incarnation=facts.statement.body.incarnation + 1, address="there:1")
        forged = Claim(body, bytes(64))
        for lie in (forged, Suspect(forged, member.node.id, SEEN), Dead(forged, member.node.id)):
            send_datagram(node, gossip(member, lie))
        record = replace(facts.record, version=facts.record.version + 1)
        push = PushPull(PushFacts((MemberFacts(subject, None, record),)))
        await member.node.peers.call(asked, PUSH_PULL, push, deadline=soon())
        await waits(node, "statement", before + 4, lambda: send_datagram(node, gossip(member, forged)))
        assert row_of(node, other) == truth

        objections = refused(other, "accusation")
        send_datagram(node, gossip(member, Dead(facts.statement, member.node.id)))
        told = await trio.to_thread.run_sync(wait_until, "it objected", lambda: objection(node, other))
        assert "joiner" in told, "the accuser is named"
        await waits(other, "accusation", objections + 1)


def row_of(node: Daemon, other: Daemon) -> dict[str, Any]:
    """What everybody is told of a member."""
    row = node.client.get(f"/v1/nodes/{other.name}")
    return {key: row[key] for key in ("state", "addresses")}


def objection(node: Daemon, other: Daemon) -> str:
    """The story of a member that is alive again after it was called dead."""
    if row_of(node, other)["state"] != "alive":
        return ""
    story = node.client.get(f"/v1/nodes/{other.name}/why")["story"]
    return str(story) if any("reported itself alive" in str(line) for line in story) else ""


async def test_a_tunnel_leads_to_a_replica_or_nowhere(mesh: Cluster, tmp_path: Path) -> None:
    """Neither to what listens on the node itself, nor to what only the node can reach."""
    node = mesh.nodes[0]
    async with insider(node, tmp_path) as member:
        with socket.create_server(("127.0.0.1", 0)) as private:
            private.setblocking(False)
            address = f"127.0.0.1:{private.getsockname()[1]}"
            straight = TunnelTo(address, 1)
            for kind, header in (
                (TUNNEL_KIND, straight),
                (ROUND_KIND, TunnelRound(member.members[node.name], straight)),
                (ROUND_KIND, TunnelRound(NodeId(address), straight)),
            ):
                with pytest.raises(FreecloudError):
                    await member.node.peers.open_tunnel(
                        member.members[node.name], kind, RUNTIME.encode(header), deadline=soon()
                    )
            with pytest.raises(BlockingIOError):
                private.accept()


async def test_a_removed_key_has_no_link_at_once_and_comes_back_under_no_certificate(
    mesh: Cluster, tmp_path: Path
) -> None:
    node = mesh.nodes[0]
    removed, methods = refused(node, "removed"), refused(node, "method")
    async with insider(node, tmp_path) as member:
        asked, peers = member.members[node.name], member.node.peers
        with pytest.raises(RefusedError):
            await peers.call(asked, UNDECLARED, Rumour(), deadline=soon())
        await waits(node, "method", methods + 1)
        with peers.watch_links() as links:
            await trio.to_thread.run_sync(remove, node, member)
            while peers.linked():
                await next_event(links)
        await waits(node, "removed", removed + 1)
        peers.peer_seen(asked)
        with pytest.raises(UnreachableError):
            await member.facts(asked, [asked])

        again = renewed(member.node.identity, tmp_path / "renewed.pem")
        heard = await trio.to_thread.run_sync(
            lambda: talk(node.addresses["mesh"], "freecloud-mesh/1", pem=again.pem_path, words=bytes(64))
        )
        assert heard == b""
        invite = await trio.to_thread.run_sync(node.run, "invite")
        with pytest.raises(RefusedError) as refusal:
            await join(decode_token(invite.out.strip()), again, honest(again), deadline=soon())
        assert refusal.value.stable_code == "invite.removed"


def renewed(identity: Identity, path: Path) -> Identity:
    """Another certificate of the same key."""
    certificate = _self_signed(identity._signing_key, identity.node_id)
    assert certificate != identity.certificate
    path.write_text(_to_pem(certificate, bytes(identity._signing_key)))
    return replace(identity, certificate=certificate, pem_path=path)
