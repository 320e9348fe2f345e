"""Share links in a bucket's index: their table and the rules for it. Imported on first use.

The links are beside the objects, so the entry that deletes an object also ends its links. The entry that adds the first
link creates the table, so all replicas get it at the same place in the log.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from consensus.fsm.sqlite_state import SqliteState, Value
from consensus.ledger.ledger_entries import Result
from consensus.ledger.ledger_facts import Context, done, missing, refused
from storage.index.index_buckets import BucketFacts
from storage.index.index_entries import (
    INDEX,
    AddShare,
    EndShare,
    HandOverShares,
    ShareLink,
    StoredObject,
    decode_record,
)
from storage.index.index_rules import no_bucket, number_of

if TYPE_CHECKING:
    from storage.index.index_reader import IndexReader

SHARES_MAX = 10_000
"""Links in one bucket that have not expired."""

_CREATE = (
    """CREATE TABLE shares (
        bucket INTEGER NOT NULL, id TEXT NOT NULL, key BLOB NOT NULL, version TEXT NOT NULL,
        generation INTEGER NOT NULL, until_ms INTEGER NOT NULL, maker TEXT NOT NULL, record BLOB NOT NULL,
        PRIMARY KEY (bucket, id)) STRICT, WITHOUT ROWID""",
    "CREATE INDEX shares_of_objects ON shares (bucket, key, version)",
)
_ADD = "INSERT OR IGNORE INTO shares VALUES (?, ?, ?, ?, ?, ?, ?, ?)"
_COUNT = "SELECT count(*) FROM shares WHERE bucket = ?"
_FIND = "SELECT record, maker FROM shares WHERE bucket = ? AND id = ?"
_PAGE = "SELECT record, maker FROM shares WHERE bucket = ? AND id > ? ORDER BY id LIMIT ?"
_PRUNE = "DELETE FROM shares WHERE bucket = ? AND (until_ms <= ? OR generation < ?)"
_END = "DELETE FROM shares WHERE bucket = ? AND id = ?"
_END_OF_OBJECT = "DELETE FROM shares WHERE bucket = ? AND key = ? AND version = ?"
_END_OF_MAKER = "DELETE FROM shares WHERE bucket = ? AND instr(' ' || maker || ' ', ?)"
_HAND_OVER = "UPDATE shares SET maker = ? WHERE bucket = ? AND instr(' ' || maker || ' ', ?)"
_CLEAR = "DELETE FROM shares WHERE bucket = ?"

Made = tuple[ShareLink, str]
"""A link and its maker."""


class ShareTables:
    """The share links of one index."""

    def __init__(self, state: SqliteState, index: IndexReader) -> None:
        self._state = state
        self._index = index

    def find(self, bucket: BucketFacts, link_id: str) -> Made | None:
        row = self._state.row(_FIND, (bucket.number, link_id)) if self._index.has_shares else None
        return None if row is None else _made(row)

    def page(self, bucket: BucketFacts, after: str, limit: int) -> list[Made]:
        """List links by id, including those that no longer work."""
        if not self._index.has_shares:
            return []
        with closing(self._state.rows(_PAGE, (bucket.number, after, limit))) as rows:
            return [_made(row) for row in rows]

    def target(self, bucket: BucketFacts, link: ShareLink) -> StoredObject | None:
        """Return what a link serves. The id of the null version is reused, so a version's time must match too."""
        if not link.version:
            return self._index.find(bucket, link.key)
        record, _ = self._index.find_version(bucket, link.key, number_of(link.version)) or (None, 0)
        return record if isinstance(record, StoredObject) and record.modified_ms == link.version_ms else None

    # --- applying entries -------------------------------------------------------------------------------------

    def run(self, change: AddShare | EndShare | HandOverShares, context: Context) -> Result:
        bucket = self._index.bucket(change.bucket)
        if bucket is None:
            return no_bucket(change.bucket)
        if isinstance(change, AddShare):
            return self._add(bucket, change, context)
        if not self._index.has_shares:
            return done()
        if isinstance(change, EndShare):
            self._state.run(_END, (bucket.number, change.link_id))
        elif change.new_maker:
            self._state.run(_HAND_OVER, (change.new_maker, bucket.number, f" {change.label} "))
        else:
            self._state.run(_END_OF_MAKER, (bucket.number, f" {change.label} "))
        return done()

    def _add(self, bucket: BucketFacts, change: AddShare, context: Context) -> Result:
        link = change.link
        if bucket.bucket_id != change.bucket_id:
            return no_bucket(change.bucket)
        if self.target(bucket, link) is None:
            return missing(f"no object {link.key!r} in {bucket.name}")
        if not self._index.has_shares:
            for statement in _CREATE:
                self._state.run(statement)
        self._state.run(_PRUNE, (bucket.number, context.time_ms, link.generation))
        if self._state.row(_COUNT, (bucket.number,)) == (SHARES_MAX,):
            hint = "end some with `freecloud storage unshare`, or use presigned URLs, which are not stored"
            return refused("limit.shares", f"bucket {bucket.name} has {SHARES_MAX} share links", hint=hint)
        columns = link.link_id, link.key.encode(), link.version, link.generation, link.until_ms, change.maker
        self._state.run(_ADD, (bucket.number, *columns, INDEX.encode(link)))
        return done(link.link_id)

    def end_links_to(self, bucket: BucketFacts, key: str, version: str = "") -> None:
        """End the links to an object's current content, or to one version."""
        self._state.run(_END_OF_OBJECT, (bucket.number, key.encode(), version))

    def clear(self, bucket: BucketFacts) -> None:
        self._state.run(_CLEAR, (bucket.number,))


def _made(row: tuple[Value, ...]) -> Made:
    return decode_record(row[0], ShareLink), str(row[1])
