"""Replaces an app's objects in the built-in database with saved ones, in one transaction.

An app's objects are those that its role owns, and those in its schema that no other app owns. The records can come from
a point of the history or from a backup archive.
"""

# ruff: noqa: S608 - the queries are assembled from constants

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path

from daemon.sql.dump.dumped_objects import OWN_SCHEMAS, identifier
from daemon.sql.dump.grants import FUNCTION_NAME, Access
from daemon.sql.dump.records import CONTENT_KINDS, Observer, Record
from daemon.sql.dump.session import OWNER, explained
from daemon.sql.history.partial_load import PartialLoad
from daemon.sql.history.statements import Renaming, schema_key, split_name, subject_of
from daemon.sql.replica_secrets import role_of
from mesh.errors import ConflictError, MissingError

_RELATIONS = f"SELECT oid FROM pg_catalog.pg_class WHERE relnamespace IN ({OWN_SCHEMAS})"

PARTS = f"""\
SELECT oid::regclass::text, '' FROM pg_catalog.pg_class WHERE oid IN ({_RELATIONS}) AND relkind IN ('r', 'v', 'm')
UNION ALL SELECT attrelid::regclass::text, 'the column ' || quote_ident(attname) FROM pg_catalog.pg_attribute
    WHERE attrelid IN ({_RELATIONS} AND relkind = 'r') AND attnum > 0 AND NOT attisdropped
UNION ALL SELECT adrelid::regclass::text, 'the default of column ' || adnum FROM pg_catalog.pg_attrdef
UNION ALL SELECT conrelid::regclass::text, 'the constraint ' || quote_ident(conname) FROM pg_catalog.pg_constraint
    WHERE conrelid IN ({_RELATIONS})
UNION ALL SELECT indrelid::regclass::text, 'the index ' || indexrelid::regclass::text FROM pg_catalog.pg_index
    WHERE indrelid IN ({_RELATIONS})
UNION ALL SELECT tgrelid::regclass::text, 'the trigger ' || quote_ident(tgname) FROM pg_catalog.pg_trigger
    WHERE NOT tgisinternal
UNION ALL SELECT {FUNCTION_NAME}, '' FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
    WHERE n.oid IN ({OWN_SCHEMAS})"""
"""Everything that DROP … CASCADE can take along: an object's name, and the part of it, if it is one."""

LOCK_TIMEOUT = "60s"
NAMED_MAX = 5

HINTS = {
    "55P03": "a transaction is using the app's tables; stop the app, or end that transaction",
    "53400": "nothing was changed; the rows must fit into `sql_spill_mib`",
}


def restore_app(home: Path, records: Iterable[Record], app: str, into: str, observer: Observer) -> dict[str, int]:
    """Give the app `into` the saved objects of `app`, and count the tables and rows. Other records are skipped.

    Raises:
        ConflictError: Another role's object depends on one of the app's. Nothing was changed.
        MissingError: The records lack the built-in database. Nothing was changed.
    """
    load: _AppLoad | None = None
    try:
        with explained(f"cannot restore the tables of {into}", HINTS):
            for record in records:
                if record.kind == "database" and record.header["name"] == OWNER:
                    if load is not None:  # the backup began this database again
                        load.close()
                    load = _AppLoad(home, app, into, observer)
                elif load is not None and record.kind in CONTENT_KINDS:
                    load.add(record)
                    if record.kind == "end":
                        return {"tables": load.tables, "rows": load.rows}
    finally:
        if load is not None:
            load.close()
    raise MissingError(f"cannot restore the tables of {into}", why=f"the saved data lacks the database {OWNER}")


def _belongs_to(role: str, key: str, owner: str) -> bool:
    if key.startswith(schema_key("")) or not split_name(key)[0]:
        return False
    return owner == role or (split_name(key)[0] == role and not owner.startswith(role_of("")))


class _AppLoad(PartialLoad):
    def __init__(self, home: Path, app: str, into: str, observer: Observer) -> None:
        super().__init__(home, OWNER, observer)
        self._into, self._saved_role, self._role = into, role_of(app), role_of(into)
        self._is_clone = app != into

    def select(self, access: Access) -> None:
        saved = self.saved
        self.selected = {key for key in saved.kinds if _belongs_to(self._saved_role, key, saved.owner_of(key))}
        replaced = {key for key, owner in self.present.items() if _belongs_to(self._role, key, owner)}
        if self._is_clone:
            self.renaming = Renaming(saved.with_parts(self.selected), self._saved_role, self._role)
        else:  # what the app has been given since was not created since
            replaced -= saved.with_parts(saved.kinds.keys() - self.selected)
        self._drop(access, replaced)
        self._create_schemas()

    def _drop(self, access: Access, keys: set[str]) -> None:
        drops = [
            f"DROP {kind} IF EXISTS {name} CASCADE" for kind, name, _ in access.objects if subject_of(name) in keys
        ]
        if not drops:
            return
        drops.sort(key=lambda text: not text.startswith("DROP TABLE"))  # else their columns would be dropped one by one
        before = set(self.session.rows(PARTS))
        self.session.commit([f"SET lock_timeout = '{LOCK_TIMEOUT}'", *drops])
        lost = before - set(self.session.rows(PARTS))
        others = [(str(name), part) for name, part in lost if subject_of(str(name)) not in keys]
        if named := sorted(f"{part} of {name}" if part else name for name, part in others):
            why = f"these objects depend on them, and are not the app's: {', '.join(named[:NAMED_MAX])}"
            hint = "nothing was changed; drop those objects, and create them again afterwards"
            raise ConflictError(f"cannot restore the tables of {self._into}", why=why, hint=hint)
        self.present = {key: owner for key, owner in self.present.items() if key not in keys}

    def _create_schemas(self) -> None:
        schemas = {split_name(self.renaming.name(key))[0] for key in self.selected}
        for schema in sorted(name for name in schemas if schema_key(name) not in self.present):
            if schema != self._role:
                self.selected.add(schema_key(schema))
                continue
            if not list(self.session.rows(f"SELECT 1 FROM pg_catalog.pg_roles WHERE rolname = '{schema}'")):
                self.session.commit([f"CREATE ROLE {schema}"])
            self.session.commit([f"CREATE SCHEMA {schema} AUTHORIZATION {schema}"])

    def owner_of(self, saved_owner: str) -> str:
        return self._role if self._is_clone else saved_owner

    def may_refer_to(self, table: str) -> bool:
        return table in self.selected if self._is_clone else super().may_refer_to(table)

    def ownership(self) -> Iterator[str]:
        if not self._is_clone:
            yield from super().ownership()
            return
        copies = {self.renaming.name(key) for key in self.selected}
        for kind, name, _ in Access(self.session.rows, OWNER, with_objects=True).objects:
            if subject_of(name) in copies:
                yield f"ALTER {kind} {name} OWNER TO {identifier(self._role)};"

    def grant(self, access: Access) -> None:
        """Give each object the grants that its namesake had until now, and never those of the saved one."""
        restored = {self.renaming.name(key) for key in self.saved.with_parts(self.selected)}
        saved_access = list(self.of_selection(self.saved.access))
        had_namesake = {subject_of(name) for _, name, _ in access.objects}
        for text in map(self.renaming.statement, saved_access):
            if subject_of(text) in had_namesake:
                continue
            if text.startswith("REVOKE "):
                self.session.commit([text])
            elif text.startswith("GRANT ") and text.endswith(f" TO {identifier(self._role)};") and not self._is_clone:
                self.attempt(text, text)
            elif text.startswith("GRANT ") and not self._is_clone:
                self.observer.warn(f"a privilege on a dropped object is not restored; to give it again, run: {text}")
        for text in access.statements:
            if text.startswith(("GRANT ", "REVOKE ")) and subject_of(text) in restored:
                self.attempt(text, text)
        for grant in access.delegated():
            if subject_of(grant.sql) in restored:
                self.attempt(f"SET LOCAL ROLE {identifier(grant.grantor)}; {grant.sql}", grant.sql)
