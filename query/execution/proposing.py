"""A transaction's changes on their way into the ledger: what each of its tables has, and the entry with all of that."""

from __future__ import annotations

import secrets
from collections.abc import Sequence
from dataclasses import replace
from itertools import count

import trio

from query.access import Access, harmless
from query.catalog import Catalog
from query.definitions import CATALOG, Table
from query.emit.changes import WrittenChange
from query.errors import SqlError
from query.execution.changing import Outcome
from query.execution.clashes import Defined, refuse_clashes
from query.execution.pieces import ChangedRows, in_pieces
from query.execution.tools import Tools
from query.store import entries
from query.store.entries import SQL, Commit, ObjectChange, Stage, TableRead

COMMIT_S = 30.0
"""For an entry to be agreed on."""

TRIES_MAX = 100
"""Of definitions, while others are committed between the look at the catalog and their own entry."""


async def propose(access: Access, entry: Commit, rows: Sequence[ChangedRows]) -> None:
    """Have the entry agreed on with all of its rows; what does not fit goes before it."""
    pieces = in_pieces(rows)
    last, name, number = next(pieces), b"", 0
    for piece in pieces:
        name = name or secrets.token_bytes(16)
        stage = SQL.encode(Stage(name, number, last))
        with harmless("a large transaction could not be handed over"):
            await access.propose(stage, deadline=trio.current_time() + COMMIT_S, takes_long=True)
        last, number = piece, number + 1
    payload = SQL.encode(Commit(entry.objects, last, entry.reads, name, entry.sequences))
    takes_long = bool(name or entry.objects)
    await access.propose(payload, deadline=trio.current_time() + COMMIT_S, takes_long=takes_long)


async def propose_defined(
    tools: Tools, entry: Commit, rows: Sequence[ChangedRows], defined: Defined, stored: Catalog
) -> None:
    """`propose`, with definitions that were made over this catalog; see `execution.clashes`."""
    written = {oid: b"" if now is None else CATALOG.encode(now) for oid, now in defined.items()}
    for attempt in count(1):
        newest = tools.short_reads.newest_catalog()
        refuse_clashes(defined, stored, newest)
        changes = (ObjectChange(oid, newest.entry_of(oid), definition) for oid, definition in written.items())
        objects = tuple(change for change in changes if change.before or change.definition)
        reads = (*entry.reads, TableRead(entries.CATALOG, newest.version))
        try:
            return await propose(tools.access, replace(entry, objects=objects, reads=reads), rows)
        except SqlError as error:
            if error.sqlstate != "40001" or attempt == TRIES_MAX:
                raise
            await tools.access.read_barrier(deadline=trio.current_time() + COMMIT_S)
            if tools.short_reads.newest_catalog().version == newest.version:
                raise
    raise AssertionError("the last attempt raises")


def changed_rows(written: WrittenChange, table: Table, outcome: Outcome, catalog: Catalog) -> ChangedRows:
    """A statement's rows, for the store."""
    entry, rows = catalog.entry_of(table.oid), outcome.rows
    if written.kind == "insert":
        return ChangedRows(table.oid, entry, written.columns, inserted=[row.values or () for row in rows])
    if written.kind == "delete":
        return ChangedRows(table.oid, entry, (), deleted=[(row.number, row.stamp) for row in rows])
    places = [place for place, number in enumerate(written.columns) if number in written.changed]
    updated = [(row.number, row.stamp, *((row.values or ())[place] for place in places)) for row in rows]
    return ChangedRows(table.oid, entry, tuple(written.columns[place] for place in places), updated=updated)
