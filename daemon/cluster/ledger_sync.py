"""Propagates the cluster state to the trust store, gossip's members and keys, the address book and the mesh file.

This module makes no membership decisions; it only passes on those that Raft has committed.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

import trio

from consensus.ledger.ledger import Ledger
from consensus.ledger.records import Member, MemberStatus
from consensus.log.disk import NoSpace
from consensus.replica.epochs import epoch_number, term_in_epoch
from daemon.base.changes import ChangeSignal
from daemon.cluster.discovery.address_book import AddressBook, has_moved
from daemon.cluster.fencing import FencingCheck
from daemon.cluster.membership import MeshFile, own_shares, save_mesh_file, trusted_peers
from daemon.config.config import Config, is_loopback
from daemon.config.home import Home
from daemon.local.events import EventLog
from daemon.local.refusals import Refusals
from daemon.secrets.keys import GOSSIP, KeyHolder
from gossip.encryption import GossipKey, KeyRing
from gossip.events import (
    GossipEvent,
    HeardAt,
    Lagged,
    LocalPause,
    MemberAlive,
    MemberDown,
    MemberLeft,
    MemberSuspected,
    RecordChanged,
)
from gossip.service import Gossip
from mesh.errors import FreecloudError
from mesh.names import MeshId, NodeId, Role
from mesh.peers.peers import LinkOpened, Peers
from mesh.security.identity import Identity
from mesh.security.trust import TrustStore
from mesh.transports.address import is_url
from mesh.transports.kinds import Transport


class LedgerSync:
    """Keeps this node's connections, gossip and saved member list in step with the ledger (the Raft cluster state).

    It also learns the members' current addresses from gossip.
    """

    def __init__(
        self,
        *,
        identity: Identity,
        home: Home,
        trust: TrustStore,
        peers: Peers,
        gossip: Gossip,
        ledger: Ledger,
        keys: KeyHolder,
        events: EventLog,
        refusals: Refusals,
        change_signal: ChangeSignal,
        fencing: FencingCheck,
        stop_with: Callable[[FreecloudError], None],
        learned: dict[NodeId, str] | None = None,
    ) -> None:
        self._identity = identity
        self._home = home
        self._trust = trust
        self._peers = peers
        self._gossip = gossip
        self._ledger = ledger
        self._keys = keys
        self._events = events
        self._refusals = refusals
        self._change_signal = change_signal
        self._fencing = fencing
        self._stop_with = stop_with
        self._ring: tuple[tuple[int, bytes], ...] = ()
        self._known: dict[NodeId, MemberStatus] = {}
        self.addresses = AddressBook(self._set_addresses, learned)
        self._leader: NodeId | None = None
        self._saved: MeshFile | None = None

    async def follow_ledger(self) -> None:
        """Call `apply` after every change of the cluster state, until cancelled."""
        async with self._ledger.watch() as changes:
            self.apply()
            async for _ in changes:
                self.apply()

    def apply(self) -> None:
        """Update the trust store, gossip and addresses from the cluster state, or stop this node if it is fenced."""
        state = self._ledger.state
        members = state.active_members()
        fenced = self._fencing.check_member(state.members.get(self._identity.node_id))
        if fenced is not None:
            self._events.add("node.fenced", str(fenced))
            self._stop_with(fenced)
            return
        if members:
            removed = [one.certificate for one in state.members.values() if one.status is MemberStatus.REMOVED]
            gone = self._trust.update(trusted_peers(members, frozenset(self._ledger.quorum().voters)), removed)
            if gone:
                self._refusals.add("removed", len(gone & self._peers.linked()))
                self._peers.trust_changed()
            trusted = {node_id: member for node_id, member in members.items() if member.trusted}
            self._gossip.set_members({node_id: member.public_key for node_id, member in trusted.items()})
            boots = {node_id: (member.boot.counter, member.boot.nonce) for node_id, member in trusted.items()}
            self._gossip.set_boots(boots)
            self.addresses.keep_only(members)
            for member in members.values():
                self.addresses.set_recorded(member.node_id, member.addresses)
            self._rotate()
            self._note_changes()
        self._change_signal.notify()

    async def keep_mesh_file(self) -> None:
        """Keep the mesh file up to date. This is a separate task, so that links and heartbeats never wait for disk."""
        async with self._ledger.watch() as changes:
            await self._save()
            async for _ in changes:
                await self._save()

    async def follow_gossip(self) -> None:
        """Learn addresses from records, datagrams and links, and log changes of members' states as events."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_links)
            with self._gossip.watch() as changes:
                async for event in changes:
                    self._handle_gossip(event)
                    self._change_signal.notify()

    async def _follow_links(self) -> None:
        """Learn trusted members' addresses from their link handshakes, which works without a quorum."""
        with self._peers.watch_links() as links:
            async for event in links:
                if isinstance(event, LinkOpened) and self._trust.role_ok(event.node_id, Role.TRUSTED):
                    self.addresses.set_announced(event.node_id, event.hello.addresses)
                    self._ledger.note_epoch(event.hello.epoch)

    async def search_lan(self, config: Config, mesh_id: MeshId, listen: str, known: Iterable[Member]) -> None:
        """Look for missing members by mDNS. `known` lists the last boot's members, for an empty cluster state."""
        if not config.network.mdns or config.hosted or is_loopback(listen) or is_loopback(config.advertise or listen):
            return
        from daemon.cluster.discovery.lan import LanDiscovery

        for member in known if not self._ledger.state.members else ():
            self.addresses.set_recorded(member.node_id, member.addresses)
        me = self._identity.node_id
        await LanDiscovery(
            me,
            mesh_id,
            listen,
            self._peers,
            self._gossip,
            hint=self._hint_from_lan,
            has_moved=lambda: has_moved(self._ledger.state.members.get(me), config.advertise or listen),
            log=lambda text: self._events.add("node.discovery", text),
        ).run()

    def _hint_from_lan(self, node_id: NodeId, address: str) -> None:
        if self._hint(node_id, address):
            self._events.add("node.discovery", f"found {self._name(node_id)} at {address} on the LAN")

    def _hint(self, node_id: NodeId, address: str) -> bool:
        """Dial a member at a discovered address, unless it has a TCP link. Return whether the address was added."""
        is_new = self._peers.transport_of(node_id) is not Transport.TCP and self.addresses.add_hint(node_id, address)
        if is_new:
            self._peers.peer_seen(node_id)
            self._peers.connect_soon(node_id)
        return is_new

    def _handle_gossip(self, event: GossipEvent) -> None:
        match event:
            case MemberAlive(node_id=node_id):
                self._events.add("node.alive", f"{self._name(node_id)} is alive")
            case MemberSuspected(node_id=node_id):
                self._events.add("node.suspected", f"{self._name(node_id)} is not responding")
            case MemberDown(node_id=node_id):
                self._events.add("node.down", f"{self._name(node_id)} is down")
            case MemberLeft(node_id=node_id):
                self._events.add("node.left", f"{self._name(node_id)} left")
            case LocalPause(seconds=seconds):
                self._events.add("node.stood-still", f"this node was paused or stalled for {seconds:.0f} s")
            case HeardAt(node_id=node_id, address=address):
                self._hint(node_id, address)
            case RecordChanged(node_id=node_id):
                view = self._gossip.view().get(node_id)
                if view is not None and view.record is not None and node_id != self._identity.node_id:
                    self.addresses.set_announced(node_id, view.record.mesh_addresses)
            case Lagged():
                for node_id, view in self._gossip.view().items():
                    if view.record is not None and node_id != self._identity.node_id:
                        self.addresses.set_announced(node_id, view.record.mesh_addresses)

    def _set_addresses(self, node_id: NodeId, addresses: tuple[str, ...]) -> None:
        if node_id != self._identity.node_id:
            self._peers.set_addresses(node_id, addresses)
            self._gossip.set_addresses(node_id, tuple(each for each in addresses if not is_url(each)))

    def _rotate(self) -> None:
        ring = self._keys.ring(self._ledger.state.keys, GOSSIP)
        if ring and ring != self._ring:  # after a recovery one generation may have another key
            self._ring = ring
            self._gossip.set_keyring(KeyRing(tuple(GossipKey(generation, key) for generation, key in ring)))

    def _note_changes(self) -> None:
        members = self._ledger.state.members
        for member in members.values():
            before = self._known.get(member.node_id)
            if before is not member.status:
                self._known[member.node_id] = member.status
                if before is None:
                    self._refusals.newcomer()
                else:
                    self._events.add(f"member.{member.status.value}", f"{member.name} is {member.status.value}")
        leader = self._ledger.leader
        if leader != self._leader:
            self._leader = leader
            if leader is None:
                self._events.add("leader.lost", "the mesh has no leader")
            else:
                status = self._ledger.status()
                term = term_in_epoch(status.term)  # 0 on a node that follows the log but does not vote yet
                when = f"epoch {epoch_number(status.epoch)}" + (f", term {term}" if term else "")
                self._events.add("leader.elected", f"{self._name(leader)} is the leader ({when})")

    async def _save(self) -> None:
        """Write the mesh file if its content, such as the members or their addresses, has changed."""
        state = self._ledger.state
        active = state.active_members()
        me = active.get(self._identity.node_id)
        if state.mesh is None or me is None:
            return
        members = tuple(member for _, member in sorted(active.items()))
        keys = own_shares(state.keys.values(), self._identity.node_id)
        content = MeshFile(state.mesh.mesh_id, state.mesh.epoch, False, me.name, members, keys)
        if content != self._saved:
            try:
                await trio.to_thread.run_sync(save_mesh_file, self._home.mesh, content)
            except NoSpace:
                return  # the old file still lists members to dial; the next change retries the write
            self._saved = content

    def _name(self, node_id: NodeId) -> str:
        """Return a member's name. Fall back to the trust store, because the cluster state may be empty at startup."""
        known = self._ledger.state.members.get(node_id) or self._trust.get(node_id)
        return known.name if known else node_id[:8]
