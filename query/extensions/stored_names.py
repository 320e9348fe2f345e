"""The names by which stored expressions and views refer to the functions and types of extensions.

They are qualified by a fixed placeholder schema (`STORED_SCHEMA`), so that neither the search path nor renaming a
schema changes their meaning.
"""

from __future__ import annotations

import re

from query.catalog.catalog import Catalog
from query.extensions import signatures
from query.extensions.installed import STORED_SCHEMA, schema_of_extension
from query.parse.written import quoted

_NAME = re.compile(rf"""'(?:[^']|'')*+'|(?<![\w$."]){STORED_SCHEMA}\.("?)(\w+)\1""")
"""Matches string constants too, so that their contents are skipped."""


def _extension_of(name: str) -> str:
    return name if name == "citext" else next((each for each, _ in signatures.functions().get(name, ())), "")


def extensions_in(text: str) -> set[str]:
    """Return the extensions whose functions or types a stored text names."""
    return {_extension_of(name) for _, name in _NAME.findall(text)} - {""} if STORED_SCHEMA in text else set()


def with_extension_schemas(catalog: Catalog, database: int, text: str) -> str:
    """Rewrite a stored text so that it names the extensions' real schemas."""

    def shown(found: re.Match[str]) -> str:
        schema = schema_of_extension(catalog, database, _extension_of(found[2] or ""))
        return found[0] if schema is None else quoted(schema) + found[0].removeprefix(STORED_SCHEMA)

    return _NAME.sub(shown, text) if STORED_SCHEMA in text else text
