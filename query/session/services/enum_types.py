"""The enum types that a session sees, for reading parameters, writing results and casting at run time."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING
from weakref import ref

from query.errors import SqlError
from query.resolution.user_types import enum_in
from query.store.error_details import ENUM_MARK
from query.types import enum_of
from query.values.codecs import codec_of

if TYPE_CHECKING:
    from query.catalog.catalog import Catalog
    from query.catalog.definitions import EnumType
    from query.context.settings import Settings
    from query.session.state import SessionState

KNOWN_MAX = 500

_MARKED = re.compile(f"{ENUM_MARK}([0-9]{{10}}):([0-9a-f]+){ENUM_MARK}")


class SessionEnums:
    """Caches a session's enum types per catalog. Cached plans keep this object, so it references the session weakly."""

    def __init__(self, state: SessionState) -> None:
        self._state = ref(state)
        self._known: dict[tuple[int, int], tuple[int, EnumType]] = {}
        """Committed enums with their catalog version, by database and oid, because the worker switches databases."""

    def find(self, type_: int, *, newest: bool) -> EnumType | None:
        """Return the enum type with this oid, or None; see `query.context.function_context.ObjectNames.enum`."""
        state = self._state()
        if state is None:
            return None
        catalog = _catalog_of(state)
        known = self._known.get((state.database, type_))
        if known is not None and not newest and known[0] >= catalog.version and not catalog.changes:
            return known[1]
        found = enum_in(catalog, state.database, type_)
        if found is not None and not catalog.entry_of(type_):  # this session has created or altered it
            return found
        if known is not None and not newest and known[0] >= catalog.version:
            return known[1]
        if found is None or newest:
            catalog = _newest_catalog(state)
            found = enum_in(catalog, state.database, type_) or found
        if found is None:  # it was dropped while a result is still being sent
            return None if known is None else known[1]
        if len(self._known) >= KNOWN_MAX:
            self._known.clear()
        self._known[state.database, type_] = catalog.version, found
        return found

    def is_new_label(self, type_: int, key: bytes) -> bool:
        """Return whether the current transaction has added this label to an already committed enum type."""
        state = self._state()
        transaction = None if state is None else state.transaction
        if transaction is None or transaction.catalog.entry_of(type_):
            return False
        committed = transaction.stored.enum(type_)
        return committed is not None and all(label.key != key for label in committed.labels)


def with_labels(detail: str, settings: Settings) -> str:
    """Replace the enum values in an error's detail (`query.store.error_details.marked`) with their labels."""

    def label(found: re.Match[str]) -> str:
        if not enum_of(int(found[1])):
            return found[0]
        try:
            return codec_of(int(found[1])).write_text(bytes.fromhex(found[2]), -1, settings)
        except SqlError, ValueError, TypeError:  # its type was rolled back, or it is text that looks like a mark
            return "?"

    return _MARKED.sub(label, detail) if ENUM_MARK in detail else detail


def _newest_catalog(state: SessionState) -> Catalog:
    """Return the newest committed catalog that this process knows, even if the session's snapshot is older."""
    stored = state.stored_catalog()
    return state.shared.catalogs.newest or stored


def _catalog_of(state: SessionState) -> Catalog:
    """Return the catalog that the session sees. It is not refreshed here, because every statement does that."""
    if state.transaction is not None:
        return state.transaction.catalog
    return state.tools.temporary.over(state.known_catalog())
