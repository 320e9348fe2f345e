"""CREATE TYPE … AS ENUM, and changes to an enum's labels.

Source: PostgreSQL 15, `typecmds.c` (DefineEnum, AlterEnum), `pg_enum.c`.
"""

from __future__ import annotations

from dataclasses import replace

from query.catalog.definitions import EnumType
from query.defining.draft import Draft
from query.defining.names import has_type
from query.errors import SqlError
from query.parse.routine_tree import AddValue, CreateEnum, RenameValue
from query.parse.tokens import IDENTIFIER_BYTES_MAX
from query.types import ARRAY_OF, ENUM_ARRAYS, ENUMS
from query.values.enum_labels import new_labels, with_label

LABELS_MAX = 4000
"""This many labels of the greatest length still make a small catalog record."""


def create_enum(draft: Draft, statement: CreateEnum) -> str:
    schema, name = draft.schema_to_create_in(statement.name, -1), statement.name[-1]
    if has_type(draft.catalog, schema.oid, name):
        raise SqlError("42710", f'type "{name}" already exists')
    _check_count(len(statement.labels))
    seen: set[str] = set()
    for label in statement.labels:
        _check_label(label)
        if label in seen:
            raise SqlError("23505", f'enum label "{label}" is used more than once')
        seen.add(label)
    oid = ENUMS + draft.context.new_number() % (ENUM_ARRAYS - ENUMS)  # a trial plan has numbers from 2**31 on
    labels = new_labels(statement.labels, draft.context.new_number)
    grants = draft.first_grants("type", schema.oid)
    draft.put(EnumType(oid, schema.oid, name, draft.context.role.oid, ARRAY_OF[oid], labels, grants))
    return "CREATE TYPE"


def add_value(draft: Draft, enum: EnumType, action: AddValue) -> None:
    _check_label(action.label)
    if any(each.name == action.label for each in enum.labels):
        text = f'enum label "{action.label}" already exists'
        if not action.if_not_exists:
            raise SqlError("42710", text)
        draft.notice(f"{text}, skipping", "42710")
        return
    _check_count(len(enum.labels) + 1)
    place = len(enum.labels) if action.neighbor is None else _place(enum, action.neighbor) + (not action.before)
    draft.put(replace(enum, labels=with_label(enum.labels, place, action.label, draft.context.new_number())))


def rename_value(draft: Draft, enum: EnumType, action: RenameValue) -> None:
    _check_label(action.new)
    place, labels = _place(enum, action.old), list(enum.labels)
    if any(each.name == action.new for each in labels):
        raise SqlError("42710", f'enum label "{action.new}" already exists')
    labels[place] = replace(labels[place], name=action.new)
    draft.put(replace(enum, labels=tuple(labels)))


def _place(enum: EnumType, label: str) -> int:
    for place, each in enumerate(enum.labels):
        if each.name == label:
            return place
    raise SqlError("22023", f'"{label}" is not an existing enum label')


def _check_label(label: str) -> None:
    if len(label.encode()) > IDENTIFIER_BYTES_MAX:
        detail = f"Labels must be {IDENTIFIER_BYTES_MAX} bytes or less."
        raise SqlError("42602", f'invalid enum label "{label}"', detail=detail)


def _check_count(count: int) -> None:
    if count > LABELS_MAX:
        raise SqlError("54000", f"an enum can have at most {LABELS_MAX} labels")
