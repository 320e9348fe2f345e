"""Stores S3 access keys in the cluster state.

A request's signature can only be checked with the secret itself, so each key is stored encrypted and not hashed. A
user's key is stored as `s3:key:ID`. An app's key is stored as `s3:app:APP:BUCKET`, which its releases list among their
secrets.
"""

from __future__ import annotations

import base64
import json
import re
import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, field

import trio

from consensus.ledger.ledger import Ledger
from consensus.ledger.ledger_entries import NO_SECRET, PutSecret, RemoveSecret
from consensus.ledger.records import SecretRecord
from daemon.base.clock import deadline_in, wall_ms
from daemon.files.s3 import USER_KEY
from daemon.secrets.keys import KeyHolder
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.dataclass import dataclass
from mesh.errors import ConflictError, DamagedError, FreecloudError, MissingError, UnavailableError
from scheduler.manifest.manifest import BUCKET_KEY, bucket_secret
from storage.s3.request import AccessKey

KEY_ID = re.compile(r"FC[A-Z2-7]{18}")

ATTEMPTS = 5
CATCH_UP_S = 5.0
"""The time that a request with an unknown key waits for the leader."""


@dataclass(frozen=True, slots=True)
class StoredKey:
    access_key_id: str
    secret: str = field(repr=False)
    name: str
    buckets: list[str] | None  # None: all buckets
    read_only: bool
    app: str  # "" for a user's key
    created_ms: int
    maker: str = ""  # as `Principal.maker`; "" for an app's key, or if it was not recorded

    @property
    def record_name(self) -> str:
        return bucket_secret(self.app, self.buckets[0]) if self.app and self.buckets else USER_KEY + self.access_key_id


def new_key(name: str, buckets: list[str] | None, *, read_only: bool = False, app: str = "") -> StoredKey:
    """Generate a key with AWS's lengths. It has only letters and digits, so no shell or URL needs it quoted."""
    key_id = "FC" + base64.b32encode(secrets.token_bytes(15)).decode()[:18]
    secret = base64.b32encode(secrets.token_bytes(25)).decode().lower()
    return StoredKey(key_id, secret, name, buckets, read_only, app, wall_ms())


def decode_key(text: str | bytes) -> StoredKey:
    return StoredKey(**json.loads(text))


class KeyStore:
    """Reads and changes the access keys. Reads use this node's copy of the cluster state."""

    def __init__(self, ledger: Ledger, keys: KeyHolder) -> None:
        self._ledger = ledger
        self._secrets = SealedSecrets(ledger, keys)

    def records(self) -> list[SecretRecord]:
        return [each for name, each in self._ledger.state.secrets.items() if name.startswith((USER_KEY, BUCKET_KEY))]

    def read(self, record: SecretRecord) -> StoredKey:
        """Decrypt a key.

        Raises:
            MissingError: This node does not have the data key yet.
            DamagedError: The record cannot be decrypted.
        """
        return decode_key(self._secrets.plain(record.name))

    def readable_user_keys(self) -> list[StoredKey]:
        """Return the users' keys, except damaged ones, which no request can use."""
        keys = []
        for record in self.records():
            if record.name.startswith(USER_KEY):
                with suppress(DamagedError):
                    keys.append(self.read(record))
        return keys

    async def put(self, key: StoredKey, *, replace: bool = False, deadline: float) -> None:
        """Store a key. Without `replace`, a record that a concurrent deploy has stored under its name is kept."""
        fields = asdict(key)
        if not key.maker:
            del fields["maker"]  # the previous release cannot read it
        name, value = key.record_name, json.dumps(fields, separators=(",", ":")).encode()
        for _ in range(ATTEMPTS):
            record = self._ledger.state.secrets.get(name)
            if (record is not None) != replace:
                return
            entry = PutSecret(self._secrets.seal(name, value), record.mark if record else NO_SECRET)
            try:
                committed = await self._ledger.propose(entry, deadline=deadline)
            except ConflictError:  # another client or a rotation of the data key came first
                await self._ledger.read_barrier(deadline=deadline)
            else:
                await self._ledger.wait_index(committed.index, deadline=deadline)
                return
        raise ConflictError("cannot store the access key", why="the cluster's secrets keep changing")

    async def remove(self, record_name: str, *, deadline: float) -> None:
        try:
            committed = await self._ledger.propose(RemoveSecret(record_name), deadline=deadline)
        except MissingError:  # another client removed it
            await self._ledger.read_barrier(deadline=deadline)
        else:
            await self._ledger.wait_index(committed.index, deadline=deadline)


class KeyLookup:
    """Finds an S3 access key by its id. A decrypted key is cached only while its record is in the cluster state."""

    def __init__(self, ledger: Ledger, store: KeyStore) -> None:
        self._ledger = ledger
        self._store = store
        self._by_id: dict[str, tuple[SecretRecord, AccessKey]] = {}
        self._asking = trio.Lock()
        self._begun = self._confirmed = 0  # numbers of the latest read barriers

    def find(self, access_key_id: str) -> AccessKey | None:
        if (key := self._known(access_key_id)) is not None or not KEY_ID.fullmatch(access_key_id):
            return key
        self._scan()
        return self._known(access_key_id)

    def find_admitted(self, admits: Callable[[str], bool], access_key_id: str) -> AccessKey | None:
        """Find a key, unless `admits` rejects the name of its record."""
        key = self.find(access_key_id)
        return key if key is not None and admits(self._by_id[access_key_id][0].name) else None

    def _known(self, access_key_id: str) -> AccessKey | None:
        found = self._by_id.get(access_key_id)
        return found[1] if found and self._ledger.state.secrets.get(found[0].name) is found[0] else None

    def _scan(self) -> None:
        """Decrypt the records that are new since the last scan."""
        records = self._store.records()
        known = {record.name: (record, key) for record, key in self._by_id.values()}
        self._by_id = {}
        for record in records:
            before = known.get(record.name)
            try:
                key = before[1] if before and before[0] is record else _access_key(self._store.read(record))
            except MissingError, DamagedError:
                continue  # one unreadable key must not lock out the others; listing the keys reports it
            self._by_id[key.access_key_id] = record, key

    async def catch_up(self) -> None:
        """Wait for a read barrier that began after this call. Concurrent requests share one.

        Raises:
            UnavailableError: The leader did not answer.
        """
        needed, deadline = self._begun + 1, deadline_in(CATCH_UP_S)
        async with self._asking:
            if self._confirmed < needed:
                self._begun += 1
                try:
                    await self._ledger.read_barrier(deadline=deadline)
                except FreecloudError as error:  # its text names the nodes, and the caller is not authenticated
                    why = "this node does not know it and cannot reach the leader"
                    raise UnavailableError("cannot check the access key", why=why) from error
                self._confirmed = self._begun


def _access_key(key: StoredKey) -> AccessKey:
    buckets = None if key.buckets is None else frozenset(key.buckets)
    return AccessKey(key.access_key_id, key.secret, buckets, key.read_only)
