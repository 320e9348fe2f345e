"""The statements that restore the owners and privileges of a database and of its objects."""

# ruff: noqa: S608 - the queries are assembled from constants and quoted names

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from itertools import groupby

from daemon.sql.dump import default_privileges
from daemon.sql.dump.dumped_objects import KEPT_FUNCTIONS, OWN_SCHEMAS, Ask, identifier, literal
from daemon.sql.dump.session import OWNER
from mesh.dataclass import dataclass

FUNCTION_NAME = """\
quote_ident(n.nspname) || '.' || quote_ident(p.proname) || '(' || pg_get_function_identity_arguments(p.oid) || ')'"""

_DATABASE = """\
SELECT 'DATABASE' AS kind, quote_ident(datname) AS name, '' AS part, datdba AS owner, datacl AS acl
FROM pg_catalog.pg_database WHERE datname = {}"""

_OBJECTS = (
    f"""SELECT 'SCHEMA' AS kind, quote_ident(nspname) AS name, '' AS part, nspowner AS owner, nspacl AS acl
    FROM pg_catalog.pg_namespace WHERE oid IN ({OWN_SCHEMAS})""",
    f"""SELECT 'TYPE' AS kind, format_type(oid, NULL) AS name, '' AS part, typowner AS owner, typacl AS acl
    FROM pg_catalog.pg_type WHERE typtype = 'e' AND typnamespace IN ({OWN_SCHEMAS})""",
    f"""SELECT 'FUNCTION' AS kind, {FUNCTION_NAME} AS name, '' AS part, proowner AS owner, proacl AS acl
    FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
    WHERE p.oid IN ({KEPT_FUNCTIONS})""",
    f"""SELECT CASE relkind WHEN 'r' THEN 'TABLE' WHEN 'v' THEN 'VIEW' WHEN 'm' THEN 'MATERIALIZED VIEW'
        ELSE 'SEQUENCE' END AS kind, oid::regclass::text AS name, '' AS part, relowner AS owner, relacl AS acl
    FROM pg_catalog.pg_class WHERE relnamespace IN ({OWN_SCHEMAS}) AND relkind IN ('r', 'v', 'm', 'S')""",
    f"""SELECT 'TABLE' AS kind, c.oid::regclass::text AS name, quote_ident(attname) AS part, relowner AS owner,
        attacl AS acl
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_attribute ON attrelid = c.oid
    WHERE relnamespace IN ({OWN_SCHEMAS}) AND relkind IN ('r', 'm') AND attacl IS NOT NULL AND NOT attisdropped""",
)
"""Each query lists objects of one kind. `part` is the column of a column's privileges."""

_WITH_GRANTS = """\
SELECT o.kind, o.name, o.part, pg_get_userbyid(o.owner), o.acl IS NULL,
    CASE WHEN a.grantee <> 0 THEN pg_get_userbyid(a.grantee) END, pg_get_userbyid(a.grantor), a.privilege_type,
    a.is_grantable
FROM ({}) o LEFT JOIN LATERAL aclexplode(o.acl) a ON true ORDER BY 1, 2, 3"""

_OWNED_SEQUENCES = """\
SELECT s.seqrelid::regclass::text FROM pg_catalog.pg_sequence s JOIN pg_catalog.pg_depend d ON d.objid = s.seqrelid
WHERE d.refobjsubid > 0 AND d.deptype IN ('a', 'i') AND d.classid = 'pg_catalog.pg_class'::regclass"""

OPEN_TO_ALL = ("DATABASE", "FUNCTION", "TYPE")
"""PUBLIC has privileges on a new object of these kinds."""


def as_full_access(statements: Iterable[str]) -> Iterator[str]:
    """Rewrite the saved grants on a managed or attached database, which takes ALL only as a whole.

    An archive has one statement for each privilege. In one of 0.3.0 or earlier, CONNECT alone stands for ALL.
    """
    for text in statements:
        if not text.startswith(("GRANT CREATE ON ", "GRANT TEMPORARY ON ")):
            yield re.sub(r"^GRANT CONNECT ON ", "GRANT ALL ON ", text)


@dataclass(frozen=True, slots=True)
class Grant:
    target: str  # with its kind, as GRANT takes it
    column: str
    privilege: str
    grantee: str | None  # None is PUBLIC
    grantor: str
    is_grantable: bool

    @property
    def sql(self) -> str:
        privilege = f"{self.privilege} ({self.column})" if self.column else self.privilege
        grantee = "PUBLIC" if self.grantee is None else identifier(self.grantee)
        return f"GRANT {privilege} ON {self.target} TO {grantee}{' WITH GRANT OPTION' * self.is_grantable};"


class Access:
    """Reads a SQL database's object owners and privileges, and generates the statements that restore them.

    Attributes:
        statements: The SQL for a superuser to run. Its grants are recorded as made by each object's owner.
        owners: The owner of each relation.
        objects: The kind, name and owner of each object.
    """

    def __init__(self, ask: Ask, database: str, *, with_objects: bool) -> None:
        self.statements: list[str] = []
        self.owners: dict[str, str] = {}
        self.objects: list[tuple[str, str, str]] = []
        self._direct: list[Grant] = []
        self._delegated: list[Grant] = []
        self._linked = {name for (name,) in ask(_OWNED_SEQUENCES)}
        for query in (_DATABASE.format(literal(database)), *(_OBJECTS if with_objects else ())):
            for key, rows in groupby(ask(_WITH_GRANTS.format(query)), key=lambda row: row[:5]):
                kind, name, column, owner, is_default = map(str, key)
                target = f"{'TABLE' if kind.endswith('VIEW') else kind} {name}"
                if not column:
                    self._add_object(kind, name, owner, is_default=is_default == "t")
                for *_, grantee, grantor, privilege, is_grantable in rows:
                    if privilege is not None and grantee != owner:
                        grant = Grant(target, column, privilege, grantee, str(grantor), is_grantable == "t")
                        (self._direct if grantor == owner else self._delegated).append(grant)
        self.statements += [grant.sql for grant in self._direct]
        self.statements += default_privileges.exact(ask) if with_objects else []

    def _add_object(self, kind: str, name: str, owner: str, *, is_default: bool) -> None:
        self.objects.append((kind, name, owner))
        if kind in ("TABLE", "MATERIALIZED VIEW"):
            self.owners[name] = owner
        is_public = (kind, name) == ("SCHEMA", "public")  # it exists already, with USAGE for PUBLIC
        follows_table = kind == "SEQUENCE" and name in self._linked
        if (owner != OWNER or is_public) and not follows_table:
            self.statements.append(f"ALTER {kind} {name} OWNER TO {identifier(owner)};")
        if is_public or (kind in OPEN_TO_ALL and not is_default):
            self.statements.append(f"REVOKE ALL ON {kind} {name} FROM PUBLIC;")

    def delegated(self) -> Iterator[Grant]:
        """Yield the grants that others than the owner have made, each after the grant option that allowed it."""
        ready, waiting = self._direct, self._delegated
        while waiting and ready:
            options = {(each.target, each.privilege, each.column, each.grantee) for each in ready if each.is_grantable}
            ready = [
                each
                for each in waiting
                if any((each.target, each.privilege, column, each.grantor) in options for column in ("", each.column))
            ]
            done = set(ready)
            waiting = [each for each in waiting if each not in done]
            yield from ready
        yield from waiting
