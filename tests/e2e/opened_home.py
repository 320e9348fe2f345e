"""What can be read in the home of a node that does not run, by whoever has it with its key."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from consensus.fsm.parts import CHECK, Context
from consensus.fsm.sqlite_part import SqlitePart
from consensus.groups.state import GroupState, genesis
from consensus.ledger.ledger_state import LedgerState
from consensus.log.disk import RealDisk
from consensus.log.log_store import LogStore
from consensus.log.snapshot_store import SnapshotStore
from consensus.raft.messages import EntryKind
from consensus.replica.epochs import LEDGER_GROUP
from consensus.replica.group_effects import StateMachine
from daemon.config.home import Home
from daemon.secrets.bucket_keys import SealedBucketKeys
from daemon.secrets.keys import KeyHolder
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.security.identity import load_identity
from query.store.entries import PART as SQL
from query.store.tables import open_store
from storage.chunks.lazy_store import LazyChunkStore
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import StoredObject
from storage.index.index_rules import PART, part_of
from storage.index.index_tables import IndexTables, open_index
from storage.index.index_uploads import OpenUpload, Part
from storage.objects.bucket_keys import BucketKey


class OpenedHome:
    """Everything that its log says is taken for agreed on."""

    def __init__(self, folder: Path) -> None:
        home = Home(folder)
        identity = load_identity(home.identity)
        self._me = identity.node_id
        log = LogStore.open(RealDisk(home.log), identity.derive_key("log"), random_bytes=os.urandom)
        snapshots = SnapshotStore(RealDisk(home.snapshots), identity.derive_key("snapshots"), random_bytes=os.urandom)

        def key(name: str) -> bytes:
            return identity.derive_key(f"part:{name}:{log.store_id.hex()}")

        def index(name: str) -> SqlitePart[IndexTables]:
            return open_index(home.parts / name, key(name), name=name)

        self._indexes = [index(PART)]
        self._tables = open_store(home.parts / SQL, key(SQL))
        self._state = LedgerState(parts=[*self._indexes, self._tables])
        _replay(self._state, LEDGER_GROUP, log, snapshots)
        self._tables.close_file()
        for slot, record in self._state.directory.groups.items():
            self._indexes.append(index(part_of(slot)))
            state = GroupState(self._indexes[-1])
            state.restore(genesis(record)[1])
            _replay(state, record.number, log, snapshots)
        ledger: Any = SimpleNamespace(state=self._state)
        self._keys = SealedBucketKeys(ledger, SealedSecrets(ledger, KeyHolder(identity)))
        self.chunks = LazyChunkStore(home.chunks)
        log.close()

    def close(self) -> None:
        """Let its daemon have it again."""
        for index in self._indexes:
            index.close_file()
        self.chunks.close()

    def sql_digest(self) -> bytes:
        """What the node would tell others of its SQL tables. That takes an entry: it may not start again."""
        self._tables.run(CHECK, Context(self._state.applied + 1, 0, 0, self._me))
        view = self._tables.take_view()
        assert view is not None
        digest = view.compute_digest()
        self._tables.close_file()
        return digest

    def bucket_keys(self, bucket: str) -> list[BucketKey]:
        """All keys of the bucket that this node can open."""
        _, facts = self._bucket(bucket)
        generations = self._keys.generations(facts.bucket_id)
        return [BucketKey(each, self._keys.open(facts.bucket_id, each)) for each in generations]

    def find(self, bucket: str, key: str) -> StoredObject:
        part, facts = self._bucket(bucket)
        with part.reading() as index:
            stored = index.find(facts, key)
        assert stored is not None
        return stored

    def uploads(self, bucket: str) -> list[tuple[OpenUpload, list[Part]]]:
        """Return the bucket's incomplete multipart uploads, each with its first 100 parts."""
        part, facts = self._bucket(bucket)
        with part.reading() as index:
            uploads = list(index.uploads.each(facts))
            return [(each, index.uploads.parts(facts, each.upload_id, limit=100)) for each in uploads]

    def _bucket(self, name: str) -> tuple[SqlitePart[IndexTables], BucketFacts]:
        for part in self._indexes:
            with part.reading() as index:
                if part.applied and (facts := index.bucket(name)) is not None:
                    return part, facts
        raise AssertionError(f"no index has a bucket {name}")


def _replay(state: StateMachine, group: int, log: LogStore, snapshots: SnapshotStore) -> None:
    recovered = log.recovered(group)
    if (snapshot := snapshots.newest(group, covering=recovered.base)) is not None:
        state.restore(snapshot[1])
    for entry in recovered.entries:
        if entry.index <= state.applied:
            continue
        if entry.kind is EntryKind.NORMAL:
            state.apply(entry.index, entry.term, entry.payload)
        else:
            state.advance(entry.index)
