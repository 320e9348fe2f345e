"""The functions of installed extensions as catalog records, for lookups by name such as GRANT and `regprocedure`."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from query.catalog.catalog import Catalog
from query.catalog.definitions import Function, FunctionParameter
from query.extensions import signatures
from query.resolution.types import declared_types


def functions_in(catalog: Catalog, database: int, schemas: Collection[str] | None = None) -> Iterator[Function]:
    """Yield the functions of the extensions in these schemas, or in all. The catalog does not store these records."""
    for extension in catalog.extensions(database):
        if schemas is None or catalog.schema_of(extension).name in schemas:
            types = declared_types()
            for name, oid, _, takes, result, *_ in signatures.functions_of(extension.name):
                parameters = tuple(FunctionParameter("", types[each].oid) for each in takes.split(",") if each)
                yield Function(
                    int(oid), extension.schema, name, extension.owner, parameters, types[result].oid, "c", ""
                )
