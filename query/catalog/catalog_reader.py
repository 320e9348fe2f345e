"""Load the SQL catalog from the node's replicated SQLite database, rereading only the objects that have changed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing

import apsw

from query.catalog.catalog import Catalog
from query.catalog.definitions import CATALOG, Object

Objects = Mapping[int, tuple[int, Object]]


class CatalogReader:
    """Loads the catalog and caches the newest version read. All sessions of a process share one reader."""

    def __init__(self) -> None:
        self._catalog: Catalog | None = None

    @property
    def newest(self) -> Catalog | None:
        """What was read last; there may be a newer one."""
        return self._catalog

    def read(self, connection: apsw.Connection) -> Catalog:
        """The catalog that this connection sees now; within a read transaction, the one of its rows."""
        # A query that has not ended keeps SQLite at one state, while another process goes on applying entries.
        snapshot = connection.execute("SELECT entry FROM changed WHERE oid = 0")
        row = snapshot.fetchone()
        assert row is not None and isinstance(row[0], int), "a store is born with its first catalog"
        version, known = row[0], self._catalog
        if known is not None and known.version == version:
            return known
        before = known.objects if known is not None else {}
        with closing(snapshot):
            found = Catalog(dict(_objects(connection, before)), version)
        if known is None or known.version < version:
            self._catalog = found
        return found


def _objects(connection: apsw.Connection, known: Objects) -> Iterator[tuple[int, tuple[int, Object]]]:
    """All of them; those that are the same as before are not read."""
    for oid, entry in connection.execute("SELECT oid, entry FROM objects").fetchall():
        assert isinstance(oid, int) and isinstance(entry, int), "the table is STRICT"
        same = known.get(oid)
        if same is not None and same[0] == entry:
            yield oid, same
            continue
        row = connection.execute("SELECT definition FROM objects WHERE oid = ?", (oid,)).fetchone()
        assert row is not None and isinstance(row[0], bytes), "the table is STRICT"
        definition: Object = CATALOG.decode(row[0])
        yield oid, (entry, definition)
