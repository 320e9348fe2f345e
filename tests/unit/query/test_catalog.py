"""The catalog after changes is the one that is made of the same objects anew."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest

from query.catalog.catalog import Catalog, constraints_of
from query.catalog.definitions import Table
from query.errors import SqlError
from query.parse.statement import split
from query.store.catalog import DATABASE
from tests.unit.query.defining.definer import Definer

SCRIPTS = Path(__file__).parents[2] / "conformance" / "definition_scripts"


def answers(catalog: Catalog) -> object:
    """All that it tells by names and numbers."""
    found = []
    for schema in catalog.schemas(DATABASE.oid):
        for relation in catalog.relations(schema.oid):
            parts = constraints_of(relation) if isinstance(relation, Table) else ()
            by_name = [(catalog.number_in(schema.oid, part.name), catalog.owner_of(part.oid)) for part in parts]
            found.append((relation, by_name, catalog.indexes(relation.oid), catalog.is_referred_to(relation.oid)))
    return found, catalog.roles(), sorted(catalog.databases)


@pytest.mark.parametrize("script", ["tables", "altering", "roles"])
def test_changes_and_a_new_beginning_come_to_the_same(script: str) -> None:
    definer = Definer()
    for text in split((SCRIPTS / f"{script}.sql").read_text()):
        with suppress(SqlError):
            definer.define(text)
        assert not definer.catalog.has_constraint(2200, "nobody has this name")
        assert answers(definer.catalog) == answers(Catalog(definer.catalog.objects, 1)), text
