"""One SQL database, loaded from the entries of a backup in many small transactions.

The session is a superuser's, but no other role's code gets its privileges. Triggers and checks are added after the
rows, and COPY evaluates no default. Checks are validated, and materialized views computed, as their owners. Until the
end, every function of an ordinary role is SECURITY DEFINER, which covers generated columns and indexes.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping

from daemon.backup.archiving.archive import Entry
from daemon.backup.archiving.databases_grants import FUNCTION_NAME, as_full_access
from daemon.backup.archiving.databases_roles import Role, search_path
from daemon.backup.archiving.databases_session import OWNER, Session, explained, sqlstate
from daemon.backup.archiving.sections import Context, unknown_entry
from daemon.sql.dump import default_privileges
from daemon.sql.dump.definition_order import in_dependency_order
from daemon.sql.dump.dumped_objects import KEPT_FUNCTIONS, OWN_SCHEMAS, identifier, literal
from daemon.sql.dump.row_batches import Batches
from daemon.sql.dump.syntax import NOT_COMPUTABLE
from mesh.errors import FreecloudError

INVOKERS = f"""\
SELECT {FUNCTION_NAME} FROM pg_catalog.pg_proc p JOIN pg_catalog.pg_namespace n ON n.oid = p.pronamespace
WHERE p.oid IN ({KEPT_FUNCTIONS}) AND NOT p.prosecdef
    AND p.proowner NOT IN (SELECT oid FROM pg_catalog.pg_roles WHERE rolsuper)"""  # noqa: S608

CLEARING = f"""\
SELECT 'DROP SCHEMA ' || quote_ident(nspname) || ' CASCADE' FROM pg_catalog.pg_namespace WHERE oid IN ({OWN_SCHEMAS})
UNION ALL SELECT 'DROP EXTENSION IF EXISTS ' || quote_ident(extname) || ' CASCADE' FROM pg_catalog.pg_extension
    WHERE extname <> 'plpgsql'"""  # noqa: S608

EXISTS = "SELECT 1 FROM pg_catalog.pg_database WHERE datname = {}"

STATEMENTS_TOGETHER = 100
STATEMENT_BYTES_TOGETHER = 1024 * 1024

OWN_FAULT = (*NOT_COMPUTABLE, "53200")
"""Errors of a user's expression or query, which do not stop the restore."""


class DatabaseLoad:
    """Restores one SQL database from its backup entries, from the `database` entry to the `end` entry."""

    def __init__(self, name: str, roles: Mapping[str, Role], context: Context) -> None:
        self._name, self._roles, self._context = name, roles, context
        self._session: Session | None = None
        self._confined: list[str] | None = None
        self._has_definitions = self._is_attached = False
        self._rows = 0

    def begin(self, *, is_attached: bool, is_repeated: bool) -> None:
        """Create the database, or empty it if an earlier attempt may have written to it."""
        self._context.progress(f"database {self._name}")
        self._is_attached = is_attached
        with explained(f"cannot restore the database {self._name}"):
            self._session = Session(self._context.home)
            exists = bool(list(self._session.rows(EXISTS.format(literal(self._name)))))
            if is_attached:
                if not exists:
                    self._context.warn(f"the privileges on {self._name} were not restored, because it is not attached")
                    self.close()
                return
            if not exists:
                self._session.alone("", f"CREATE DATABASE {identifier(self._name)}")
            if self._name != OWNER:
                self.close()
                self._session = Session(self._context.home, self._name)
            if is_repeated:
                self._session.commit([str(text) for (text,) in self._session.rows(CLEARING)])
            # Existing default privileges would add grants to the restored objects.
            _run_all(self._session, default_privileges.exact(self._session.rows, undo=True))

    def apply(self, entry: Entry) -> None:
        if (session := self._session) is None:
            return
        header = entry.header
        subject = f"the table {header['table']} of the database" if "table" in header else "the database"
        with explained(f"cannot restore {subject} {self._name}"):
            if entry.kind in ("rows", "check", "refresh") and self._confined is None:
                self._confined = [str(name) for (name,) in session.rows(INVOKERS)]
                _run_all(session, (f"ALTER FUNCTION {name} SECURITY DEFINER" for name in self._confined))
            match entry.kind:
                case "statements" if self._is_attached:
                    _run_all(session, as_full_access(map(json.loads, entry.body)))
                case "grant" if self._is_attached:
                    for text in as_full_access([header["sql"]]):
                        self._grant(session, header["grantor"], text)
                case "statements" if not self._has_definitions:
                    self._has_definitions = True
                    _run_all(session, in_dependency_order(map(json.loads, entry.body)))
                case "statements":
                    _run_all(session, map(json.loads, entry.body))
                case "grant":
                    self._grant(session, header["grantor"], header["sql"])
                case "rows":
                    self._copy(session, header["table"], header["columns"], header["owner"], entry.body)
                case "check" | "foreign_key":
                    table, name, owner = header["table"], header["name"], header["owner"]
                    text = f"ALTER TABLE {table} VALIDATE CONSTRAINT {name}"
                    otherwise = f"the constraint {name} of {table} is restored as NOT VALID"
                    self._attempt(session, owner, _as(owner, text) if entry.kind == "check" else text, otherwise)
                case "refresh":
                    text = f"REFRESH MATERIALIZED VIEW {header['view']}"
                    self._attempt(session, header["owner"], text, f"the materialized view {header['view']} stays empty")
                case "end":
                    _run_all(session, (f"ALTER FUNCTION {name} SECURITY INVOKER" for name in self._confined or ()))
                case _:
                    raise unknown_entry(entry)

    def close(self) -> None:
        if self._session is not None:
            self._session.close()
            self._session = None

    def _grant(self, session: Session, grantor: str, text: str) -> None:
        """Grant in the grantor's name, so that revoking its privilege still takes this one along."""
        try:
            session.commit([f"SET LOCAL ROLE {identifier(grantor)}", text])
        except FreecloudError as error:
            if sqlstate(error) not in ("42501", "22023"):  # it has lost its access to the schema, or was dropped
                raise
            session.commit([text])
            self._context.warn(f"in the database {self._name}, the owner replaces {grantor} as the grantor of: {text}")

    def _copy(self, session: Session, table: str, columns: list[str], owner: str, lines: Iterable[bytes]) -> None:
        text = f"COPY {table} ({', '.join(columns)}) FROM stdin" if columns else f"COPY {table} FROM stdin"
        for batch, _ in Batches().cut(lines):
            if batch:
                session.alone(search_path(self._roles.get(owner)), text, b"".join(batch))
                self._rows += len(batch)
                self._context.progress(f"database {self._name}: {self._rows} rows, at {table}")

    def _attempt(self, session: Session, owner: str, text: str, otherwise: str) -> None:
        try:
            session.alone(search_path(self._roles.get(owner)), text)
        except FreecloudError as error:
            if not sqlstate(error).startswith(OWN_FAULT):
                raise
            self._context.warn(f"in the database {self._name}, {otherwise}: {error.what}")


def _as(role: str, text: str) -> str:
    """Wrap a statement in a SECURITY DEFINER function. After a mere SET ROLE, its code could set the role back."""
    function, body = "pg_temp.freecloud_restore()", f"BEGIN EXECUTE {literal(text)}; END"
    return (
        f"CREATE FUNCTION {function} RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS {literal(body)}; "
        f"ALTER FUNCTION {function} OWNER TO {identifier(role)}; SELECT {function}; DROP FUNCTION {function}"
    )


def _run_all(session: Session, statements: Iterable[str]) -> None:
    """Run statements in transactions that stay far below the limit on definitions."""
    batch: list[str] = []
    size = 0
    for text in statements:
        batch.append(text)
        size += len(text)
        if len(batch) >= STATEMENTS_TOGETHER or size >= STATEMENT_BYTES_TOGETHER:
            session.commit(batch)
            batch, size = [], 0
    if batch:
        session.commit(batch)
