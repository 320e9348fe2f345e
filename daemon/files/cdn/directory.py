"""Stores each bucket's public-access, website, CORS and CDN settings in the cluster state.

They are in an internal secret (encrypted, and not listed to users) named after the bucket's id. A new bucket with the
name of a removed one has another id, so it starts private.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from urllib.parse import urlsplit

import trio

from consensus.ledger.ledger_entries import NO_SECRET, PutSecret, RemoveSecret
from consensus.ledger.ledger_state import LedgerState
from consensus.ledger.records import SecretRecord
from daemon.cluster.core import NodeCore
from daemon.config.api_settings import split_name
from daemon.files.cdn.freshness import Freshness
from daemon.files.cdn.messages import PREFIX
from daemon.files.cdn.service import Cdn
from daemon.files.cdn.settings import Settings, decode, encode, plain_host, split_host
from daemon.secrets.bucket_keys import PREFIX as KEY_PREFIX
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError, DamagedError, FreecloudError, MissingError
from mesh.http.proxies import Network, is_within
from storage.objects.service import Files
from storage.s3.cors_rules import CorsRule
from storage.s3.public_settings import PRIVATE, WebAccess

ATTEMPTS = 10
SWEEP_S = 10.0


class Directory:
    """Reads and changes buckets' public-access, CORS and CDN settings, using this node's copy of the cluster state."""

    def __init__(self, core: NodeCore, cdn: Cdn, files: Files) -> None:
        self._core = core
        self._cdn = cdn
        self._ledger, self._files = core.ledger, files
        self._secrets = SealedSecrets(core.ledger, core.keys)
        api = core.config.api
        self._names = {"localhost", *(split_name(name)[0] for name in api.names)}
        self._names.add(urlsplit(api.s3_url).hostname or "localhost")
        self._seen: tuple[LedgerState | None, int] = (None, 0)
        self._lacks_key = False
        self._records: dict[str, tuple[SecretRecord, Settings]] = {}  # by bucket id
        self._by_name: dict[str, list[Settings]] = {}  # more than one only until a removed bucket's are swept
        self._by_host: dict[str, str] = {}
        self._networks: list[Network] = []
        self._state_freshness = Freshness(self._files.indexes.refresh_ledger)
        self._bucket_freshness: dict[str, Freshness] = {}

    async def run(self) -> None:
        """On the leader, delete the settings of removed buckets. Runs until cancelled."""
        wait = self._core.change_signal.reader()
        while True:
            orphans = self._orphans() if self._ledger.is_leader else []
            for name in orphans:
                with suppress(FreecloudError):  # the next round tries again
                    await self._ledger.propose(RemoveSecret(name), deadline=trio.current_time() + SWEEP_S)
            if orphans:
                await trio.sleep(SWEEP_S)
            else:
                await wait(float("inf"))

    def _orphans(self) -> list[str]:
        secrets = self._ledger.state.secrets
        named = [name for name in secrets if name.startswith(PREFIX)]
        return [name for name in named if KEY_PREFIX + name.removeprefix(PREFIX) not in secrets]

    # --- reading ----------------------------------------------------------------------------------------------

    def named(self, bucket: str) -> list[Settings]:
        """Return the settings that were stored for a bucket of this name, without consulting its index."""
        self._follow()
        return self._by_name.get(bucket, [])

    def bucket_names(self) -> list[str]:
        self._follow()
        return sorted(self._by_name)

    def by_id(self, bucket_id: str) -> Settings | None:
        self._follow()
        return found[1] if (found := self._records.get(bucket_id)) else None

    def settings(self, bucket: str) -> Settings:
        """Return a bucket's settings, or the defaults. Raises MissingError if there is no such bucket."""
        bucket_id = self._files.bucket(bucket).bucket_id
        return self.by_id(bucket_id) or Settings(bucket, bucket_id)

    def access(self, bucket: str) -> WebAccess:
        try:
            return self.settings(bucket).access() if self.named(bucket) else PRIVATE
        except MissingError:
            return PRIVATE

    def bucket_at(self, host: str) -> str:
        self._follow()
        if not self._by_name:
            return ""
        if bucket := self._by_host.get(plain_host(host)):
            return bucket
        name = split_host(host)[0]
        bucket, _, parent = name.partition(".")
        if parent not in self._names or name in self._names:
            return ""
        return bucket if any(each.is_website for each in self._by_name.get(bucket, ())) else ""

    def is_exempt(self, address: str) -> bool:
        self._follow()
        return bool(self._networks) and is_within(address, self._networks)

    def check_keys(self) -> None:
        if self._state_freshness.has_failed:
            self._files.indexes.check_revocations()

    async def refresh(self, bucket: str = "") -> bool:
        await self._state_freshness.confirm()
        is_cacheable = True
        if self.named(bucket):  # a made-up name must not wake a Raft group or take memory
            if (freshness := self._bucket_freshness.get(bucket)) is None:
                refresh = partial(self._files.refresh, bucket, allow_stale=True)
                freshness = self._bucket_freshness[bucket] = Freshness(refresh)
            await freshness.confirm()
            is_cacheable = freshness.is_cacheable
        return is_cacheable and self._state_freshness.is_cacheable and not self._lacks_key

    async def read_access(self, bucket: str) -> WebAccess:
        return (await self.read(bucket)).access()

    async def read(self, bucket: str) -> Settings:
        """Return a bucket's settings with every acknowledged change, as long as there is a quorum."""
        await self._files.indexes.refresh_ledger()
        await self._files.refresh(bucket, allow_stale=True)
        return self.settings(bucket)

    def _follow(self) -> None:
        """Decrypt the records that have changed."""
        state = self._ledger.state
        if self._seen[0] is state and self._seen[1] == state.change_count and not self._lacks_key:
            return
        self._seen, self._lacks_key = (state, state.change_count), False
        records: dict[str, tuple[SecretRecord, Settings]] = {}
        for name, record in state.secrets.items():
            bucket_id = name.removeprefix(PREFIX)
            is_live = name.startswith(PREFIX) and KEY_PREFIX + bucket_id in state.secrets
            if is_live and (found := self._decrypt(record, self._records.get(bucket_id))):
                records[bucket_id] = found
        if records != self._records:
            self._index(records)

    def _decrypt(
        self, record: SecretRecord, known: tuple[SecretRecord, Settings] | None
    ) -> tuple[SecretRecord, Settings] | None:
        if known is not None and known[0] is record:
            return known
        try:
            return record, decode(self._secrets.plain(record.name))
        except MissingError:  # the data key was rotated, and the new one is on its way
            self._lacks_key = True
            return known
        except DamagedError:  # the bucket is private until it gets new settings
            return None

    def _index(self, records: dict[str, tuple[SecretRecord, Settings]]) -> None:
        self._records, self._by_name, self._by_host = records, {}, {}
        addresses: set[str] = set()
        for _, settings in records.values():
            self._by_name.setdefault(settings.bucket, []).append(settings)
            self._by_host.update(dict.fromkeys(settings.hosts(), settings.bucket))
            addresses.update(settings.cdn.addresses if settings.cdn else ())
        self._networks = [ipaddress.ip_network(each) for each in addresses]
        self._bucket_freshness = {name: each for name, each in self._bucket_freshness.items() if name in self._by_name}

    # --- changing ---------------------------------------------------------------------------------------------

    async def set_cors(self, bucket: str, rules: tuple[CorsRule, ...], *, deadline: float) -> None:
        await self.change(bucket, lambda settings: replace(settings, cors=rules), deadline=deadline)

    async def change(self, bucket: str, change: Callable[[Settings], Settings], *, deadline: float) -> Settings:
        """Rewrite a bucket's record with compare-and-set, and purge its CDN if the responses change.

        Raises:
            MissingError: There is no such bucket, or this node cannot decrypt its settings yet.
            UpgradeNeeded: Some nodes are too old.
        """
        for _ in range(ATTEMPTS):
            await self._files.refresh(bucket)
            await self._ledger.read_barrier(deadline=deadline)
            old = self.settings(bucket)
            if self._lacks_key:
                raise MissingError("this node cannot decrypt the settings of buckets yet", hint="try again")
            if (new := change(old)) == old:
                return new
            record = self._ledger.state.secrets.get(name := PREFIX + old.bucket_id)
            entry = PutSecret(self._secrets.seal(name, encode(new)), record.mark if record else NO_SECRET)
            try:
                committed = await self._ledger.propose(entry, deadline=deadline)
            except ConflictError:
                continue
            await self._ledger.wait_index(committed.index, deadline=deadline)
            purger = self._cdn.purger()  # also for the next upload, which may come before the next change signal
            if old.is_public and old.cdn and new.cdn and old.access() != new.access():
                purger.purge_all(new)
            return new
        raise ConflictError(f"cannot change the settings of bucket {bucket}", why="other clients keep changing them")
