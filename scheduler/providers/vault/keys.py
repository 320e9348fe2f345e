"""The private keys that decrypt and sign vault entries.

Anyone can encrypt to a public key, so encryption alone would not show who wrote an entry. A signing key is therefore
also derived from the vault key.
"""

from __future__ import annotations

import hmac
from dataclasses import field

from nacl.bindings import crypto_scalarmult_base
from nacl.signing import SigningKey

from mesh.dataclass import dataclass
from mesh.errors import RefusedError
from mesh.security.identity import verify_signature
from scheduler.providers.vault.layout import (
    KEY_BYTES,
    EncryptedEntry,
    Header,
    damaged_entry,
    damaged_header,
    parse_header,
)

HEADER_DOMAIN = b"freecloud-vault-header"
GRANT_DOMAIN = b"freecloud-vault-grant"
ENTRY_DOMAIN = b"freecloud-vault-entry"


@dataclass(frozen=True, slots=True)
class PrivateKeys:
    """The private keys of the vault's owner, or of a keeper (a node that is allowed to decrypt certain entries)."""

    decryption_key: bytes = field(repr=False)  # X25519
    signing_key: SigningKey = field(repr=False)
    is_owner: bool

    @property
    def public_key(self) -> bytes:
        return crypto_scalarmult_base(self.decryption_key)

    @property
    def verify_key(self) -> bytes:
        return bytes(self.signing_key.verify_key)

    def sign(self, domain: bytes, message: bytes) -> bytes:
        """Sign a message as `mesh.security.identity.verify_signature` expects it."""
        return self.signing_key.sign(bytes([len(domain)]) + domain + message).signature


def derive(key: bytes, label: bytes, context: bytes = b"") -> bytes:
    """Derive an independent 32-byte key with HMAC-SHA-256."""
    return hmac.digest(key, b"freecloud-vault-" + label + b"\0" + context, "sha256")


def owner_keys(vault_key: bytes) -> PrivateKeys:
    return PrivateKeys(derive(vault_key, b"decrypt"), SigningKey(derive(vault_key, b"sign")), is_owner=True)


def keeper_keys(node_seed: bytes) -> PrivateKeys:
    """Return a node's keys, given the seed of its Ed25519 key."""
    signing_key = SigningKey(node_seed)
    return PrivateKeys(bytes(signing_key.to_curve25519_private_key()), signing_key, is_owner=False)


def read_header(encoded: bytes) -> Header:
    """Parse a header and check its own signature, so that a changed salt is not reported as a wrong passphrase.

    This does not show that the header is the owner's. Only a private key can show that.
    """
    header = parse_header(encoded)
    if not verify_signature(header.verify_key, HEADER_DOMAIN, header.signed_part(), header.signature):
        raise damaged_header("its signature is invalid")
    return header


def check_key(header: Header, vault_key: bytes) -> PrivateKeys:
    """Return the owner's keys. Raise RefusedError unless both of the header's public keys come from `vault_key`."""
    keys = owner_keys(vault_key)
    if len(vault_key) != KEY_BYTES or (keys.public_key, keys.verify_key) != (header.public_key, header.verify_key):
        raise RefusedError("this key does not open the vault", hint="unlock the vault again", code="vault.wrong-key")
    return keys


def verify_entry(header: Header, entry: EncryptedEntry) -> None:
    """Raise DamagedError unless the vault's owner wrote the entry, or a keeper that the owner named."""
    grant = entry.grant
    if grant.vault_id != header.vault_id:
        raise damaged_entry(grant.name, "it belongs to another vault")
    if not verify_signature(header.verify_key, GRANT_DOMAIN, grant.signed_part(), grant.signature):
        raise damaged_entry(grant.name, "the owner did not sign its list of keepers")
    writer = grant.nodes[entry.writer - 1] if entry.writer else header.verify_key
    if not verify_signature(writer, ENTRY_DOMAIN, entry.signed_part(), entry.signature):
        raise damaged_entry(grant.name, "its signature is invalid")
