"""The types that a client of the API declares for a statement's parameters."""

from __future__ import annotations

from collections.abc import Sequence

from mesh.errors import UsageError
from query.errors import SqlError
from query.pgwire.client import PgClient
from query.resolution.types import all_types

ARRAY = "array"
"""An array whose element type the statement decides."""

ACCEPT_ARRAY_TEXT = ("json", "jsonb", "text", "varchar", "bpchar", "name", "bytea")
"""Types that would read the text of an array, such as {}, as some other value."""


async def declared_types(client: PgClient, text: str, names: Sequence[str | None]) -> list[int]:
    """Return the OIDs for a Parse message, with 0 for each type that the statement decides.

    Raises:
        UsageError: A name is not that of a built-in type.
        SqlError: 42804, an array is given for a single value.
    """
    known = all_types().by_name
    if unknown := [name for name in names if name is not None and name != ARRAY and name not in known]:
        raise UsageError(f"unknown parameter type {unknown[0][:80]!r}", hint="use a name of pg_type, such as int8")
    oids = [0 if name is None or name == ARRAY else known[name].oid for name in names]
    if ARRAY in names:
        scalars = {known[name].oid: name for name in ACCEPT_ARRAY_TEXT}
        for number, (name, oid) in enumerate(zip(names, await client.parameter_types(text, oids), strict=False), 1):
            if name == ARRAY and oid in scalars:
                what = f"parameter ${number} is an array, but the statement takes {scalars[oid]}"
                hint = f"pass each parameter as its own argument, or cast it, as in ${number}::text[]"
                raise SqlError("42804", what, hint="mark the value as JSON" if "json" in scalars[oid] else hint)
    return oids
