"""Look up a built-in SQL function's implementation by name.

`index.tsv` maps names to modules, so a lookup imports only one module. `python -m tests.tools.docs` generates it.
"""

from __future__ import annotations

from functools import cache
from importlib import import_module
from importlib.resources import files

from query.functions.library import Implementation, Library

FAMILIES = (
    "query.functions.comparisons",
    "query.functions.integers",
    "query.functions.floats",
    "query.functions.numerics",
    "query.functions.mathematics",
    "query.functions.powers",
    "query.functions.texts",
    "query.functions.char_padding",
    "query.functions.aggregates",
    "query.functions.statistics",
    "query.functions.patterns",
    "query.functions.regular_expressions",
    "query.functions.number_formats",
    "query.functions.number_readers",
    "query.functions.quoting",
    "query.functions.binary",
    "query.functions.addresses",
    "query.functions.series",
    "query.functions.randomness",
    "query.functions.degrees",
    "query.functions.names",
    "query.functions.variadic",
    "query.functions.dates",
    "query.functions.intervals",
    "query.functions.date_parts",
    "query.functions.date_steps",
    "query.functions.date_zones",
    "query.functions.date_to_char",
    "query.functions.date_from_char",
    "query.functions.arrays",
    "query.functions.array_search",
    "query.functions.json_access",
    "query.functions.jsonb_changes",
    "query.functions.json_builders",
    "query.functions.json_records",
    "query.functions.jsonpaths",
    "query.functions.records",
    "query.functions.enums",
    "query.functions.percentiles",
    "query.functions.uuids",
    "query.functions.hashing",
    "query.functions.trigrams",
    "query.functions.citexts",
    "query.system.session_facts",
    "query.system.objects",
    "query.system.object_rows",
    "query.functions.keywords",
    "query.system.privileges",
    "query.system.sequences",
    "query.system.routine_definitions",
    "query.system.sizes",
    "query.system.triggers",
    "query.system.locks",
    "query.functions.hashes",
)
"""The modules that have a `LIBRARY`."""


@cache
def _index() -> dict[str, str]:
    lines = files("query.functions").joinpath("index.tsv").read_text().splitlines()
    return {name: family for family, names in (line.split("\t") for line in lines) for name in names.split(" ")}


def find(name: str) -> Implementation | None:
    """What a function does, by its name (`query.functions.library`); None: this database does not have it."""
    family = _index().get(name)
    if family is None:
        return None
    library: Library = import_module(family).LIBRARY
    return library.known[name]


def is_implemented(name: str) -> bool:
    """Return whether `find` has this function, without importing it."""
    return name in _index()


def needs_session(name: str) -> bool:
    """Return whether a function may read the catalog or the state of its session, beyond settings and times."""
    is_of_extension = name == "pgcrypto_crypt" or (name.startswith("trgm_") and name.endswith(("_op", "_limit")))
    return is_of_extension or _index().get(name, "").startswith("query.system.")


def index() -> str:
    """What belongs into `index.tsv`."""
    return "".join(f"{family}\t{' '.join(import_module(family).LIBRARY.known)}\n" for family in sorted(FAMILIES))
