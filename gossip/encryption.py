"""Encryption of gossip datagrams, with a rotating key ring and a replay window per sender.

The ring's first key encrypts, and any of its keys decrypts. The format:

    byte     content
    0        format (1)
    1..4     generation of the key
    5..20    sender (the 128 bits of its node id)
    21..28   the sender's boot counter
    29..36   the sender's boot nonce
    37..44   counter of the datagram
    45..     AES-256-GCM ciphertext and tag; the first 45 bytes are its AAD

A separate AES key is derived for each (mesh key, sender, boot counter, boot nonce), and the counter is the GCM nonce.
So no key and nonce pair repeats, although all nodes share the ring and none stores the datagram counter on disk.

Any holder of a mesh key can impersonate any sender, and a removed member still has the key that was newest at its
removal. Downgrades are therefore rejected: once a member has used a newer key, datagrams in its name under an older key
are dropped for as long as the ring holds both.

Source: SP 800-38D §8.2.1 (deterministic nonces); the window of RFC 6479.
"""

from __future__ import annotations

import base64
import hashlib
import struct
from collections.abc import Callable, Mapping
from dataclasses import field

from nacl.exceptions import CryptoError

from mesh.dataclass import dataclass
from mesh.errors import FailedError, ProtocolError
from mesh.names import NodeId, base32
from mesh.security.aes import LightGcm

FORMAT = 1
_HEADER = struct.Struct(">BI16sQ8sQ")
HEADER_BYTES = _HEADER.size
ENCRYPTION_OVERHEAD_BYTES = HEADER_BYTES + 16

WINDOW_BITS = 1024
"""Size of the replay window, in datagrams. At 5,000 per second it tolerates 0.2 s of reordering."""

QUIET_S = 30.0
"""How long a sender's current boot must be silent before a datagram with a lower boot counter is accepted.

A node returns from a disk wipe with a lower counter, but a replay from an earlier boot must not displace the live one.
The wait is skipped once the cluster state records the new boot.
"""

ROTATION_GRACE_S = 5.0
"""Delay before a new key is used to encrypt, so that Raft can deliver it to all nodes. It decrypts immediately."""


@dataclass(frozen=True, slots=True)
class GossipKey:
    generation: int
    key: bytes  # 32 bytes


@dataclass(frozen=True, slots=True)
class KeyRing:
    """The mesh's gossip keys, newest first. The first encrypts, and any of them decrypts."""

    keys: tuple[GossipKey, ...]  # generations are distinct

    def get(self, generation: int) -> GossipKey | None:
        return next((key for key in self.keys if key.generation == generation), None)


@dataclass(slots=True)
class _Window:
    """A sliding window of the datagram counters received from one run of a sender, used to reject replays.

    Bit n of `seen` is set if counter `newest` - n was received.
    """

    newest: int = -1
    seen: int = 0

    def is_fresh(self, counter: int) -> bool:
        if counter > self.newest:
            return True
        behind = self.newest - counter
        return behind < WINDOW_BITS and not self.seen >> behind & 1

    def mark_seen(self, counter: int) -> None:
        if counter > self.newest:
            shift = counter - self.newest
            self.seen = (self.seen << shift if shift < WINDOW_BITS else 0) | 1
            self.seen &= (1 << WINDOW_BITS) - 1
            self.newest = counter
        else:
            self.seen |= 1 << self.newest - counter


_Boot = tuple[int, bytes]
"""Identifies one boot of a node: (boot counter, boot nonce as it appears in the header)."""

FORMER_MAX = 8
"""Number of superseded boots remembered per sender, to reject replays from them."""


@dataclass(slots=True)
class _Sender:
    """The decryption state for one run of a peer's process: a cipher and a replay window per gossip key."""

    boot: _Boot
    heard_at: float
    windows: dict[int, _Window] = field(default_factory=dict)  # keyed by key generation, like `ciphers`
    ciphers: dict[int, LightGcm] = field(default_factory=dict)

    @property
    def generation(self) -> int:
        """The generation (rotation number) of the newest gossip key that this sender has used."""
        return max(self.windows, default=0)

    def keep_only(self, generations: set[int]) -> None:
        """Drop the ciphers and replay windows of all key generations except `generations`."""
        self.windows = {generation: window for generation, window in self.windows.items() if generation in generations}
        self.ciphers = {generation: cipher for generation, cipher in self.ciphers.items() if generation in generations}


@dataclass(frozen=True, slots=True)
class CipherStatistics:
    refused_key: int
    refused_tag: int
    refused_replay: int
    refused_sender: int
    clones: int  # datagrams from a cloned node: same boot counter, different nonce


class DatagramCipher:
    """Encrypts this node's gossip datagrams, and authenticates and decrypts those of other members.

    Args:
        boot_counter: This boot's number, already fsynced. With the nonce it makes the AES key unique to the boot.
        boot_nonce: Random bytes chosen at this boot.
        is_member: Returns whether datagrams from a node are accepted.
    """

    def __init__(
        self,
        ring: KeyRing,
        *,
        me: NodeId,
        boot_counter: int,
        boot_nonce: bytes,
        is_member: Callable[[NodeId], bool],
    ) -> None:
        self._ring = ring
        self._me = _raw_id(me)
        self._boot_counter = boot_counter
        self._boot_nonce = _wire_nonce(boot_nonce)
        self._is_member = is_member
        self._counter = 0
        self._cipher: tuple[GossipKey, LightGcm] | None = None
        self._outgoing: GossipKey | None = None
        self._outgoing_until = 0.0
        self._senders: dict[NodeId, _Sender] = {}  # the currently accepted boot of each sender
        self._former: dict[NodeId, dict[_Boot, _Sender]] = {}  # superseded boots, oldest first
        self._recorded: dict[NodeId, _Boot] = {}
        self._awaited: dict[NodeId, _Boot] = {}  # boots newly recorded in the cluster state and not yet heard from
        self._refused = {"key": 0, "tag": 0, "replay": 0, "sender": 0, "twin": 0}

    def statistics(self) -> CipherStatistics:
        count = self._refused
        return CipherStatistics(count["key"], count["tag"], count["replay"], count["sender"], count["twin"])

    def set_ring(self, now: float, ring: KeyRing) -> None:
        """Install a key ring. All keys decrypt immediately; a new first key encrypts after `ROTATION_GRACE_S`."""
        before = self._ring.keys[0] if self._ring.keys else None
        if ring.keys and before is not None and ring.keys[0] != before and ring.get(before.generation) == before:
            self._outgoing, self._outgoing_until = before, now + ROTATION_GRACE_S
        elif self._outgoing is not None and ring.get(self._outgoing.generation) != self._outgoing:
            self._outgoing = None
        # Disaster recovery resumes from an older cluster state, so a generation may be reused for a different key.
        kept = {key.generation for key in ring.keys if self._ring.get(key.generation) == key}
        self._ring = ring
        for sender in self._senders.values():
            sender.keep_only(kept)
        for former in self._former.values():
            for sender in former.values():
                sender.keep_only(kept)

    def set_boots(self, boots: Mapping[NodeId, tuple[int, bytes]]) -> None:
        """Record each member's latest startup, as a (boot counter, nonce) from the cluster state, for replay checks.

        Datagrams from a newly recorded startup are accepted immediately even if its counter is lower, because a disk
        wipe resets the counter.
        """
        recorded = {node_id: (counter, _wire_nonce(nonce)) for node_id, (counter, nonce) in boots.items()}
        self._awaited |= {node_id: boot for node_id, boot in recorded.items() if self._recorded.get(node_id) != boot}
        self._recorded = recorded

    def keep_only(self, node_ids: frozenset[NodeId]) -> None:
        """Drop the replay state of every node that is not in `node_ids`."""
        self._awaited = {node_id: boot for node_id, boot in self._awaited.items() if node_id in node_ids}
        self._senders = {node_id: sender for node_id, sender in self._senders.items() if node_id in node_ids}
        self._former = {node_id: former for node_id, former in self._former.items() if node_id in node_ids}

    def encrypt(self, now: float, plaintext: bytes) -> bytes:
        """Encrypt a payload and return the datagram.

        Raises:
            FailedError: This node has not received a gossip key yet.
        """
        if not self._ring.keys:
            raise FailedError("cannot encrypt gossip", why="this node has not received a gossip key yet")
        first = self._ring.keys[0]
        if self._outgoing is not None and now < self._outgoing_until:
            first = self._outgoing
        if self._cipher is None or self._cipher[0] != first:
            self._cipher = (first, _cipher(first, self._me, self._boot_counter, self._boot_nonce))
        header = _HEADER.pack(FORMAT, first.generation, self._me, self._boot_counter, self._boot_nonce, self._counter)
        ciphertext = self._cipher[1].encrypt(_nonce(self._counter), plaintext, header)
        self._counter += 1
        return header + ciphertext

    def is_own(self, datagram: bytes) -> bool:
        """Return whether the datagram's header names this run of this node as its sender."""
        own = (self._me, self._boot_counter, self._boot_nonce)
        return len(datagram) >= HEADER_BYTES and _HEADER.unpack_from(datagram)[2:5] == own

    def decrypt(self, now: float, datagram: bytes) -> tuple[NodeId, bytes]:
        """Decrypt a datagram and return its sender and payload. Each datagram is accepted only once.

        Raises:
            ProtocolError: The datagram is corrupt, replayed, from a non-member, or uses an unknown or outdated key.
                Only a statistics counter has changed.
        """
        if len(datagram) < ENCRYPTION_OVERHEAD_BYTES or datagram[0] != FORMAT:
            raise self._refuse("tag", "the datagram is not in the encrypted gossip format")
        _, generation, raw_id, boot_counter, boot_nonce, counter = _HEADER.unpack_from(datagram)
        node_id = NodeId(base32(raw_id))
        if raw_id == self._me or not self._is_member(node_id):
            raise self._refuse("sender", "the datagram is not from another member")
        key = self._ring.get(generation)
        if key is None:
            raise self._refuse("key", f"the datagram uses unknown key generation {generation}")
        known = self._senders.get(node_id)
        if known is not None and generation < known.generation:
            raise self._refuse("key", "the datagram uses an outdated key")
        boot = (boot_counter, boot_nonce)
        sender = known
        if sender is None or sender.boot != boot:
            sender = self._sender_for_boot(now, node_id, boot, generation)
        window = sender.windows.get(generation) or _Window()
        if not window.is_fresh(counter):
            raise self._refuse("replay", "the datagram is a duplicate")
        cipher = sender.ciphers.get(generation) or _cipher(key, raw_id, boot_counter, boot_nonce)
        try:
            plaintext = cipher.decrypt(_nonce(counter), datagram[HEADER_BYTES:], datagram[:HEADER_BYTES])
        except CryptoError:
            raise self._refuse("tag", "the datagram failed authentication") from None
        sender.ciphers[generation] = cipher
        sender.windows[generation] = window
        window.mark_seen(counter)
        sender.heard_at = now
        if sender is not known:
            self._replace_sender(node_id, sender)
        return node_id, plaintext

    def _sender_for_boot(self, now: float, node_id: NodeId, boot: _Boot, generation: int) -> _Sender:
        """Return the decryption state for a sender that seems to have restarted, or raise `ProtocolError`.

        The caller must still authenticate the datagram. Datagrams from the sender's earlier processes are rejected,
        because replaying one would lock out the live process. That holds even if they have a higher boot counter, as
        they can after a disk wipe. The exception is the process that the cluster state records as current, which was
        only mistaken for an earlier one.
        """
        known = self._senders.get(node_id)
        former = self._former.get(node_id, {}).get(boot)
        if known is None or self._awaited.get(node_id) == boot:
            return former or _Sender(boot, now)
        is_superseded = former is not None and self._recorded.get(node_id) != boot
        is_earlier = boot[0] <= known.boot[0] and now - known.heard_at <= QUIET_S
        if is_superseded or (is_earlier and generation <= known.generation):
            if boot[0] == known.boot[0]:
                raise self._refuse("twin", "two instances of one node use the same boot counter")
            raise self._refuse("replay", "the datagram is from an earlier run of the node")
        return former or _Sender(boot, now)

    def _replace_sender(self, node_id: NodeId, sender: _Sender) -> None:
        """Switch to a restarted peer's new decryption state, and remember its previous run to reject replays."""
        before = self._senders.get(node_id)
        if before is not None:
            before.ciphers.clear()
            former = self._former.get(node_id, {}) | {before.boot: before}
            self._former[node_id] = dict(list(former.items())[-FORMER_MAX:])
        self._senders[node_id] = sender
        if self._awaited.get(node_id) == sender.boot:
            del self._awaited[node_id]

    def _refuse(self, kind: str, what: str) -> ProtocolError:
        self._refused[kind] += 1
        return ProtocolError(what, code=f"gossip.{kind}")


def _wire_nonce(boot_nonce: bytes) -> bytes:
    """Hash the random nonce that a node chose at startup to the 8 bytes that its datagram headers carry."""
    return hashlib.blake2b(boot_nonce, digest_size=8).digest()


def _raw_id(node_id: NodeId) -> bytes:
    return base64.b32decode(node_id.upper() + "=" * (-len(node_id) % 8))


def _cipher(key: GossipKey, raw_id: bytes, boot_counter: int, boot_nonce: bytes) -> LightGcm:
    """Derive the AES-GCM cipher for one run of one sender's process from a shared gossip key."""
    context = raw_id + boot_counter.to_bytes(8, "big") + boot_nonce
    return LightGcm(hashlib.blake2b(context, key=key.key, digest_size=32, person=b"freecloud-gossip").digest())


def _nonce(counter: int) -> bytes:
    return counter.to_bytes(12, "big")
