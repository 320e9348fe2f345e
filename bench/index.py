"""Claim: a million small objects are listed at 20,000 keys a second or more, and use almost no memory.

This measures the object index alone: Raft entries are applied in batches while a thread syncs them to disk. The
baseline is Python's own SQLite, unencrypted, with the same keys and records in one table and the same batch size, but
without preconditions, counters or stored results. `--count` is the number of objects.
"""

from __future__ import annotations

import os
import random
import sqlite3
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from time import monotonic

from bench.harness import Claim, Figure, Peer, Run, main
from bench.meshes import scratch
from bench.processes import pss_mib
from consensus.ledger.ledger_facts import Context
from mesh.names import NodeId
from storage.chunks.chunks import ChunkCipher, ChunkRef
from storage.index.content import pack_refs
from storage.index.index_entries import FILES, INDEX, Content, MakeBucket, PutObject, StoredObject
from storage.index.index_tables import open_index
from storage.objects.objects import encrypt_inline

SEED = 5
BATCH = 64
"""Entries that are committed at a time, while many write."""

FOLDERS = 1000
PAGE = 1000
KEYS_A_SECOND = 20_000
WITHIN_MAX = 10_000
"""Objects whose bytes lie in the index as well, 4 KiB each: beyond some 60,000 of them others have chunks."""

MEMORY_MIB = 32
"""What the index in memory may take, with a tenth of the objects."""

BLOCKED_S = 0.05
"""So long a call may keep a node's loop from all else."""

ME, BUCKET = NodeId("me"), "photos"
PEER = "plain SQLite"


class Index:
    """Ours."""

    def __init__(self, folder: Path) -> None:
        self.part = open_index(folder, bytes(32))
        self._applied = 0
        self.longest_s = 0.0
        self.apply([FILES.encode(MakeBucket(BUCKET, "1"))])

    def apply(self, changes: list[bytes]) -> float:
        """In one batch; returns how long it took."""
        started = monotonic()
        with self.part.batch():
            for change in changes:
                self._applied += 1
                self.part.run(change, Context(self._applied, 1, 1000, ME))
        taken = monotonic() - started
        self.longest_s = max(self.longest_s, taken)
        return taken

    def put_all(self, keys: list[str], content: Content | None = None) -> float:
        """Seconds that the loop of a node would have had no time for others."""
        taken = 0.0
        with ThreadPoolExecutor(1) as thread:
            settled = thread.submit(self.part.checkpoint)
            for start in range(0, len(keys), BATCH):
                taken += self.apply([FILES.encode(put(key, content or CONTENT)) for key in keys[start : start + BATCH]])
                if settled.done():
                    settled.result()
                    settled = thread.submit(self.part.checkpoint)
            settled.result()
        return taken

    def list_all(self, delimiter: str = "") -> int:
        found, after, is_last = 0, "", False
        with self.part.reading() as tables:
            bucket = tables.bucket(BUCKET)
            assert bucket is not None
            while not is_last:
                page = tables.list_page(bucket, delimiter=delimiter, after=after, limit=PAGE)
                found += len(page.objects) + len(page.prefixes)
                after, is_last = page.after, not page.after
        return found


class Plain:
    """The peer."""

    def __init__(self, folder: Path) -> None:
        self._connection = sqlite3.connect(folder / "plain", isolation_level=None)
        self._connection.execute("PRAGMA journal_mode = wal")
        self._connection.execute("PRAGMA synchronous = normal")
        self._connection.execute("CREATE TABLE objects (key BLOB PRIMARY KEY, record BLOB) WITHOUT ROWID")

    def put_all(self, keys: list[str]) -> float:
        taken = 0.0
        for start in range(0, len(keys), BATCH):
            rows = [(key.encode(), INDEX.encode(stored(key))) for key in keys[start : start + BATCH]]
            started = monotonic()
            self._connection.execute("BEGIN")
            self._connection.executemany("INSERT OR REPLACE INTO objects VALUES (?, ?)", rows)
            self._connection.execute("COMMIT")
            taken += monotonic() - started
        return taken

    def list_all(self) -> int:
        found = 0
        for page in self._pages():
            found += len([INDEX.decode(record, StoredObject) for _, record in page])
        return found

    def _pages(self) -> Iterator[list[tuple[bytes, bytes]]]:
        after = b""
        while page := self._connection.execute(
            "SELECT key, record FROM objects WHERE key > ? ORDER BY key LIMIT ?", (after, PAGE)
        ).fetchall():
            yield page
            after = page[-1][0]


def put(key: str, content: Content) -> PutObject:
    return PutObject(BUCKET, "1", key, "0" * 32, "image/jpeg", (), content, (), ())


def stored(key: str) -> StoredObject:
    return StoredObject(key, "0" * 32, "image/jpeg", (), CONTENT, 1000)


CONTENT = Content(4096, 0, pack_refs([ChunkRef(bytes(range(32)), bytes(32), 4096, 4096)]))


def rate(count: int, do: Callable[[], int]) -> float:
    started = monotonic()
    found = do()
    assert found == count, f"{found} of {count} were listed"
    return count / (monotonic() - started)


def measure(run: Run) -> None:
    rng = random.Random(SEED)
    keys = [f"{rng.randrange(FOLDERS):04}/{rng.getrandbits(64):016x}.jpg" for _ in range(run.count)]
    folders = len({key.partition("/")[0] for key in keys})
    basis = f"{run.count} objects"
    with scratch() as folder:
        index = Index(folder / "index")
        before = pss_mib(os.getpid())
        put_s = index.put_all(keys)
        run.note(f"{run.count} objects are put")
        listed = rate(run.count, index.list_all)
        memory = pss_mib(os.getpid()) - before
        with_folders = rate(folders, lambda: index.list_all("/"))
        started = monotonic()
        with closing(index.part.copier()()) as copy:
            copy_s, size_mib = monotonic() - started, copy.size_bytes / 2**20
        small = Index(folder / "small")
        within = keys[:WITHIN_MAX]
        small.put_all(within, encrypt_inline(os.urandom(4096), ChunkCipher(bytes(32))).content)
        small_listed = rate(len(within), small.list_all)
        run.note("the peer's turn")
        plain = Plain(folder)
        plain_put_s = plain.put_all(keys)
        plain_listed = rate(run.count, plain.list_all)
    put_rate, plain_put_rate = run.count / put_s, run.count / plain_put_s
    run.figure(Figure("put", put_rate, "objects/s", basis, peer=Peer(PEER, plain_put_rate), at_least=True))
    run.figure(Figure("the longest batch", index.longest_s, "s", f"{BATCH} objects", BLOCKED_S))
    run.figure(Figure("listed", listed, "keys/s", basis, KEYS_A_SECOND, Peer(PEER, plain_listed), at_least=True))
    of_small = f"{len(within)} objects of 4 KiB"
    run.figure(Figure("listed with their bytes beside", small_listed, "keys/s", of_small, KEYS_A_SECOND, at_least=True))
    run.figure(Figure("listed as folders", with_folders, "folders/s", f"{folders} folders"))
    run.figure(Figure("memory", memory, "MiB", basis, MEMORY_MIB))
    run.figure(Figure("a copy", copy_s, "s", f"{size_mib:.0f} MiB"))


CLAIM = Claim("index", __doc__ or "", measure, smoke=20_000, full=1_000_000)

if __name__ == "__main__":
    sys.exit(main(CLAIM))
