"""Lists the databases of the managed PostgreSQL server, and transfers their dumps through the node's API."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import IO, TYPE_CHECKING
from urllib.parse import urlencode

from daemon.backup.archiving.records import PATH, TIMEOUT_S
from daemon.client import Client, segment
from daemon.version import FEATURE_LEVEL
from mesh.errors import UnavailableError, UnreachableError

if TYPE_CHECKING:
    from daemon.documents.postgres_dumps import PostgresDumpLoaded

DUMP_S = 1800.0
"""pg_dump may wait for locks before its first byte."""

LOAD_S = 24 * 3600.0
"""The server builds the indexes after the last byte."""


def managed_databases(client: Client) -> dict[str, str | None]:
    """Return each managed database's app: "" if it has none, and None while the database is created or dropped."""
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


def _path(name: str) -> str:
    return f"/v1/db/postgres/databases/{segment(name)}/dump"
