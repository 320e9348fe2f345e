"""Formats privileges as ACL arrays, as in `pg_class.relacl`: {owner=arwdDxt/owner,=r/owner}.

Source: PostgreSQL 15, section 5.7; `acl.c` (aclitemout, acldefault).
"""

from __future__ import annotations

from dataclasses import replace

from query.catalog.catalog import Catalog
from query.catalog.definitions import PUBLIC, Grant, Role
from query.catalog.privileges import ALL, FOR_ALL, Grantable, Rights, grants_on, meant_by, rights_of
from query.types import Value
from query.values.array_form import listed

LETTERS = "arwdDxtXUCTcsA"
"""In the order in which they are written."""


def access_list(catalog: Catalog, found: Grantable) -> Value:
    """All grants of an object; NULL if nobody has said anything."""
    if not grants_on(found):
        return None
    return listed([written(catalog, grant) for grant in all_grants(found) if grant.privileges])


def access_list_of_column(catalog: Catalog, found: Grantable, column: int) -> Value:
    """The grants on one column alone; NULL if there are none."""
    grants = grants_on(found, column)
    return listed([written(catalog, grant) for grant in grants]) if grants else None


def all_grants(found: Grantable) -> list[Grant]:
    """What was granted, with what the owner has by himself."""
    told = [
        replace(each, privileges=ALL[type(found)]) if each.role == each.grantor == found.owner else each
        for each in grants_on(found)
    ]
    granted = {grant.role: grant for grant in told}
    usual = [(PUBLIC, FOR_ALL.get(type(found), "")), (found.owner, ALL[type(found)])]
    missing = [Grant(role, letters, "", found.owner) for role, letters in usual if letters and role not in granted]
    return [*missing, *told]


def written(catalog: Catalog, grant: Grant) -> str:
    """One of them, as an `aclitem` looks."""
    letters = (letter + "*" * (letter in grant.grantable) for letter in LETTERS if letter in grant.privileges)
    grantee = "" if grant.role == PUBLIC else _name(catalog, grant.role)
    return f"{grantee}={''.join(letters)}/{_name(catalog, grant.grantor)}"


def _name(catalog: Catalog, role: int) -> str:
    name = getattr(catalog.find(role), "name", str(role))
    is_plain = name.replace("_", "a").isalnum()
    return name if is_plain else '"' + name.replace('"', '""') + '"'


# --- who may --------------------------------------------------------------------------------------------------


def holds(catalog: Catalog, role: Role | None, found: Grantable, letter: str, *, grantable: bool = False) -> bool:
    """Whether a role has a privilege; None: whether everybody has."""
    if role is not None and ("s" in role.attributes or role.oid == found.owner):
        return True
    rights = rights_of(catalog, role) if role is not None else Rights(frozenset(), is_superuser=False)
    if rights.is_superuser or found.owner in rights.roles:
        return True
    all_of_them = found.grants if meant_by(letter)[1] else all_grants(found)
    grants = (grant for grant in all_of_them if grant.role in rights.roles | {PUBLIC})
    return any(letter in (grant.grantable if grantable else grant.privileges) for grant in grants)
