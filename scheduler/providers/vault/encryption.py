"""Encrypts and decrypts the credential vault's master key and its entries (the stored credentials).

Each AES-256-GCM key encrypts one message, so every nonce is zero. An entry's additional data includes both public keys
of the vault. A keeper (a node that may decrypt the entry) has no other copy of them, and learns that they are the
owner's by decrypting the entry.
"""

from __future__ import annotations

import hmac
import os
import unicodedata
from collections.abc import Callable, Sequence
from dataclasses import replace

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from nacl.bindings import crypto_scalarmult, crypto_scalarmult_base
from nacl.exceptions import CryptoError
from nacl.pwhash import argon2id
from nacl.signing import VerifyKey

from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, FailedError, RefusedError, UsageError
from scheduler.providers.vault import layout
from scheduler.providers.vault.keys import (
    ENTRY_DOMAIN,
    GRANT_DOMAIN,
    HEADER_DOMAIN,
    PrivateKeys,
    check_key,
    derive,
    owner_keys,
    verify_entry,
)
from scheduler.providers.vault.layout import KEY_BYTES, EncryptedEntry, Grant, Header, damaged_entry, damaged_header

PASSPHRASE_CHARS_MIN = 12
PASSPHRASE_CHARS_MAX = 1024
NONCE = bytes(12)

Random = Callable[[int], bytes]


@dataclass(frozen=True, slots=True)
class Metadata:
    """The unencrypted fields of a stored credential, which are readable while the credential vault is locked."""

    name: str
    revision: int
    kind: str = "token"
    rotation: str = "auto"
    issued_ms: int = 0
    exposed: bool = False
    keepers: Sequence[bytes] = ()  # Ed25519 public keys


def check_new_passphrase(passphrase: str) -> None:
    length = len(_normalized(passphrase).decode())
    if not PASSPHRASE_CHARS_MIN <= length <= PASSPHRASE_CHARS_MAX:
        raise UsageError(
            f"the vault passphrase is too {'short' if length < PASSPHRASE_CHARS_MIN else 'long'}",
            why=f"it must have {PASSPHRASE_CHARS_MIN} to {PASSPHRASE_CHARS_MAX} characters",
            hint="use several unrelated words, or a password manager",
            code="vault.weak-passphrase",
        )


def create_header(passphrase: str, random: Random = os.urandom) -> tuple[Header, bytes]:
    """Generate a vault key, and return a header that holds it under the passphrase, and the key."""
    check_new_passphrase(passphrase)
    vault_key, vault_id, salt = random(KEY_BYTES), random(layout.ID_BYTES), random(layout.SALT_BYTES)
    keys, stretched = owner_keys(vault_key), _stretch(passphrase, salt, layout.MEMORY_KIB, layout.PASSES)
    parameters = layout.MEMORY_KIB, layout.PASSES, layout.LANES
    header = Header(vault_id, *parameters, salt, keys.public_key, keys.verify_key, derive(stretched, b"commit"))
    wrapped_key = AESGCM(derive(stretched, b"wrap")).encrypt(NONCE, vault_key, header.additional_data())
    header = replace(header, wrapped_key=wrapped_key)
    return replace(header, signature=keys.sign(HEADER_DOMAIN, header.signed_part())), vault_key


def unwrap_key(header: Header, passphrase: str) -> bytes:
    """Return the vault key.

    Raises:
        RefusedError: The passphrase is wrong.
        DamagedError: The passphrase is right, and the header was altered.
    """
    stretched = _stretch(passphrase, header.salt, header.memory_kib, header.passes)
    if not hmac.compare_digest(derive(stretched, b"commit"), header.commitment):
        hint = "if it is lost, start over with `freecloud vault reset`"
        raise RefusedError("wrong vault passphrase", hint=hint, code="vault.wrong-passphrase")
    try:
        vault_key = AESGCM(derive(stretched, b"wrap")).decrypt(NONCE, header.wrapped_key, header.additional_data())
    except InvalidTag:
        raise damaged_header("the passphrase is right, but the vault key cannot be decrypted") from None
    check_key(header, vault_key)
    return vault_key


def encrypt_entry(
    header: Header,
    keys: PrivateKeys,
    metadata: Metadata,
    plaintext: bytes,
    grant: Grant | None = None,
    random: Random = os.urandom,
) -> EncryptedEntry:
    """Encrypt one revision under a fresh key. The owner signs a new grant; a keeper passes the one that it read."""
    _check_metadata(metadata, plaintext)
    if grant is None:
        assert keys.is_owner, "only the owner makes grants"
        grant = Grant(header.vault_id, metadata.name, metadata.revision, tuple(metadata.keepers))
        grant = replace(grant, signature=keys.sign(GRANT_DOMAIN, grant.signed_part()))
    keepers = tuple(key for key in grant.nodes if key in metadata.keepers)
    writer = 0 if keys.is_owner else grant.nodes.index(keys.verify_key) + 1
    data_key = random(KEY_BYTES)
    recipients = [header.public_key, *map(_x25519_key, keepers)]
    slots = tuple(_encrypt_slot(recipient, data_key, random(KEY_BYTES)) for recipient in recipients)
    clear = metadata.revision, metadata.kind, metadata.rotation, metadata.issued_ms, metadata.exposed
    entry = EncryptedEntry(grant, *clear, writer, keepers, slots)
    padded = plaintext + b" " * (-len(plaintext) % layout.PADDING_BYTES)
    entry = replace(entry, ciphertext=AESGCM(data_key).encrypt(NONCE, padded, _additional_data(header, entry)))
    return replace(entry, signature=keys.sign(ENTRY_DOMAIN, entry.signed_part()))


def decrypt_entry(header: Header, keys: PrivateKeys, entry: EncryptedEntry) -> bytes:
    """Verify an entry and return its plaintext.

    Raises:
        DamagedError: It was altered or forged.
        RefusedError: The keys are those of a node that is not its keeper.
    """
    name = entry.grant.name
    verify_entry(header, entry)
    if not keys.is_owner and keys.verify_key not in entry.keepers:
        raise not_a_keeper(name)
    slot = entry.slots[0 if keys.is_owner else entry.keepers.index(keys.verify_key) + 1]
    ephemeral, wrapped = slot[:KEY_BYTES], slot[KEY_BYTES:]
    try:
        slot_key = derive(crypto_scalarmult(keys.decryption_key, ephemeral), b"slot", ephemeral + keys.public_key)
        data_key = AESGCM(slot_key).decrypt(NONCE, wrapped, None)
        return AESGCM(data_key).decrypt(NONCE, entry.ciphertext, _additional_data(header, entry)).rstrip(b" ")
    except InvalidTag, CryptoError:
        raise damaged_entry(name, "it cannot be decrypted") from None


def not_a_keeper(name: str) -> RefusedError:
    hint = f"run `freecloud vault allow {name}` on it"
    return RefusedError(f"this node is not a keeper of vault entry {name}", hint=hint, code="vault.not-keeper")


def _check_metadata(metadata: Metadata, plaintext: bytes) -> None:
    if not all(map(layout.NAME.fullmatch, (metadata.name, metadata.kind, metadata.rotation))):
        raise UsageError(f"invalid name, kind or rotation state of vault entry {metadata.name[:40]!r}")
    if not 0 <= metadata.issued_ms <= layout.TIME_MS_MAX:
        raise UsageError(f"the time of vault entry {metadata.name} is out of range")
    if len(metadata.keepers) > layout.KEEPERS_MAX:
        why = f"the limit is {layout.KEEPERS_MAX}"
        raise ExhaustedError(f"vault entry {metadata.name} has too many keepers", why=why, code="limit.vault")
    if len(plaintext) > layout.PLAINTEXT_BYTES_MAX:
        why = f"it has {len(plaintext)} bytes, and the limit is {layout.PLAINTEXT_BYTES_MAX}"
        raise ExhaustedError(f"vault entry {metadata.name} is too large", why=why, code="limit.vault")


def _additional_data(header: Header, entry: EncryptedEntry) -> bytes:
    return header.public_key + header.verify_key + entry.additional_data()


def _encrypt_slot(recipient: bytes, data_key: bytes, ephemeral_secret: bytes) -> bytes:
    ephemeral = crypto_scalarmult_base(ephemeral_secret)
    slot_key = derive(crypto_scalarmult(ephemeral_secret, recipient), b"slot", ephemeral + recipient)
    return ephemeral + AESGCM(slot_key).encrypt(NONCE, data_key, None)


def _x25519_key(node_key: bytes) -> bytes:
    try:
        return bytes(VerifyKey(node_key).to_curve25519_public_key())
    except CryptoError:
        raise UsageError("cannot encrypt to this node", why="its public key is invalid") from None


def _normalized(passphrase: str) -> bytes:
    try:
        return unicodedata.normalize("NFKC", passphrase).encode()
    except UnicodeEncodeError:
        raise UsageError("the vault passphrase is not valid UTF-8") from None


def _stretch(passphrase: str, salt: bytes, memory_kib: int, passes: int) -> bytes:
    try:
        return argon2id.kdf(KEY_BYTES, _normalized(passphrase), salt, opslimit=passes, memlimit=memory_kib << 10)
    except CryptoError:
        why = f"Argon2id needs {memory_kib >> 10} MiB of free memory"
        raise FailedError("cannot derive a key from the vault passphrase", why=why) from None
