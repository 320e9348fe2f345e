"""Reads a database's default privileges, and generates the ALTER DEFAULT PRIVILEGES statements for dumps.

The statements follow a dump's objects, because they must not apply to those.
"""

# ruff: noqa: S608 - the queries are assembled from constants

from __future__ import annotations

from collections.abc import Iterator

from daemon.sql.dump.dumped_objects import OWN_SCHEMAS, Ask, identifier, tolerating
from mesh.dataclass import dataclass

KINDS = {"r": "TABLES", "S": "SEQUENCES", "f": "FUNCTIONS", "T": "TYPES", "n": "SCHEMAS"}

RECORDS = f"""\
SELECT oid, pg_get_userbyid(defaclrole), (SELECT nspname FROM pg_catalog.pg_namespace n WHERE n.oid = defaclnamespace),
    defaclobjtype, pg_get_userbyid(defaclrole) = current_user
FROM pg_catalog.pg_default_acl WHERE defaclnamespace = 0 OR defaclnamespace IN ({OWN_SCHEMAS}) ORDER BY 2, 3, 4"""

GRANTS = """\
SELECT CASE WHEN a.grantee <> 0 THEN pg_get_userbyid(a.grantee) ELSE '' END, a.privilege_type, a.is_grantable
FROM pg_catalog.pg_default_acl d, aclexplode({}) a
WHERE d.oid = {} AND a.privilege_type <> 'MAINTAIN'"""
"""MAINTAIN, which an attached server may have, is unknown before PostgreSQL 17."""

NOT_APPLICABLE = "undefined_object OR insufficient_privilege OR feature_not_supported"
"""A role is missing, the restoring role is not a member of it, or it is one of PostgreSQL's predefined roles."""

PUBLIC = ""

Grants = dict[tuple[str, str], bool]
"""Maps a grantee and a privilege to whether it has the grant option."""


@dataclass(frozen=True, slots=True)
class Defaults:
    """One row of `pg_default_acl`."""

    role: str
    schema: str | None
    kind: str
    is_own: bool  # whether `role` makes the dump
    grants: Grants
    built_in: Grants

    def statements(self, *, names_role: bool = True, undo: bool = False) -> Iterator[tuple[str, str]]:
        """Yield the statements that lead from the built-in defaults to these, or back, each after its grantee."""
        old, new = (self.grants, self.built_in) if undo else (self.built_in, self.grants)
        start = "ALTER DEFAULT PRIVILEGES" + f" FOR ROLE {identifier(self.role)}" * names_role
        start += "" if self.schema is None else f" IN SCHEMA {identifier(self.schema)}"
        changes: dict[tuple[str, str], list[str]] = {}
        for key in sorted(old.keys() | new.keys()):
            if old.get(key) != new.get(key):
                changes.setdefault((key[0], _form(old.get(key), new.get(key))), []).append(key[1])
        for (grantee, form), privileges in changes.items():
            named = "PUBLIC" if grantee == PUBLIC else identifier(grantee)
            yield grantee, f"{start} {form.format(', '.join(privileges), self.kind, named)};"


def _form(old: bool | None, new: bool | None) -> str:
    if new is None:
        return "REVOKE {} ON {} FROM {}"
    if new:
        return "GRANT {} ON {} TO {} WITH GRANT OPTION"
    return "REVOKE GRANT OPTION FOR {} ON {} FROM {}" if old else "GRANT {} ON {} TO {}"


def _read(ask: Ask) -> Iterator[Defaults]:
    def grants(acl: str, oid: str | None) -> Grants:
        return {(str(to), str(privilege)): option == "t" for to, privilege, option in ask(GRANTS.format(acl, oid))}

    for oid, role, schema, letter, is_own in list(ask(RECORDS)):
        if letter in KINDS:
            built_in = grants(f"acldefault('{letter.replace('S', 's')}', defaclrole)", oid) if schema is None else {}
            stored = grants("CASE WHEN cardinality(defaclacl) > 0 THEN defaclacl END", oid)
            yield Defaults(str(role), schema, KINDS[letter], is_own == "t", stored, built_in)


def exact(ask: Ask, *, undo: bool = False, role: str = "") -> list[str]:
    """Return the statements that set, or reset, the default privileges of all roles or of one."""
    return [text for each in _read(ask) if role in ("", each.role) for _, text in each.statements(undo=undo)]


def portable(ask: Ask) -> list[str]:
    """Return statements that only warn if a role is missing. The dumping role's defaults pass to the restoring one."""
    return [
        tolerating(text, {NOT_APPLICABLE: f"left out {text.removesuffix(';')}"})
        for each in _read(ask)
        for grantee, text in each.statements(names_role=not each.is_own)
        if grantee != each.role
    ]


def of_app(ask: Ask, role: str) -> tuple[list[str], list[str]]:
    """Return the statements for an app's own database, whose only role is the app's, and those that need others."""
    kept: list[str] = []
    omitted: list[str] = []
    for each in _read(ask):
        if (each.schema or each.role) == role:
            is_for_app = each.is_own or each.role == role
            for grantee, text in each.statements(names_role=not is_for_app):
                if grantee not in (role, each.role):
                    (kept if is_for_app and grantee == PUBLIC else omitted).append(text)
    return kept, omitted
