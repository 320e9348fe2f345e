"""Runs a dump's SQL in one transaction, as the role of the database that receives it.

The dump may come from any server, so the load leaves out what names that server's roles. It runs no program, and reads
no file: psql's backslash commands are refused.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import cast

import trio

from daemon.postgres import dump_checks, dump_rewind
from daemon.postgres.dump_extensions import EXTEND_SESSION_PATH, EXTEND_STORED_PATH
from daemon.postgres.dump_script import Splitter, Statement
from daemon.postgres.dump_settings import literal, setting_statements, unquote, user_schema_statement
from daemon.postgres.readers import RESERVE_DEFINERS
from daemon.postgres.sessions import Session, quote_name
from mesh.errors import DamagedError, FreecloudError, UsageError
from query.attached.readers import PREFIX, reader_of
from query.errors import SqlError
from query.pgwire import requests
from query.pgwire.client import PgClient
from query.pgwire.client_protocol import CopyBegins, Done, Failed, ServerNotice
from scheduler.postgres.extensions import POSTGIS

WARNINGS_MAX, WARNING_CHARACTERS_MAX = 50, 400

NAME = rb'(?:"(?:[^"]|"")*"|[^\s",;.()]+)'
OWNER = re.compile(rb"ALTER (?:SCHEMA (%b)|.*[^,\s])\s+OWNER TO (%b);" % (NAME, NAME), re.S | re.I)
SCHEMA = re.compile(rb"CREATE SCHEMA (?:IF NOT EXISTS )?(%b)(?: AUTHORIZATION %b)?;" % (NAME, NAME), re.I)
EXTENSION = re.compile(rb"CREATE\s+EXTENSION\s+(?:IF NOT EXISTS\s+)?(%b)(?:.*?SCHEMA (%b))?" % (NAME, NAME), re.I)
POLICY = re.compile(
    rb"(CREATE POLICY %b ON %b(?:\.%b)?(?: AS \w+)?(?: FOR \w+)? TO )(%b(?:, %b)*)" % ((NAME,) * 5), re.I
)
DEFAULTS = re.compile(rb"\AALTER DEFAULT PRIVILEGES FOR ROLE (%b)" % NAME)
READER = re.compile(rb"%bapp_\w+" % PREFIX.encode())
GRANTEE = re.compile(rb" (?:TO|FROM) (%b)(?: WITH GRANT OPTION)?;\Z" % NAME)

SKIPPED = (
    ("comment", "on", "extension"),
    ("drop", "extension"),  # from --clean; the superuser could not create it again within this transaction
    ("set", "session", "authorization"),
    ("reset", "session", "authorization"),
    ("set", "default_tablespace"),
    ("begin",),  # pg_dump puts large objects into a transaction
    ("start", "transaction"),
    ("commit",),
    ("end",),
    ("\\restrict",),
    ("\\unrestrict",),
)
PRIVILEGES = (("grant",), ("revoke",), ("alter", "default", "privileges"))
OF_THE_SERVER = (("create", "database"), ("drop", "database"), ("create", "role"), ("\\connect",), ("\\c",))
OPTIONAL = (
    ("comment",),
    ("security", "label"),
    ("create", "extension"),
    *((verb, *kind) for verb in ("create", "alter") for kind in (("event",), ("publication",), ("subscription",))),
    *PRIVILEGES,
)
"""If one of these fails by its own fault, the load goes on with a warning."""

OWN_FAULT = ("0A", "21", "22", "23", "25001", "2F", "3F", "42", "55000", "P0")
TAKEN = ("42P07", "42710", "42723")
"""The SQLSTATEs of a relation, another object and a function that exist already."""

ELSEWHERE = "restore into an empty database: freecloud db postgres create fresh, then add --database fresh"
INSTALL_POSTGIS = "; to install it, run `freecloud db postgres create NAME --extension postgis` before the restore"

EnableExtension = Callable[[str, str], Awaitable[None]]
"""Creates an extension in a schema if only the superuser can, and it is a safe one."""


class LoadClient(PgClient):
    """A client that sends statements in the dump's own encoding, and streams the rows of COPY."""

    async def send_statement(self, text: bytes) -> None:
        await self.finish()
        await self._ask(b"Q" + struct.pack(">I", len(text) + 5) + text + b"\0")

    async def begin_rows(self) -> None:
        while not isinstance(event := await self._next_event(), CopyBegins):
            if isinstance(event, Failed):
                await self._end_of_answer()
                raise event.error

    async def send_rows(self, rows: bytes) -> None:
        """Send rows, or end them with b""."""
        await self._send(requests.copy_data(rows) if rows else requests.COPY_DONE)


class ScriptLoad:
    """One load of a dump.

    Args:
        source_role: The role of the managed database that was dumped, if that is known. Its privileges and its
            search path are kept.
    """

    def __init__(self, client: PgClient, role: str, source_role: str, enable: EnableExtension) -> None:
        self._client, self._session = cast(LoadClient, client), Session(client)
        self._role, self._source_role, self._enable = quote_name(role).encode(), source_role.encode(), enable
        self._reader = quote_name(reader_of(role)).encode()
        self._splitter = Splitter()
        self._statement = Statement(b"", (), 0)
        self._owners: set[bytes] = set()
        self._user_schemas: list[str] = []
        self._schemas: list[Statement] = []
        """Held back until the extensions exist, because the superuser's session cannot see an uncommitted schema."""
        self._created_schemas: list[str] = []
        self._extensions: list[str] = []
        self._is_rewind = False
        self._path: str | None = None
        self._bare_paths = {"", '""'}
        """The values of a dump's empty search path, also with the extensions' schemas."""
        self._has_skipped_grants = self._has_set_checks_aside = False
        self.tables = self.rows = 0
        self.warnings: list[str] = []

    async def begin(self, *, rewind: bool) -> None:
        """Begin the transaction. With `rewind`, the dump replaces all that the database has."""
        self._is_rewind = rewind
        if not rewind:
            await self._session.script("BEGIN")
            return
        await self._session.script(dump_rewind.PREPARE)
        try:
            await self._session.script(f"BEGIN; {dump_rewind.DROP_OBJECTS}")
        except SqlError as error:
            if error.sqlstate == dump_rewind.LOCKED:
                error.why = "another session has an open transaction in this database"
            raise
        await self._drop_others("EXTENSION", dump_rewind.OWN_EXTENSIONS, dump_rewind.KEPT_EXTENSIONS)

    async def feed(self, piece: bytes) -> None:
        for found in self._splitter.feed(piece):
            await self._apply(found)
        await trio.lowlevel.checkpoint()

    async def end(self, settings: Mapping[str, str]) -> None:
        """Run the rest of the script, and check that it was complete. This does not commit."""
        for found in self._splitter.finish():
            await self._apply(found)
        if not self._statement.line:
            raise DamagedError("the backup is empty or truncated", why="it has no SQL statements")
        await self._create_schemas()
        await self._session.script("SET client_encoding = 'UTF8'; SET standard_conforming_strings = on")
        if self._is_rewind:
            await self._drop_others("EXTENSION", dump_rewind.OWN_EXTENSIONS, self._extensions)
            await self._drop_others("SCHEMA", dump_rewind.OWN_SCHEMAS, self._created_schemas)
        if self._has_set_checks_aside:
            await self._widen_path()
            await self._run(dump_checks.PUT_BACK.encode())
            await self._set_path(self._path or "")
        for text in (*setting_statements(settings), *map(user_schema_statement, self._user_schemas)):
            await self._run(text.encode())
        if not self._source_role:
            await self._run(EXTEND_STORED_PATH.encode())
            await self._run(RESERVE_DEFINERS.encode())
        await self._session.script("SET CONSTRAINTS ALL IMMEDIATE; SET synchronous_commit = on")
        if self._has_skipped_grants:
            self._warn("GRANT and REVOKE statements were left out; the database's own role owns everything")

    async def _drop_others(self, kind: str, listing: str, kept: Collection[str]) -> None:
        if names := [quote_name(name) for (name,) in await self._session.rows(listing) if name and name not in kept]:
            await self._session.script(f"DROP {kind} {', '.join(names)}")

    async def _apply(self, found: Statement | bytes) -> None:
        try:
            if isinstance(found, Statement):
                self._statement = found
                await self._apply_statement(found)
            else:
                await self._apply_rows(found)
        except SqlError as error:
            place = f"line {self._statement.line}: {_shown(self._statement.text)}"
            error.why = "; ".join(filter(None, (error.why[:200], error.fields.get("W", "")[:100], place)))
            error.hint = ELSEWHERE if error.sqlstate in TAKEN else error.hint
            raise

    async def _apply_statement(self, statement: Statement) -> None:
        if (text := self._adapted(statement)) is None:
            return
        if SCHEMA.fullmatch(text) or (self._schemas and _begins(statement, ("comment", "on", "schema"))):
            self._schemas.append(statement)
            return
        if extension := EXTENSION.match(text):
            self._extensions.append(_plain(extension[1]))
            await self._enable(_plain(extension[1]), _plain(extension[2] or b""))
            self._schemas.append(statement)
            return
        if not _begins(statement, ("set",)):
            await self._create_schemas()
        is_data = statement.has_rows or _begins(statement, ("insert",))
        if is_data and self._splitter.is_dump and not self._has_set_checks_aside:
            self._has_set_checks_aside = True
            path = await self._current_path()
            await self._set_path("")  # so that the saved names have their schemas
            await self._run(dump_checks.SET_ASIDE.encode())
            await self._set_path(path)
        if statement.has_rows:
            await self._begin_rows(text)
        elif _begins(statement, ("refresh",)):  # its query must see what the app's own refresh would see
            await self._attempt(b"SET LOCAL row_security = on; " + text + b"; SET LOCAL row_security = off", text)
        elif _begins(statement, *OPTIONAL):
            await self._attempt(text, text)
        else:
            await self._run(text)
            is_table = _begins(statement, ("create", "table"), ("create", "unlogged", "table"))
            self.tables += is_table and not self._splitter.is_dump

    def _adapted(self, statement: Statement) -> bytes | None:
        """Return the text to run in this database, or None to leave the statement out."""
        text, where = statement.text, f"line {statement.line} has {_shown(statement.text)}"
        if _begins(statement, *SKIPPED):
            return None
        if b"\0" in text:
            hint = "if it is compressed, decompress it first; make a dump with `pg_dump --format=custom`"
            raise DamagedError("the backup is neither SQL nor a dump in pg_dump's custom format", hint=hint)
        if _begins(statement, *OF_THE_SERVER):
            hint = "dump one database with pg_dump, without --create"
            raise UsageError("the backup creates databases or roles", why=where, hint=hint)
        if text.startswith(b"\\"):
            hint = "run this script with psql, at the URL that `freecloud db url --database NAME` prints"
            raise UsageError("the backup has a psql command", why=where, hint=hint)
        if _begins(statement, ("rollback",), ("abort",), ("prepare", "transaction")) and "to" not in statement.words:
            raise DamagedError("the file is not a valid backup", why=where)
        if owner := OWNER.fullmatch(text):
            self._owners.add(owner[2])
            self._user_schemas += [_plain(owner[1])] if owner[1] == owner[2] else []
            return None
        if _begins(statement, *PRIVILEGES):
            return self._own_privileges(text)
        return self._own_policy(policy, text) if (policy := POLICY.match(text)) else text

    def _own_privileges(self, text: bytes) -> bytes | None:
        grantee, source = GRANTEE.search(text), self._source_role
        if (defaults := DEFAULTS.match(text)) and READER.fullmatch(defaults[1]):
            return None  # any read-only login can set these, so they must not become the owner's
        roles = {source: self._role, PREFIX.encode() + source: self._reader, b"PUBLIC": b"PUBLIC"}
        if not source or grantee is None or grantee[1] not in roles:
            self._has_skipped_grants = True
            return None
        text = text[: grantee.start(1)] + roles[grantee[1]] + text[grantee.end(1) :]
        return DEFAULTS.sub(b"ALTER DEFAULT PRIVILEGES", text)

    def _own_policy(self, policy: re.Match[bytes], text: bytes) -> bytes | None:
        """Apply a policy for the former owner or reader to this database's. One for others would apply to nobody."""
        roles = re.findall(NAME, policy[2])
        is_general = any(role.upper() in (b"PUBLIC", b"CURRENT_USER", b"PG_DATABASE_OWNER") for role in roles)
        if is_general and len(roles) == 1:
            return text
        is_owners = any(role in self._owners or (not self._owners and role.startswith(b"app_")) for role in roles)
        if kept := [self._role] * (is_general or is_owners) + [self._reader] * any(map(READER.fullmatch, roles)):
            return policy[1] + b", ".join(kept) + text[policy.end() :]
        self._warn(f"left out {_shown(policy[0])}, because it applies only to other roles")
        return None

    async def _create_schemas(self) -> None:
        held, self._schemas = self._schemas, []
        for statement in held:
            if schema := SCHEMA.fullmatch(statement.text):
                await self._run(b"CREATE SCHEMA IF NOT EXISTS " + schema[1])
                self._created_schemas.append(_plain(schema[1]))
            else:
                await self._attempt(statement.text, statement.text)
        if any(EXTENSION.match(statement.text) for statement in held):
            is_bare = await self._current_path() in self._bare_paths
            path = await self._session.value(EXTEND_SESSION_PATH)
            self._bare_paths.update([path] * is_bare)

    async def _begin_rows(self, text: bytes) -> None:
        if self._splitter.is_dump:
            await self._widen_path()
        await self._client.send_statement(text)
        await self._client.begin_rows()

    async def _widen_path(self) -> None:
        """Undo a dump's empty search path, because the functions of checks and generated columns may need one."""
        self._path = await self._current_path()
        if self._path in self._bare_paths:
            schemas = ("$user", *self._user_schemas, "public", *self._created_schemas)
            await self._set_path(", ".join(map(quote_name, schemas)))

    async def _apply_rows(self, rows: bytes) -> None:
        await self._client.send_rows(rows)
        if not rows:
            await self._read_answer()
            self.tables += self._splitter.is_dump
            if self._path is not None:
                await self._set_path(self._path)

    async def _current_path(self) -> str:
        return await self._session.value("SELECT pg_catalog.current_setting('search_path')")

    async def _set_path(self, path: str) -> None:
        await self._session.script(f"SELECT pg_catalog.set_config('search_path', {literal(path)}, false)")

    async def _attempt(self, text: bytes, shown: bytes) -> None:
        await self._session.script("SAVEPOINT optional")
        try:
            await self._run(text)
        except SqlError as error:
            if not error.sqlstate.startswith(OWN_FAULT):
                raise
            await self._session.script("ROLLBACK TO optional")
            is_postgis = (extension := EXTENSION.match(text)) is not None and _plain(extension[1]) == POSTGIS
            self._warn(f"left out {_shown(shown)}: {error.what}{INSTALL_POSTGIS * is_postgis}")
        await self._session.script("RELEASE optional")

    async def _run(self, text: bytes) -> None:
        await self._client.send_statement(text)
        await self._read_answer()

    async def _read_answer(self) -> None:
        while (piece := await self._client.next()) is not None:
            if isinstance(piece, Done) and piece.tag.startswith(("COPY ", "INSERT ")):
                self.rows += int(piece.tag.split()[-1])
            elif isinstance(piece, ServerNotice) and piece.notice.severity == "WARNING":
                self._warn(piece.notice.text)

    def _warn(self, text: str) -> None:
        if len(self.warnings) < WARNINGS_MAX:
            self.warnings.append(text[:WARNING_CHARACTERS_MAX])

    def explain(self, error: FreecloudError) -> None:
        """Add to an error that the load changed nothing, and the first extension that it could not create."""
        lacking = next((text for text in self.warnings if text.upper().startswith("LEFT OUT CREATE EXTENSION")), "")
        error.hint = "; ".join(filter(None, ("nothing was restored", error.hint, lacking and f"the load {lacking}")))


def _begins(statement: Statement, *beginnings: tuple[str, ...]) -> bool:
    return any(statement.words[: len(words)] == words for words in beginnings)


def _plain(name: bytes) -> str:
    return unquote((name if name.startswith(b'"') else name.lower()).decode(errors="replace"))


def _shown(text: bytes) -> str:
    return " ".join(text[:100].decode(errors="replace").split()).removesuffix(";")
