"""The entry point of DDL planning, which computes the catalog changes for a statement."""

from __future__ import annotations

from dataclasses import replace

from query.catalog.catalog import Catalog
from query.catalog.privileges import require
from query.defining.altering import alter
from query.defining.comments import comment
from query.defining.default_privileges import alter_default_privileges
from query.defining.draft import Draft
from query.defining.dropping import drop_objects
from query.defining.granting import grant, reassign_owned
from query.defining.indexes import create_index
from query.defining.materialized import create_materialized_view, refresh
from query.defining.member_rules import check_changes
from query.defining.members import define_member
from query.defining.plan_types import Context, DdlPlan
from query.defining.renaming import referring
from query.defining.roles import alter_role, alter_role_setting, create_role, grant_role
from query.defining.schemas import DraftedNames, create_database, create_schema
from query.defining.sequences import alter_sequence, create_sequence, sequences_of
from query.defining.tables import create_table, create_table_as
from query.defining.triggers import renew_tables
from query.defining.views import create_view
from query.errors import SqlError
from query.parse.definition_tree import (
    Alter,
    AlterDefaultPrivileges,
    AlterRole,
    AlterRoleSetting,
    AlterSequence,
    Comment,
    CreateDatabase,
    CreateIndex,
    CreateMaterializedView,
    CreateRole,
    CreateSchema,
    CreateSequence,
    CreateTable,
    CreateTableAs,
    CreateView,
    Definition,
    Drop,
    Grant,
    GrantRole,
    ReassignOwned,
    Refresh,
    SchemaElement,
    Truncate,
)
from query.parse.routine_tree import MemberDefinition
from query.resolution.user_types import naming

ELEMENT_ORDER = (CreateSequence, CreateTable, CreateView, CreateIndex, Grant)
"""Of CREATE SCHEMA, however they are written: `parse_utilcmd.c` (transformCreateSchemaStmtElements)."""


def plan_definition(catalog: Catalog, statement: Definition, context: Context) -> DdlPlan:
    """What a definition changes, and what is to be done with rows then.

    Raises:
        SqlError: It makes no sense, or this role must not do it; nothing has changed.
    """
    draft = Draft(catalog, context)
    with naming(catalog, context.database, context.search_path):
        tag = _carry_out(draft, statement)
    renew_tables(draft)
    planned = draft.planned(tag)
    check_changes(draft, planned.changes)
    return planned


def _carry_out(draft: Draft, statement: Definition) -> str:
    """Returns the tag."""
    match statement:
        case CreateTable():
            return create_table(draft, statement)
        case CreateTableAs():
            return create_table_as(draft, statement)
        case CreateIndex():
            return create_index(draft, statement)
        case CreateView():
            return create_view(draft, statement)
        case CreateMaterializedView():
            return create_materialized_view(draft, statement)
        case Refresh():
            return refresh(draft, statement)
        case CreateSequence():
            return create_sequence(draft, statement)
        case CreateSchema():
            return _schema_with_elements(draft, statement)
        case CreateDatabase():
            return create_database(draft, statement)
        case Alter():
            return alter(draft, statement)
        case AlterSequence():
            return alter_sequence(draft, statement)
        case Drop():
            return drop_objects(draft, statement)
        case Truncate():
            return _truncate(draft, statement)
        case Comment():
            return comment(draft, statement)
    if isinstance(statement, MemberDefinition):
        return define_member(draft, statement)
    return _carry_out_on_roles(draft, statement)


def _carry_out_on_roles(draft: Draft, statement: Definition) -> str:
    match statement:
        case CreateRole():
            return create_role(draft, statement)
        case AlterRole():
            return alter_role(draft, statement)
        case AlterRoleSetting():
            return alter_role_setting(draft, statement)
        case Grant():
            return grant(draft, statement)
        case AlterDefaultPrivileges():
            return alter_default_privileges(draft, statement)
        case GrantRole():
            return grant_role(draft, statement)
        case ReassignOwned():
            return reassign_owned(draft, statement)
    raise AssertionError(f"{type(statement).__name__} is no definition")


def _schema_with_elements(draft: Draft, statement: CreateSchema) -> str:
    """Its owner makes them, and looks for names there first."""
    tag, outer = create_schema(draft, statement), draft.context
    owner = outer.role if statement.owner is None else draft.role(statement.owner)
    name = statement.name or owner.name
    elements = [_within(name, each) for each in statement.elements]
    known = outer.settings.objects
    draft.context = replace(
        outer,
        role=owner,
        session_role=outer.session_role or outer.role,
        search_path=(name, *outer.search_path),
        settings=replace(outer.settings, objects=known and DraftedNames(draft, known)),
    )
    for element in sorted(elements, key=lambda each: ELEMENT_ORDER.index(type(each))):
        _carry_out(draft, element)
    draft.context = outer
    return tag


def _within(schema: str, element: SchemaElement) -> SchemaElement:
    if isinstance(element, Grant):
        return element
    name = element.table if isinstance(element, CreateIndex) else element.name
    if len(name) == 1:
        name = (schema, *name)
    if name[-2] != schema:
        what = f"CREATE specifies a schema ({name[-2]}) different from the one being created ({schema})"
        raise SqlError("42P15", what)
    return replace(element, table=name) if isinstance(element, CreateIndex) else replace(element, name=name)


def _truncate(draft: Draft, statement: Truncate) -> str:
    """Tables are emptied together with those that refer to them, or not at all."""
    wanted = {table.oid: table for table in (draft.table(name) for name in statement.tables)}
    waiting = list(wanted.values())
    while waiting:
        table = waiting.pop(0)
        require(draft.catalog, draft.context.role, table, "D")
        for other in referring(draft, table):
            if other.oid in wanted:
                continue
            if not statement.cascade:
                detail = f'Table "{other.name}" references "{table.name}".'
                hint = f'Truncate table "{other.name}" at the same time, or use TRUNCATE ... CASCADE.'
                what = "cannot truncate a table referenced in a foreign key constraint"
                raise SqlError("0A000", what, detail=detail, hint=hint)
            draft.notice(f'truncate cascades to table "{other.name}"')
            wanted[other.oid] = other
            waiting.append(other)
    draft.emptied += wanted
    if statement.restart_identity:
        for table in wanted.values():
            for sequence in sequences_of(draft, table):
                draft.require_owner(sequence)
                draft.restarted.append((sequence.oid, sequence.start))
    return "TRUNCATE TABLE"
