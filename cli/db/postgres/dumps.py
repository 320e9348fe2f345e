"""`freecloud db backup` and `db restore` for a database of the managed server, through the node's API."""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import chain
from typing import IO, TYPE_CHECKING
from urllib.parse import urlencode

from cli.backup.archive import IteratorReader
from cli.backup.records import PATH, TIMEOUT_S, mesh_level
from cli.db.text_input import as_utf8
from daemon.client import Client, segment
from daemon.postgres.dump_script import CUSTOM, Splitter, Statement
from daemon.version import FEATURE_LEVEL
from mesh.errors import UnavailableError, UnreachableError, UsageError

if TYPE_CHECKING:
    from daemon.documents.postgres_dumps import PostgresDumpLoaded

LEVEL = 25

DUMP_S = 1800.0
"""pg_dump may wait for locks before its first byte."""

LOAD_S = 24 * 3600.0
"""The server builds the indexes after the last byte."""

BLOCK_BYTES = 256 * 1024

TAR_MAGIC = slice(257, 262)
COMPRESSED = {b"\x1f\x8b": "gunzip", b"\x28\xb5\x2f\xfd": "zstd -d", b"\xfd7zXZ": "xz -d", b"BZh": "bunzip2"}
CONVERT = "convert it with `pg_restore --file=dump.sql`, and restore that file"


def managed_databases(client: Client) -> dict[str, str | None]:
    """Return each managed database's app: "" if it has none, and None while the database is created or dropped."""
    if mesh_level(client) < LEVEL:  # the node may not know the section
        return {}
    lines = client.lines("GET", PATH, query={"section": "postgres-apps", "level": FEATURE_LEVEL}, timeout=TIMEOUT_S)
    return {fields["name"]: fields["app"] for fields in (json.loads(line["fields"]) for line in lines)}


def download(client: Client, name: str, form: str) -> Iterator[bytes]:
    """Yield a dump in the format `plain` or `custom`. Raise if it breaks off."""
    has_begun = False
    try:
        with closing(client.content("GET", _path(name), timeout=DUMP_S, format=form)) as pieces:
            for piece in pieces:
                has_begun = True
                yield piece
    except UnreachableError as error:
        if not has_begun:
            raise
        why = "the PostgreSQL primary changed, pg_dump failed, or this node stopped"
        hint = "`freecloud events` shows the cause; try again"
        raise UnavailableError(f"the dump of {name} broke off", why=why, hint=hint) from error


def upload(
    client: Client, name: str, dump: IO[bytes], on_sent: Callable[[int], None], **query: str
) -> PostgresDumpLoaded:
    path = f"{_path(name)}?{urlencode(query)}" if query else _path(name)
    loaded: PostgresDumpLoaded = client.send_file("POST", path, dump, timeout=LOAD_S, on_sent=on_sent)  # type: ignore[arg-type]
    return loaded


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


def _path(name: str) -> str:
    return f"/v1/db/postgres/databases/{segment(name)}/dump"
