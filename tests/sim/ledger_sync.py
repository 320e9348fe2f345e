"""Passes the members, their boots and the mesh's keys from a simulated node's ledger to its gossip.

It follows `daemon/cluster/ledger_sync.py`. Key shares are not really encrypted here: exactly the nodes with which a
generation is shared derive its key from the ledger's record.
"""

from __future__ import annotations

import hashlib

from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import KeyGeneration
from gossip.encryption import GossipKey, KeyRing
from mesh.names import NodeId
from tests.sim.gossiping import Gossiping


class InStep:
    """Carries one node's ledger to its gossip."""

    def __init__(self, me: NodeId, gossip: Gossiping) -> None:
        self._me = me
        self._gossip = gossip
        self._members: dict[NodeId, tuple[bytes, int, bytes]] = {}
        self._keys: tuple[tuple[int, int], ...] = ()

    def apply(self, state: LedgerState) -> None:
        """The ledger is as it is now."""
        members = {
            known: (member.public_key, member.boot.counter, member.boot.nonce)
            for known, member in state.active_members().items()
        }
        keys = tuple((key.generation, key.created_ms) for key in state.keys.values())
        if (members, keys) == (self._members, self._keys) or not members:
            return
        if members.keys() != self._members.keys():
            self._gossip.set_members({known: public_key for known, (public_key, _, _) in members.items()})
        self._members, self._keys = members, keys
        self._gossip.set_starts({known: (counter, nonce) for known, (_, counter, nonce) in members.items()})
        self._gossip.set_keyring(ring_of(state, self._me))


def ring_of(state: LedgerState, me: NodeId) -> KeyRing:
    """The gossip keys that are shared with this node, newest first."""
    found = [
        key
        for (purpose, _), key in state.keys.items()
        if purpose == "gossip" and any(share.node_id == me for share in key.shares)
    ]
    return KeyRing(tuple(_opened(key) for key in sorted(found, key=lambda key: -key.generation)))


def _opened(key: KeyGeneration) -> GossipKey:
    """Two epochs may count the same generation: the time of its making tells them apart."""
    words = f"{key.generation} of {key.created_ms}".encode()
    return GossipKey(key.generation, hashlib.blake2b(words, digest_size=32, person=b"sim-gossip-key").digest())
