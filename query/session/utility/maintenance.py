"""ANALYZE, VACUUM, REINDEX, CLUSTER and CHECKPOINT, which only check their targets and the user's privileges.

Source: PostgreSQL 15, `vacuum.c` (vacuum_is_relation_owner), `indexcmds.c` (ExecReindex), `cluster.c`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from query.backend import Notice
from query.catalog.definitions import Relation
from query.catalog.privileges import is_owner
from query.defining.draft import Draft
from query.errors import SqlError
from query.execution.reading.portals import TagResult
from query.parse.command_tree import Maintain, Names
from query.prepared import Execution
from query.resolution.system_tables import system_table_named
from query.session.config.roles import is_superuser
from query.session.ddl.definitions import context_of
from query.session.utility.transactions import require_alone

if TYPE_CHECKING:
    from query.session.state import SessionState


def maintain(state: SessionState, statement: Maintain) -> Execution:
    what = statement.what
    if what == "vacuum":
        require_alone(state, "VACUUM")
    state.learn_definitions()
    catalog = state.catalog
    draft = Draft(catalog, context_of(state, state.place(catalog)))
    role = draft.context.role
    if what == "checkpoint" and not is_superuser(role):
        raise SqlError("42501", "must be superuser to do CHECKPOINT")
    for name in statement.tables:
        if what in ("reindex", "cluster"):
            _require_owner(draft, statement.kind, name)
            continue
        named = draft.database if system_table_named(name, draft.path) else _relation(draft, name)
        if not is_owner(catalog, role, named) and not is_owner(catalog, role, draft.database):
            skipped = f'skipping "{name[-1]}" --- only table or database owner can {what} it'
            state.notices.append(Notice("WARNING", "01000", skipped))
    return TagResult(what.upper())


def _require_owner(draft: Draft, kind: str, name: Names) -> None:
    if kind == "schema":
        draft.require_owner(draft.schema(name[-1]))
    elif kind in ("database", "system"):
        if name != (draft.database.name,):
            raise SqlError("0A000", "can only reindex the currently open database")
        draft.require_owner(draft.database)
    elif system_table_named(name, draft.path):
        if not is_superuser(draft.context.role):
            raise SqlError("42501", f"must be owner of table {name[-1]}")
    else:
        draft.require_owner(_relation(draft, name))


def _relation(draft: Draft, name: Names) -> Relation:
    """Look up a relation; a constraint's index gives its table. Raises 42P01, or 3F000 if the schema is missing."""
    if len(name) > 1:
        draft.schema(name[-2])
    if draft.find(name) is None and (keyed := draft.key_named(name)):
        return keyed[0]
    return draft.relation(name)
