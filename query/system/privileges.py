"""`has_table_privilege` and related functions, which take the role and the object by name or by OID.

Source: PostgreSQL 15, section 9.26.2; `acl.c`.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import product

from mesh.dataclass import dataclass
from query.catalog.definitions import Database, EnumType, Function, Index, Role, Schema, Sequence, Table, View
from query.catalog.privileges import is_member, on_column, refuse_predefined, rights_of
from query.context.settings import StatementContext
from query.errors import SqlError
from query.functions.library import Library, Scalar
from query.system import lookups
from query.system.access_lists import holds
from query.system.library import CatalogContext, seen_at
from query.system.names import INFORMATION_SCHEMA_OID, relation_name
from query.system.references import find as find_reference

LIBRARY = Library()

OF_TABLES = {
    "select": "r",
    "insert": "a",
    "update": "w",
    "delete": "d",
    "truncate": "D",
    "references": "x",
    "trigger": "t",
}
OF_COLUMNS = {word: OF_TABLES[word] for word in ("select", "insert", "update", "references")}
"""By PostgreSQL's words, the letters of `query.catalog.definitions.Grant`."""

OF_ROLES = {"member": "m", "usage": "u", "member with admin option": "a", "usage with admin option": "a"}

HIDDEN = frozenset({1260, 2964})
"""System tables that not everybody reads: `pg_authid` has passwords; by their numbers."""


@dataclass(frozen=True, slots=True)
class Kind:
    """An object kind for the `has_…_privilege` functions, such as tables: its privileges and how to look one up."""

    letters: dict[str, str]
    find: Callable[[CatalogContext, str], int]
    """The number that a name means; raises `SqlError` if there is none."""
    exists: Callable[[CatalogContext, int], bool]


# --- who ------------------------------------------------------------------------------------------------------


def _role(seen: CatalogContext, who: str | int) -> Role | None:
    """Whose privileges are asked for; None: what everybody has."""
    if isinstance(who, int):
        found = seen.catalog.find(who)
        return found if isinstance(found, Role) else None
    if who == "public":
        return None
    role = seen.catalog.role(who)
    if role is None:
        refuse_predefined(who)
        raise SqlError("42704", f'role "{who}" does not exist')
    return role


def letters_of(privileges: str, known: dict[str, str]) -> list[tuple[str, bool]]:
    """What "SELECT, INSERT WITH GRANT OPTION" asks for: letters, and whether they have to be grantable."""
    found = []
    for each in privileges.split(","):
        words = each.strip().lower()
        plain = words.removesuffix(" with grant option")
        if plain not in known:
            raise SqlError("22023", f'unrecognized privilege type: "{each.strip()}"')
        found.append((known[plain], plain != words))
    return found


# --- what -----------------------------------------------------------------------------------------------------


def _reference(type_: int, what: str, sqlstate: str) -> Callable[[CatalogContext, str], int]:
    def find(seen: CatalogContext, name: str) -> int:
        number = find_reference(seen, type_, name)
        if number is None:
            raise SqlError(sqlstate, f'{what} "{name}" does not exist')
        return number

    return find


def _is_relation(seen: CatalogContext, number: int) -> bool:
    return relation_name(seen, number) is not None


KINDS = {
    "table": Kind(OF_TABLES | {"rule": ""}, lookups.relation, _is_relation),
    "any_column": Kind(OF_COLUMNS, lookups.relation, _is_relation),
    "sequence": Kind({"usage": "U", "select": "r", "update": "w"}, lookups.relation, _is_relation),
    "schema": Kind(
        {"usage": "U", "create": "C"},
        lookups.schema,
        lambda seen, number: number == INFORMATION_SCHEMA_OID or isinstance(seen.catalog.find(number), Schema),
    ),
    "database": Kind(
        {"create": "C", "connect": "c", "temporary": "T", "temp": "T"},
        lookups.database,
        lambda seen, number: isinstance(seen.catalog.find(number), Database),
    ),
    "function": Kind({"execute": "X"}, _reference(2202, "function", "42883"), lambda seen, number: True),
    "type": Kind({"usage": "U"}, _reference(2206, "type", "42704"), lambda seen, number: True),
    "language": Kind({"usage": "U"}, lookups.language, lambda seen, number: True),
    "tablespace": Kind({"create": "C"}, lookups.tablespace, lambda seen, number: True),
}
"""By the name in the functions' names."""


def may(seen: CatalogContext, role: Role | None, number: int, letter: str, *, grantable: bool = False) -> bool:
    """Whether somebody has a privilege for an object, PostgreSQL's own objects among them."""
    found = seen.catalog.find(number)
    if isinstance(found, Database | Schema | Table | View | Sequence | EnumType | Function):
        return holds(seen.catalog, role, found, letter, grantable=grantable)
    if role is not None and "s" in role.attributes:
        return True
    if isinstance(found, Index) or seen.catalog.owner_of(number) is not None:
        return False
    return letter in "rUX" and not grantable and number not in HIDDEN


def _asked(kind: Kind, *, has_role: bool) -> Callable[..., int | None]:
    def has(moment: StatementContext, *arguments: str | int) -> int | None:
        seen = seen_at(moment)
        role = _role(seen, arguments[0]) if has_role else seen.role
        what, privileges = arguments[-2:]
        is_sequence = kind is KINDS["sequence"]
        if is_sequence:  # PostgreSQL looks at these first here, and last elsewhere
            letters_of(str(privileges), kind.letters)
        number = what if isinstance(what, int) else kind.find(seen, what)
        letters = letters_of(str(privileges), kind.letters)
        if not kind.exists(seen, number):
            return None
        if (
            is_sequence
            and not isinstance(seen.catalog.find(number), Sequence)
            and (name := relation_name(seen, number))
        ):
            raise SqlError("42809", f'"{name[1]}" is not a sequence')
        if kind.letters is OF_COLUMNS and isinstance(table := seen.catalog.find(number), Table):
            numbers = [column.number for column in table.columns if column.is_visible]
            letters += [(on_column(letter, of), grantable) for letter, grantable in letters for of in numbers]
        return int(any(may(seen, role, number, letter, grantable=grantable) for letter, grantable in letters))

    return has


for (_name, _kind), _who, _what in product(KINDS.items(), ("name_", "id_", ""), ("name", "id")):
    LIBRARY.add(f"has_{_name}_privilege_{_who}{_what}", Scalar(_asked(_kind, has_role=_who != ""), momentary=True))


# --- columns and roles ----------------------------------------------------------------------------------------


def _asked_of_column(*, has_role: bool) -> Callable[..., int | None]:
    """Those of a table are those of each of its columns, too."""

    def has(moment: StatementContext, *arguments: str | int) -> int | None:
        seen = seen_at(moment)
        role = _role(seen, arguments[0]) if has_role else seen.role
        what, column, privileges = arguments[-3:]
        number = what if isinstance(what, int) else lookups.relation(seen, what)
        of, letters = lookups.column(seen, number, column), letters_of(str(privileges), OF_COLUMNS)
        if of is None:
            return None
        if of > 0:
            letters += [(on_column(letter, of), grantable) for letter, grantable in letters]
        return int(any(may(seen, role, number, letter, grantable=grantable) for letter, grantable in letters))

    return has


for _who, _what, _column in product(("name_", "id_", ""), ("name", "id"), ("name", "attnum")):
    LIBRARY.add(
        f"has_column_privilege_{_who}{_what}_{_column}", Scalar(_asked_of_column(has_role=_who != ""), momentary=True)
    )


def _has_role(*, has_role: bool) -> Callable[..., int]:
    def has(moment: StatementContext, *arguments: str | int) -> int:
        seen = seen_at(moment)
        if "public" in arguments[:-1]:
            raise SqlError("42704", 'role "public" does not exist')
        role = _role(seen, arguments[0]) if has_role else seen.role
        of, asked = _role(seen, arguments[-2]), letters_of(str(arguments[-1]), OF_ROLES)
        if role is None or "s" in role.attributes or of is None:
            return int(role is not None and "s" in role.attributes)
        held = {"m": is_member(seen.catalog, role, of), "u": of.oid in rights_of(seen.catalog, role).roles}
        return int(any(held.get(letter) and not grantable for letter, grantable in asked))

    return has


for _who, _what in product(("name_", "id_", ""), ("name", "id")):
    LIBRARY.add(f"pg_has_role_{_who}{_what}", Scalar(_has_role(has_role=_who != ""), momentary=True))
