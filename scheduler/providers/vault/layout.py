"""The byte layout of the vault's header and of its entries. Integers are big-endian.

Parsing checks sizes and bounds only. `encryption` decides whether the bytes are authentic.
"""

from __future__ import annotations

import re
import struct

from mesh.dataclass import dataclass
from mesh.errors import DamagedError, UpgradeNeeded
from mesh.names import NodeId, node_id_of

HEADER_MAGIC = b"fch1"
ENTRY_MAGIC = b"fce1"

ID_BYTES = 16
SALT_BYTES = 16
KEY_BYTES = 32
TAG_BYTES = 16
SIGNATURE_BYTES = 64
SLOT_BYTES = KEY_BYTES + KEY_BYTES + TAG_BYTES
"""An ephemeral X25519 public key, then the encrypted data key with its tag."""

MEMORY_KIB = 64 << 10
MEMORY_KIB_MAX = 1 << 20
PASSES = 3
PASSES_MAX = 16
LANES = 1
"""Argon2id's parameters. A reader accepts nothing weaker, and nothing so costly that it could exhaust the machine."""

KEEPERS_MAX = 8
PADDING_BYTES = 256
PLAINTEXT_BYTES_MAX = 32 << 10
INTEGER_MAX = 2**53 - 1  # JavaScript keeps these exact
TIME_MS_MAX = 2**47  # in the year 6429, so that every date library can show it

NAME = re.compile(r"[a-z][a-z0-9-]{0,39}")
"""The form of an entry's name, kind and rotation state."""

_HEADER = struct.Struct(">4s16sIII16s32s32s32s48s64s")
_TAG_AND_SIGNATURE = KEY_BYTES + TAG_BYTES + SIGNATURE_BYTES


@dataclass(frozen=True, slots=True)
class Header:
    """The credential vault's header: its master key, encrypted under the passphrase, and its public keys."""

    vault_id: bytes
    memory_kib: int
    passes: int
    lanes: int
    salt: bytes
    public_key: bytes  # X25519; every entry is encrypted to it
    verify_key: bytes  # Ed25519; it signs the header and the grants
    commitment: bytes  # to the key that the passphrase gives
    wrapped_key: bytes = bytes(KEY_BYTES + TAG_BYTES)
    signature: bytes = bytes(SIGNATURE_BYTES)

    def encode(self) -> bytes:
        parameters = self.vault_id, self.memory_kib, self.passes, self.lanes, self.salt
        keys = self.public_key, self.verify_key, self.commitment, self.wrapped_key
        return _HEADER.pack(HEADER_MAGIC, *parameters, *keys, self.signature)

    def additional_data(self) -> bytes:
        """Return everything before the wrapped key."""
        return self.encode()[:-_TAG_AND_SIGNATURE]

    def signed_part(self) -> bytes:
        return self.encode()[:-SIGNATURE_BYTES]


@dataclass(frozen=True, slots=True)
class Grant:
    """The owner's signed list of the nodes that may decrypt a vault entry. Those nodes can copy but not alter it."""

    vault_id: bytes
    name: str
    revision: int  # of the entry that the owner wrote with this grant
    nodes: tuple[bytes, ...]  # Ed25519 public keys
    signature: bytes = bytes(SIGNATURE_BYTES)

    def signed_part(self) -> bytes:
        nodes = bytes([len(self.nodes)]) + b"".join(self.nodes)
        return ENTRY_MAGIC + self.vault_id + _text(self.name) + self.revision.to_bytes(8, "big") + nodes


@dataclass(frozen=True, slots=True)
class EncryptedEntry:
    """One revision of a credential as the vault stores it: ciphertext, metadata, wrapped keys and signature."""

    grant: Grant
    revision: int
    kind: str
    rotation: str
    issued_ms: int
    exposed: bool  # a former keeper could read the current token
    writer: int  # 0 for the owner; otherwise the position of a keeper in the grant, counted from 1
    keepers: tuple[bytes, ...]  # the nodes of the grant that have a slot, in the grant's order
    slots: tuple[bytes, ...]  # the data key for the vault key, then for each keeper
    ciphertext: bytes = b""
    signature: bytes = bytes(SIGNATURE_BYTES)

    @property
    def keeper_ids(self) -> tuple[NodeId, ...]:
        return tuple(node_id_of(key) for key in self.keepers)

    def additional_data(self) -> bytes:
        """Return everything before the ciphertext."""
        mask = sum(1 << position for position, key in enumerate(self.grant.nodes) if key in self.keepers)
        grant = self.grant.signed_part() + self.grant.signature
        texts = _text(self.kind) + _text(self.rotation)
        metadata = self.revision.to_bytes(8, "big") + texts + self.issued_ms.to_bytes(8, "big")
        return grant + metadata + bytes([self.exposed, self.writer, mask]) + b"".join(self.slots)

    def signed_part(self) -> bytes:
        return self.additional_data() + self.ciphertext

    def encode(self) -> bytes:
        return self.signed_part() + self.signature


def parse_header(encoded: bytes) -> Header:
    """Parse a header.

    Raises:
        DamagedError: It is malformed, or its Argon2id parameters are out of bounds.
        UpgradeNeeded: It has a later format.
    """
    _check_version(encoded, HEADER_MAGIC)
    if len(encoded) != _HEADER.size or not encoded.startswith(HEADER_MAGIC):
        raise damaged_header("it is malformed")
    header = Header(*_HEADER.unpack(encoded)[1:])
    if not (MEMORY_KIB <= header.memory_kib <= MEMORY_KIB_MAX and PASSES <= header.passes <= PASSES_MAX) or (
        header.lanes != LANES
    ):
        found = f"{header.memory_kib} KiB, t={header.passes}, p={header.lanes}"
        allowed = f"{MEMORY_KIB} to {MEMORY_KIB_MAX} KiB, t={PASSES} to {PASSES_MAX}, p={LANES}"
        raise damaged_header(f"its Argon2id parameters are {found}, and the limits are {allowed}")
    return header


def parse_entry(encoded: bytes, name: str) -> EncryptedEntry:
    """Parse an entry that is stored under `name`.

    Raises:
        DamagedError: It is malformed, or was written for another name.
        UpgradeNeeded: It has a later format.
    """
    _check_version(encoded, ENTRY_MAGIC)
    try:
        entry = _read_entry(_Reader(encoded))
    except ValueError as error:
        raise damaged_entry(name, str(error)) from None
    if entry.grant.name != name:
        raise damaged_entry(name, f"it holds the entry {entry.grant.name}")
    return entry


def _read_entry(reader: _Reader) -> EncryptedEntry:
    if reader.take(len(ENTRY_MAGIC)) != ENTRY_MAGIC:
        raise ValueError("it is malformed")
    vault_id, name, granted = reader.take(ID_BYTES), reader.text(), reader.integer(8, INTEGER_MAX)
    nodes = tuple(reader.take(KEY_BYTES) for _ in range(reader.integer(1, KEEPERS_MAX)))
    grant = Grant(vault_id, name, granted, nodes, reader.take(SIGNATURE_BYTES))
    revision, kind, rotation = reader.integer(8, INTEGER_MAX), reader.text(), reader.text()
    issued_ms = reader.integer(8, TIME_MS_MAX)
    exposed, writer = bool(reader.integer(1, 1)), reader.integer(1, len(nodes))
    mask = reader.integer(1, (1 << len(nodes)) - 1)
    keepers = tuple(key for position, key in enumerate(nodes) if mask >> position & 1)
    slots = tuple(reader.take(SLOT_BYTES) for _ in range(1 + len(keepers)))
    plaintext_bytes = reader.remaining - TAG_BYTES - SIGNATURE_BYTES
    if not 0 < plaintext_bytes <= PLAINTEXT_BYTES_MAX or plaintext_bytes % PADDING_BYTES:
        raise ValueError("its ciphertext has an invalid length")
    if len(set(nodes)) < len(nodes):
        raise ValueError("it lists a keeper twice")
    if not (0 < granted < revision and nodes[writer - 1] in keepers if writer else 0 < granted == revision):
        raise ValueError("its writer was not allowed to write it")
    ciphertext, signature = reader.take(plaintext_bytes + TAG_BYTES), reader.take(SIGNATURE_BYTES)
    metadata = revision, kind, rotation, issued_ms, exposed
    return EncryptedEntry(grant, *metadata, writer, keepers, slots, ciphertext, signature)


def damaged_header(why: str) -> DamagedError:
    hint = "try another node with --node, or start over with `freecloud vault reset`"
    return DamagedError("the vault's header was altered or damaged", why=why, hint=hint, code="vault.damaged")


def damaged_entry(name: str, why: str) -> DamagedError:
    hint = f"replace it with `freecloud auth login --provider {name}`"
    return DamagedError(f"vault entry {name} was altered or damaged", why=why, hint=hint, code="vault.damaged")


def _check_version(encoded: bytes, magic: bytes) -> None:
    if encoded[:3] == magic[:3] and magic[3:] < encoded[3:4] <= b"9":
        raise UpgradeNeeded("the vault was written by a newer version", hint="upgrade freecloud on this machine")


def _text(text: str) -> bytes:
    return bytes([len(text)]) + text.encode("ascii")


class _Reader:
    def __init__(self, encoded: bytes) -> None:
        self._encoded = encoded
        self.remaining = len(encoded)

    def take(self, size: int) -> bytes:
        if size > self.remaining:
            raise ValueError("it is truncated")
        start = len(self._encoded) - self.remaining
        self.remaining -= size
        return self._encoded[start : start + size]

    def integer(self, size: int, highest: int) -> int:
        number = int.from_bytes(self.take(size), "big")
        if number > highest:
            raise ValueError("a number in it is out of range")
        return number

    def text(self) -> str:
        text = self.take(self.take(1)[0]).decode("latin-1")
        if not NAME.fullmatch(text):
            raise ValueError("a name in it is invalid")
        return text
