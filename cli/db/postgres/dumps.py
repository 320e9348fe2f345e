"""Reads and checks the dumps of a managed database, for `freecloud db backup` and `db restore`."""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator
from itertools import chain
from typing import IO, TYPE_CHECKING

from cli import output
from daemon.backup.archiving.archive import IteratorReader
from daemon.backup.archiving.postgres_api import download
from daemon.client import Client
from daemon.postgres.dump_locale import DEFAULT, dump_locale, locale_warnings
from daemon.postgres.dump_script import CUSTOM, Splitter, Statement
from mesh.errors import RefusedError, UsageError
from mesh.text_files import as_utf8

if TYPE_CHECKING:
    from daemon.sql.sql_session import SqlSession

BLOCK_BYTES = 256 * 1024

TAR_MAGIC = slice(257, 262)
COMPRESSED = {b"\x1f\x8b": "gunzip", b"\x28\xb5\x2f\xfd": "zstd -d", b"\xfd7zXZ": "xz -d", b"BZh": "bunzip2"}
CONVERT = "convert it with `pg_restore --file=dump.sql`, and restore that file"

LOCALE = "SELECT datlocale FROM pg_catalog.pg_database WHERE datname = current_database()"


class PlainDump:
    """A dump as SQL, which counts its tables and rows while it is read."""

    def __init__(self, client: Client, name: str, progress: Callable[[int], None]) -> None:
        self._client, self._name, self._progress = client, name, progress
        self.tables = self.rows = 0

    def pieces(self) -> Iterator[bytes]:
        splitter = Splitter()
        for piece in download(self._client, self._name, "plain"):
            for found in splitter.feed(piece):
                if isinstance(found, Statement):
                    self.tables += found.has_rows
                else:
                    self.rows += found.count(b"\n")
            self._progress(self.rows)
            yield piece


def as_dump(start: bytes, rest: IO[bytes]) -> IO[bytes]:
    """Return a file that begins with `start` as the node can load it. Refuse formats that need another program."""
    for magic, program in COMPRESSED.items():
        if start.startswith(magic):
            raise UsageError("the backup is compressed", hint=f"decompress it with `{program}` first")
    if start[TAR_MAGIC] == b"ustar" and start.startswith(b"toc.dat\0"):
        raise UsageError("the backup is in pg_dump's tar format", hint=CONVERT)
    pieces: Iterator[bytes] = chain([start], iter(lambda: rest.read(BLOCK_BYTES), b""))
    return io.BufferedReader(IteratorReader(pieces if start.startswith(CUSTOM) else as_utf8(pieces, "the backup")))


def check_writable(session: SqlSession, name: str) -> None:
    """Refuse a read-only `--role`, because the node loads a dump as the database's owner."""
    if _value(session, "SELECT pg_catalog.pg_has_role('pg_database_owner', 'MEMBER')") != "t":
        raise RefusedError(f"cannot restore into {name}", why="this role may only read it", hint="leave out --role")


def warn_of_lost_locale(session: SqlSession) -> None:
    """Name a managed database's locale, which a backup in CSV files does not record."""
    if (locale := _value(session, LOCALE)) != DEFAULT:
        output.warn(f"CSV files do not record the locale; restore them into a database with `--locale {locale}`")


def warn_of_locale(session: SqlSession, start: bytes, name: str, *, is_managed: bool) -> None:
    """Warn of another sort order after a restore that this command has run itself, and not the node."""
    source = dump_locale(start)
    if is_managed and (locale := _value(session, LOCALE)) != DEFAULT:
        for warning in locale_warnings(source, name, locale):
            output.warn(warning)
    elif not is_managed and source not in ("", DEFAULT):
        output.warn(f"the original has the locale {source}, so text may sort or change case differently in {name}")


def _value(session: SqlSession, query: str) -> str:
    ((value,),) = session.rows(query)
    return value or ""
