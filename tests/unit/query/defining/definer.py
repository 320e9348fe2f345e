"""Definitions carried out on a catalog in memory: what a session does, without rows."""

from __future__ import annotations

from itertools import count

from query.backend import Notice
from query.catalog.catalog import Catalog
from query.catalog.definitions import Object, Table
from query.defining.plan import plan_definition
from query.defining.plan_types import Context, DdlPlan
from query.parse import command_tree as commands
from query.parse.definition_tree import Definition
from query.parse.statement import parse, split
from query.store.catalog import DATABASE, OWNER, PG_CATALOG, PUBLIC_SCHEMA

FIRST: tuple[Object, ...] = (OWNER, DATABASE, PG_CATALOG, PUBLIC_SCHEMA)


class Definer:
    """One person's work on an empty database."""

    def __init__(self) -> None:
        self.catalog = Catalog({found.oid: (1, found) for found in FIRST}, 1)
        self.role = OWNER.name
        self.notices: tuple[Notice, ...] = ()
        self._numbers = count(16384)

    def run(self, script: str) -> DdlPlan:
        """What the last one of these definitions came to."""
        planned: DdlPlan | None = None
        for text in split(script):
            planned = self.define(text)
        assert planned is not None, "there was a definition"
        return planned

    def define(self, text: str) -> DdlPlan:
        statement = parse(text)
        if isinstance(statement, commands.SetParameter) and statement.name == "role":
            self.role = (statement.values or ("",))[0]
            return DdlPlan((), "SET")
        assert isinstance(statement, Definition), text
        role = self.catalog.role(self.role)
        assert role is not None, self.role
        context = Context(DATABASE.oid, role, lambda: next(self._numbers), "SCRAM:{}".format, session_role=OWNER)
        self.notices = ()
        planned = plan_definition(self.catalog, statement, context)
        self.notices = planned.notices
        self.catalog = self.catalog.with_changes(planned.changes)
        return planned

    def table(self, name: str, schema: str = "public") -> Table:
        found = self.catalog.schema(DATABASE.oid, schema)
        assert found is not None, schema
        table = self.catalog.relation(found.oid, name)
        assert isinstance(table, Table), name
        return table
