"""Decrypts the secrets in the cluster state for replicas, and re-encrypts them after the data key is rotated."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from consensus.ledger.records import SecretRecord
from daemon.base.clock import wall_ms
from daemon.secrets.keys import DATA, KeyHolder, open_secret, seal_secret
from mesh.errors import DamagedError, MissingError
from scheduler.manifest.app_secrets import EMPTY_BATCH, is_batch

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger


class SealedSecrets:
    """Encrypts and decrypts secrets with the mesh's data key.

    Plaintext stays in memory here. Only the app runner writes it out, into the replica's own folder.
    """

    def __init__(self, ledger: Ledger, keys: KeyHolder) -> None:
        self._ledger = ledger
        self._keys = keys

    async def open(self, names: tuple[str, ...]) -> Mapping[str, str]:
        """The values of these secrets.

        Raises:
            MissingError: One is not set; it is named.
        """
        return {name: self.plain(name).decode() for name in names}

    def plain(self, name: str) -> bytes:
        """The value of one.

        Raises:
            MissingError: It is not set, or this node has no key for it yet.
        """
        record = self._ledger.state.secrets.get(name)
        if record is None and is_batch(name):
            return EMPTY_BATCH
        if record is None:
            raise MissingError(f"the secret {name} is not set", hint=f"set it with `freecloud secrets set {name}`")
        return self._plain(record)

    def plain_or_empty(self, name: str) -> bytes:
        """Return a secret's value, or b"" if it is not set or this node cannot decrypt it."""
        try:
            return self.plain(name)
        except MissingError, DamagedError:
            return b""

    def seal(self, name: str, value: bytes) -> SecretRecord:
        """The value under the newest data key, to be agreed on."""
        generation, key = self._keys.newest(self._ledger.state.keys, DATA)
        return SecretRecord(name, generation, seal_secret(key, name, value), wall_ms())

    def reseal(
        self, record: SecretRecord, change: Callable[[bytes], bytes] = lambda value: value
    ) -> SecretRecord | None:
        """The same secret, or what `change` makes of its value, under the newest data key; None if it stays closed.

        For want of a key, or because nobody can: the leader asks for it, and every next one would meet the same secret.
        """
        try:
            value = self._plain(record)
        except MissingError, DamagedError:
            return None
        generation, key = self._keys.newest(self._ledger.state.keys, DATA)
        return replace(record, generation=generation, ciphertext=seal_secret(key, record.name, change(value)))

    def changed(self, record: SecretRecord, value: bytes) -> SecretRecord:
        """Another value under the data key that the secret lies under.

        Raises:
            MissingError: This node has no such key.
        """
        return replace(record, ciphertext=seal_secret(self._key_of(record), record.name, value))

    def _plain(self, record: SecretRecord) -> bytes:
        return open_secret(self._key_of(record), record.name, record.ciphertext)

    def _key_of(self, record: SecretRecord) -> bytes:
        ring = dict(self._keys.ring(self._ledger.state.keys, DATA))
        if record.generation not in ring:
            raise MissingError(f"this node does not have the key to decrypt the secret {record.name} yet")
        return ring[record.generation]
