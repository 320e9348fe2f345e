"""The extensions that a database on the managed PostgreSQL server may have."""

from __future__ import annotations

from collections.abc import Iterable

from mesh.errors import UsageError

POSTGIS = "postgis"
"""The name of both the extension and its package, which the server gets when a database first needs it."""

SAFE_EXTENSIONS = (
    "autoinc", "bloom", "dict_xsyn", "earthdistance", "insert_username", "intagg", "moddatetime", "pg_stat_statements",
    "pgrowlocks", POSTGIS, "sslinfo", "vector",
)  # fmt: skip
"""Only a superuser can create these, but they give a role no access to files, the network or other databases."""

TRUSTED_EXTENSIONS = (
    "btree_gin", "btree_gist", "citext", "cube", "dict_int", "fuzzystrmatch", "hstore", "intarray", "isn", "lo",
    "ltree", "pg_trgm", "pgcrypto", "plpgsql", "seg", "tablefunc", "tcn", "tsm_system_rows", "tsm_system_time",
    "unaccent", "uuid-ossp",
)  # fmt: skip
"""The owner of a database can create these itself."""

EXTENSIONS = tuple(sorted((*SAFE_EXTENSIONS, *TRUSTED_EXTENSIONS)))


def check_extensions(names: Iterable[str]) -> tuple[str, ...]:
    """Return the names sorted and without duplicates. Raise UsageError if one is unknown or unsafe."""
    wanted = tuple(sorted(set(names)))
    for name in wanted:
        if name not in EXTENSIONS:
            hint = "write `vector`" if name == "pgvector" else f"choose from {', '.join(EXTENSIONS)}"
            raise UsageError(f"the extension {name[:60]!r} is not available", hint=hint, code="postgres.extension")
    return wanted
