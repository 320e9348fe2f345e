"""The list of available extensions, with the versions that PostgreSQL 15 installs."""

from __future__ import annotations

from mesh.dataclass import dataclass
from query.errors import POSTGRES_HINT, SqlError

ALWAYS = "plpgsql"
"""The extension that every database has. It has no catalog record."""


@dataclass(frozen=True, slots=True)
class AvailableExtension:
    name: str
    version: str
    comment: str
    trusted: bool = True  # the CREATE privilege on the database is enough to install it


KNOWN = {
    each.name: each
    for each in (
        AvailableExtension("btree_gin", "1.3", "support for indexing common datatypes in GIN"),
        AvailableExtension("citext", "1.6", "data type for case-insensitive character strings"),
        AvailableExtension("pg_trgm", "1.6", "text similarity measurement and index searching based on trigrams"),
        AvailableExtension("pgcrypto", "1.3", "cryptographic functions"),
        AvailableExtension(ALWAYS, "1.0", "PL/pgSQL procedural language"),
        AvailableExtension("uuid-ossp", "1.1", "generate universally unique identifiers (UUIDs)"),
    )
}


def require(name: str, version: str = "") -> AvailableExtension:
    """Return an available extension.

    Raises:
        SqlError: 0A000 for any other name, 22023 for any other version.
    """
    found = KNOWN.get(name)
    if found is None:
        raise SqlError(
            "0A000",
            f'extension "{name}" is not available',
            detail=f"The available extensions are {', '.join(KNOWN)}.",
            hint=f"{POSTGRES_HINT} For extensions that it lacks too, attach a server with `freecloud db attach`.",
        )
    if version not in ("", found.version):
        what = f'extension "{name}" has no installation script nor update path for version "{version}"'
        raise SqlError("22023", what, hint=f"The available version is {found.version}.")
    return found
