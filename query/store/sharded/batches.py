"""Combine the inserts of a batch into one commit, because most of a small sharded commit's cost is fixed."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby

import msgpack

from query.catalog.definitions import Table
from query.store.catalog import Catalog
from query.store.entries import ShardedCommit, TableChanges

Entry = tuple[object, bytes]


def insert_runs(entries: Sequence[Entry], catalog: Catalog) -> Iterator[tuple[list[Entry], ShardedCommit | None]]:
    """Split a batch into runs of entries, each with an equivalent commit if there is one.

    If that commit is accepted, each entry of its run would have been, with the same resulting state. If it is refused,
    the caller must apply them one by one. Apply each run before taking the next, which may depend on its catalog.
    """
    for shape, alike in groupby(entries, lambda entry: _shape(entry[0])):
        run = list(alike)
        commits = [entry for entry, _ in run if isinstance(entry, ShardedCommit)]
        yield run, _combined(commits, catalog) if shape and len(run) > 1 else None


def _shape(entry: object) -> object:
    """Return all that must be equal in the commits of a run, or None unless the entry only inserts into one table."""
    if not isinstance(entry, ShardedCommit) or len(entry.tables) != 1:
        return None
    (changes,) = entry.tables
    if entry.objects or entry.staged or entry.sequences or entry.seen or entry.images or entry.reliance.since:
        return None
    if changes.updated or changes.deleted or changes.emptied or any(read.table for read in entry.reads):
        return None
    if not entry.reliance.tenure and (entry.reliance.locked or entry.reliance.referred):  # each counts as another epoch
        return None
    return changes.table, changes.definition, changes.columns, entry.reads, entry.reliance


def _combined(commits: Sequence[ShardedCommit], catalog: Catalog) -> ShardedCommit | None:
    first = commits[0]
    (changes,) = first.tables
    _, table = catalog.find(changes.table) or (0, None)
    if not isinstance(table, Table) or any(key.target == table.oid for key in table.foreign_keys):
        return None  # a row must not find its parent in a later commit
    try:
        rows = msgpack.packb([row for each in commits for row in msgpack.unpackb(each.tables[0].inserted)])
    except ValueError, TypeError:  # the malformed one is refused when it is applied alone
        return None
    tables = (TableChanges(changes.table, changes.definition, changes.columns, rows),)
    return ShardedCommit((), tables, first.reads, b"", (), (), first.reliance, min([each.since for each in commits]))
