"""Replace the oids of enums and their labels in stored expressions by names, for display."""

from __future__ import annotations

from collections.abc import Sequence

from query.bind.enum_constants import MARK, MARKED
from query.catalog.catalog import Catalog
from query.resolution.user_types import NUMBERED, shown_user_type
from query.values.arrays import quoted


def with_enum_names(catalog: Catalog, database: int, path: Sequence[str], text: str) -> str:
    """Rewrite a stored expression or query that is shown as it is kept."""
    if MARK in text:
        enums = (enum for schema in catalog.schemas(database) for enum in catalog.enums(schema.oid))
        labels = {str(label.oid): label.name for enum in enums for label in enum.labels}
        stored = text

        def name(oid: str, start: int) -> str:
            label = labels.get(oid, oid)
            return (label if stored[start - 1] == "'" else quoted(label)).replace("'", "''")  # else it is an element

        text = MARKED.sub(lambda found: name(found[1], found.start()), text)
    return NUMBERED.sub(lambda found: shown_user_type(catalog, database, path, int(found[1])) or found[0], text)
