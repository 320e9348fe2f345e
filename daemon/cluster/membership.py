"""The mesh file, which records the mesh that a state directory belongs to, and the join reply that it is built from.

The file `mesh` lists the last known members, so that a starting node has peers to dial before its cluster state is
loaded. It is only a hint: the cluster state is the authority.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from hashlib import blake2b
from pathlib import Path

from consensus.ledger.records import BootMark, KeyGeneration, Member
from daemon.config.home import Home, write_atomically
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError, RefusedError
from mesh.names import MeshId, NodeId
from mesh.security.trust import TrustedPeer
from mesh.versioned import Codec, Limits

LIED = "lied"
"""The label of an untrusted node that returned wrong storage proofs. It holds the date, and outlasts the drain."""

HOSTED_LABEL = ("hosted", "true")
"""Every hosted node has this label, so that a manifest's constraints can select them."""

SLEEPS_LABEL = ("sleeps", "true")
"""The label of a node that may sleep. A starting node does not dial those until its cluster state is up to date."""

WELCOME = Codec(Limits(total_bytes_max=16 * 1024 * 1024, bytes_max=1024 * 1024))


@WELCOME.message("daemon.welcome")
@dataclass(frozen=True, slots=True)
class Welcome:
    """The reply to a successful join: the mesh id, the node's name, the members, and the mesh keys encrypted for it."""

    mesh_id: MeshId
    epoch: int
    index: int  # the log index of the admission
    name: str
    members: tuple[Member, ...]
    keys: tuple[KeyGeneration, ...]


MESH_FILE = Codec(Limits(total_bytes_max=16 * 1024 * 1024))
CHECKSUM_BYTES = 16

REDACTED_BOOT = BootMark(b"", 0, b"")

MEMBERS_FOR_UNTRUSTED_MAX = 256
"""The most members disclosed to an untrusted node, which limits the addresses that leak if it is compromised."""


@MESH_FILE.message("daemon.mesh-file")
@dataclass(frozen=True, slots=True)
class MeshFile:
    """The content of the file `mesh`: the mesh id, members and keys that a node needs to reconnect after a restart."""

    mesh_id: MeshId
    epoch: int
    founder: bool  # unused, but part of the stored format
    name: str
    members: tuple[Member, ...]
    keys: tuple[KeyGeneration, ...]  # only the shares that are encrypted for this node

    @property
    def is_untrusted(self) -> bool:
        """Whether this node is an untrusted member."""
        return any(member.name == self.name and not member.trusted for member in self.members)


def load_mesh_file(home: Home) -> MeshFile | None:
    """Read the mesh file, or return None if the state directory has none.

    Raises:
        DamagedError: The file fails its checksum or cannot be decoded.
    """
    try:
        stored = home.mesh.read_bytes()
    except FileNotFoundError:
        return None
    content = stored[:-CHECKSUM_BYTES]
    damage = "" if _checksum(content) == stored[len(content) :] else "checksum mismatch"
    if not damage:
        try:
            return MESH_FILE.decode(content, MeshFile)
        except ProtocolError as error:
            damage = str(error)
    raise DamagedError(
        f"{home.mesh} is damaged",
        why=damage,
        hint="delete the file, then join again with a new token and the same --home; the node keeps its identity",
        code="damaged.mesh",
    )


def has_trusted_peers(home: Home) -> bool:
    """Return whether the mesh file lists another trusted node to resync from; False if the file is damaged."""
    try:
        known = load_mesh_file(home)
    except DamagedError:
        return False
    return known is not None and sum(member.trusted for member in known.members) > 1


def untrusted_mesh_file(home: Home) -> MeshFile | None:
    """Return the mesh file if it shows that this node is untrusted; None otherwise, or if the file is damaged."""
    try:
        known = load_mesh_file(home)
    except DamagedError:
        return None  # the startup path for trusted nodes reports the damage
    return known if known is not None and known.is_untrusted else None


def save_mesh_file(path: Path, content: MeshFile) -> None:
    encoded = MESH_FILE.encode(content)
    write_atomically(path, encoded + _checksum(encoded))


def _checksum(content: bytes) -> bytes:
    return blake2b(content, digest_size=CHECKSUM_BYTES).digest()


def from_welcome(welcome: bytes) -> MeshFile:
    """Decode a join reply into the mesh file that the new node saves."""
    reply = WELCOME.decode(welcome, Welcome)
    return MeshFile(reply.mesh_id, reply.epoch, False, reply.name, reply.members, reply.keys)


def own_shares(keys: Iterable[KeyGeneration], node_id: NodeId) -> tuple[KeyGeneration, ...]:
    """Return the generations of the mesh keys, each reduced to the copy that is encrypted for `node_id`."""
    return tuple(
        replace(key, shares=mine)
        for key in sorted(keys, key=lambda key: (key.purpose, key.generation))
        if (mine := tuple(share for share in key.shares if share.node_id == node_id))
    )


def members_for_untrusted(members: Iterable[Member]) -> tuple[Member, ...]:
    """Return the member list for an untrusted node: the trusted members' keys and addresses, without their metadata."""
    trusted = sorted((member for member in members if member.trusted), key=lambda member: member.node_id)
    return tuple(
        replace(member, name="", zone="", provider="", labels=(), boot=REDACTED_BOOT, joined_ms=0, away_until_ms=0)
        for member in trusted[:MEMBERS_FOR_UNTRUSTED_MAX]
    )


def check_token(known: MeshFile, mesh_id: MeshId, home: Home) -> None:
    """Raise RefusedError if a token's mesh id differs from the mesh that the state directory has already joined."""
    if known.mesh_id != mesh_id:
        raise RefusedError(
            "this state directory belongs to another mesh",
            why=f"it is in mesh {known.mesh_id[:8]}, but the token is for mesh {mesh_id[:8]}",
            hint=f"choose another --home; or, if you do not need its data, run `freecloud down` and delete {home.root}",
            code="home.foreign",
        )


def trusted_peers(members: dict[NodeId, Member], voters: frozenset[NodeId]) -> list[TrustedPeer]:
    """Convert member records to the trust store entries that authenticate links."""
    return [
        TrustedPeer(
            node_id=member.node_id,
            public_key=member.public_key,
            certificate=member.certificate,
            name=member.name,
            trusted=member.trusted,
            voter=member.node_id in voters,
            boot_nonce=member.boot.nonce,
            may_sleep=not member.trusted and SLEEPS_LABEL in member.labels,
            is_part_time=member.is_part_time,
            is_hosted=not member.trusted and HOSTED_LABEL in member.labels,
        )
        for member in members.values()
    ]
