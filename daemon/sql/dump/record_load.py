"""One SQL database, loaded from its records in many small transactions.

The session is a superuser's, but no other role's code gets its privileges. Triggers and checks are added after the
rows, and COPY evaluates no default. Checks are validated, and materialized views computed, as their owners. Until the
end, every function of an ordinary role is SECURITY DEFINER, which covers generated columns and indexes.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from daemon.sql.dump import default_privileges
from daemon.sql.dump.definition_order import in_dependency_order
from daemon.sql.dump.dumped_objects import KEPT_FUNCTIONS, OWN_SCHEMAS, identifier, literal
from daemon.sql.dump.grants import FUNCTION_NAME, as_full_access
from daemon.sql.dump.rebuilding import Rebuilder, with_shared_schemas
from daemon.sql.dump.records import Observer, Record
from daemon.sql.dump.roles import Role, search_path
from daemon.sql.dump.row_batches import Batches
from daemon.sql.dump.session import OWNER, Session, explained, sqlstate
from daemon.sql.dump.syntax import NOT_COMPUTABLE, NOT_IMMUTABLE, partial_restore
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
    """Restores one SQL database from the records that follow its `database` record."""

    def __init__(self, name: str, roles: Mapping[str, Role], context: Observer) -> None:
        self._name, self._roles, self._context = name, roles, context
        self._session: Session | None = None
        self._confined: list[str] | None = None
        self._may_run: Callable[[str], bool] = lambda function: True
        self._has_definitions = self._is_attached = False
        self._rows = 0
        self._rebuilder = Rebuilder(lambda text: self._require_session().rows(text), self._attempt)
        self._path = ""  # the statement that sets the search path for the next attempts
        self._computed: dict[str, str] = {}  # the owners of the loaded tables whose rows a user's function sees

    def begin(self, home: Path, *, is_attached: bool, is_repeated: bool) -> None:
        """Create the database, or empty it if an earlier attempt may have written to it."""
        self._context.progress(f"database {self._name}")
        self._is_attached = is_attached
        with explained(f"cannot restore the database {self._name}"):
            self._session = Session(home)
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
                self._session = Session(home, self._name)
            if is_repeated:
                self._session.commit([str(text) for (text,) in self._session.rows(CLEARING)])
            # Existing default privileges would add grants to the restored objects.
            _run_all(self._session, default_privileges.exact(self._session.rows, undo=True))

    def begin_within(self, session: Session, may_run: Callable[[str], bool]) -> None:
        """Load into a database that is in use. Only functions whose signature `may_run` accepts are confined."""
        self._session, self._may_run = session, may_run

    def apply(self, entry: Record) -> None:
        if (session := self._session) is None:
            return
        header = entry.header
        subject = f"the table {header['table']} of the database" if "table" in header else "the database"
        with explained(f"cannot restore {subject} {self._name}"):
            if entry.kind in ("rows", "check", "refresh") and self._confined is None:
                self._confined = [str(name) for (name,) in session.rows(INVOKERS) if self._may_run(str(name))]
                _run_all(session, (f"ALTER FUNCTION {name} SECURITY DEFINER" for name in self._confined))
            match entry.kind:
                case "statements" if self._is_attached:
                    _run_all(session, as_full_access(map(json.loads, entry.body)))
                case "grant" if self._is_attached:
                    for text in as_full_access([header["sql"]]):
                        self._grant(session, header["grantor"], text)
                case "statements" if not self._has_definitions:
                    self._has_definitions = True
                    _run_all(session, in_dependency_order(map(json.loads, entry.body)), self._rebuilder)
                case "statements":
                    self._complete_tables()
                    _run_all(session, map(json.loads, entry.body))
                case "grant":
                    self._grant(session, header["grantor"], header["sql"])
                case "rows":
                    self._copy(header["table"], header["columns"], header["owner"], entry.body)
                case "check" | "foreign_key":
                    self._validate(header["table"], header["name"], header["owner"], is_check=entry.kind == "check")
                case "refresh":
                    self._act_for(header["owner"])
                    if error := self._attempt(text := f"REFRESH MATERIALIZED VIEW {header['view']}"):
                        self._rebuilder.omit(f"{text} ({error.what})")
                case "end":
                    _run_all(session, (f"ALTER FUNCTION {name} SECURITY INVOKER" for name in self._confined or ()))
                    if omissions := self._rebuilder.omissions:
                        partial = partial_restore(self._name, omissions, self._rebuilder.close_tables())
                        self._context.warn_of_partial(self._name, str(partial))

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

    def _copy(self, table: str, columns: list[str], owner: str, lines: Iterable[bytes]) -> None:
        text = f"COPY {table} ({', '.join(columns)}) FROM stdin" if columns else f"COPY {table} FROM stdin"
        self._act_for(owner)
        if self._rebuilder.calls_functions(table):
            self._computed[table] = owner
        for batch, _ in Batches().cut(lines):
            if batch:
                while error := self._attempt(text, b"".join(batch)):
                    self._rebuilder.make_way(table, error)
                self._rows += len(batch)
                self._context.progress(f"database {self._name}: {self._rows} rows, at {table}")

    def _complete_tables(self) -> None:
        tables, self._computed = self._computed, {}
        for table, owner in tables.items():
            self._act_for(owner)
            self._rebuilder.complete(table)

    def _validate(self, table: str, name: str, owner: str, *, is_check: bool) -> None:
        text = f"ALTER TABLE {table} VALIDATE CONSTRAINT {name}"
        self._act_for(owner)
        if error := self._attempt(_as(owner, text) if is_check else text):
            what = f"the constraint {name} of {table} is restored as NOT VALID"
            self._context.warn(f"in the database {self._name}, {what}: {error.what}")

    def _act_for(self, owner: str) -> None:
        self._path = with_shared_schemas(self._require_session().rows, search_path(self._roles.get(owner)), owner)

    def _attempt(self, text: str, copied: bytes | None = None) -> FreecloudError | None:
        try:
            self._require_session().alone(self._path, text, copied)
        except FreecloudError as error:
            if not sqlstate(error).startswith(OWN_FAULT):
                raise
            return error
        return None

    def _require_session(self) -> Session:
        assert self._session is not None, "`apply` ignores the entries of a database that it skips"
        return self._session


def _as(role: str, text: str) -> str:
    """Wrap a statement in a SECURITY DEFINER function. After a mere SET ROLE, its code could set the role back."""
    function, body = "pg_temp.freecloud_restore()", f"BEGIN EXECUTE {literal(text)}; END"
    return (
        f"CREATE FUNCTION {function} RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS {literal(body)}; "
        f"ALTER FUNCTION {function} OWNER TO {identifier(role)}; SELECT {function}; DROP FUNCTION {function}"
    )


def _run_all(session: Session, statements: Iterable[str], rebuilder: Rebuilder | None = None) -> None:
    """Run statements in transactions that stay far below the limit on definitions."""
    batch: list[str] = []
    size = 0
    for text in statements:
        batch.append(text)
        size += len(text)
        if len(batch) >= STATEMENTS_TOGETHER or size >= STATEMENT_BYTES_TOGETHER:
            _commit(session, batch, rebuilder)
            batch, size = [], 0
    if batch:
        _commit(session, batch, rebuilder)


def _commit(session: Session, batch: list[str], rebuilder: Rebuilder | None) -> None:
    try:
        session.commit(batch)
    except FreecloudError as error:
        if rebuilder is None or sqlstate(error) != NOT_IMMUTABLE:
            raise
        for text in batch:
            if failure := rebuilder.define(text):
                raise failure from error
