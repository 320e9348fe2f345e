"""`freecloud db backup` and `restore`: dump a whole SQL database to a file or folder, and load it again."""

from __future__ import annotations

import argparse
import io
import os
import re
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from functools import partial
from itertools import chain
from pathlib import Path
from typing import IO, TYPE_CHECKING

from cli import output
from cli.db import local_backup
from cli.db.postgres.dumps import CONVERT, PlainDump, as_dump, check_writable, warn_of_locale, warn_of_lost_locale
from cli.db.restoring import is_built_in_dump, restore_from
from cli.db.source_check import check_source
from cli.options import LINUX_ONLY, home_of, is_linux, mesh_of
from daemon.backup.archiving.postgres_api import managed_databases, upload
from daemon.base.escaping import one_line
from daemon.postgres.dump_script import CUSTOM
from daemon.sql.csv_lines import csv_line
from daemon.sql.dump.dumping import AS_CSV, BEGIN, END, Contents, Dump, between_statements
from daemon.sql.dump.other_engines import is_freecloud
from mesh.errors import ConflictError, FreecloudError, Kind, MissingError, UnavailableError, UsageError

if TYPE_CHECKING:
    from cli.documents import Backup
    from daemon.client import Client
    from daemon.sql.sql_session import SqlSession

OWNER = "freecloud"
SCHEMA = "schema.sql"
"""In a folder of CSV: all statements, with a `\\copy` for each of the other files."""

START_BYTES = 4096


def session_of(options: argparse.Namespace) -> SqlSession:
    """A session at the database of this machine's node.

    Raises:
        UsageError: Another node was named.
    """
    if (name := options.mesh or mesh_of(options)) or options.node:
        hint = "run it on the node, or use psql or pg_dump with the URL that `freecloud db url --tcp` prints there"
        target = f"the remote mesh {name}" if name else "--node"
        raise UsageError(f"`freecloud db {options.verb}` does not support {target}", hint=hint)
    if not is_linux():
        hint = "run it on a node, or use psql or pg_dump with the URL that `freecloud db url --tcp` prints there"
        raise UsageError(f"cannot run `freecloud db {options.verb}` on this system", why=LINUX_ONLY, hint=hint)
    if os.environ.get("FREECLOUD_NODE"):
        output.warn(f"`freecloud db {options.verb}` ignores FREECLOUD_NODE and uses the node on this machine")
    from daemon.config.home import Home
    from daemon.sql.sql_session import SqlSession

    return SqlSession(Home(home_of(options)).sql_socket, options.role or OWNER, options.database or OWNER)


def _managing_node(options: argparse.Namespace) -> Client | None:
    """Return a client of this machine's node if the database is on the managed PostgreSQL server.

    Call it after `session_of`, which checks that the role may connect to the database.
    """
    if options.database in (None, OWNER):
        return None
    client = _local_client(options)
    return client if options.database in managed_databases(client) else None


def _local_client(options: argparse.Namespace) -> Client:
    from daemon.client import Client

    return Client(home_of(options) / "run" / "daemon.sock", checks_level=True)


def _warn_of_managed_apps(options: argparse.Namespace) -> None:
    """Say that the default database lacks the apps on PostgreSQL, or has their tables from before `db move`."""
    if options.database is not None:
        return
    try:
        apps = sorted(filter(None, managed_databases(_local_client(options)).values()))
    except UnavailableError as error:  # the backup itself may work without a quorum
        output.warn(f"cannot check whether apps have their data in PostgreSQL instead: {error}")
        return
    if apps:
        output.warn(
            f"this backup lacks the current data of {', '.join(apps)}, which is in PostgreSQL; "
            f"add `--database {apps[0]}`, or use `freecloud backup`"
        )


def backup(options: argparse.Namespace) -> int:
    if options.file == "-" and options.csv:
        raise UsageError("--csv needs a folder", why="each table is written to its own file")
    if options.file == "-" and options.json:
        raise UsageError("--json needs a file", why="the backup itself goes to stdout")
    try:
        return _backup(options)
    except FreecloudError as error:
        if error.kind is Kind.UNAVAILABLE:
            error.hint = local_backup.hint_for(error, _local_client(options), is_local=options.local) or error.hint
        raise


def _backup(options: argparse.Namespace) -> int:
    path, progress = Path(options.file), output.Progress()
    with closing(session_of(options)) as session:
        dump: Dump | PlainDump
        client = None
        if options.local:
            local_backup.read_locally(session, _local_client(options), options.database)
        else:
            _warn_of_managed_apps(options)
            client = _managing_node(options)
        if client is not None and not options.csv:
            dump = PlainDump(client, options.database, lambda rows: progress.show(f"{rows} rows"))
        else:
            if client is not None:
                list(session.rows("SET row_security = off"))  # fail, and do not leave out the hidden rows
                warn_of_lost_locale(session)
            dump = begin_dump(session, lambda rows: progress.show(f"{rows} rows"))
        try:
            if options.file == "-":
                sys.stdout.buffer.writelines(_script(dump))
                return 0
            save(dump, path, as_csv=options.csv)
        finally:
            progress.end()
    told: Backup = {"path": str(path), "tables": dump.tables, "rows": dump.rows}
    if options.json:
        output.result(told)
    else:
        output.note(f"backed up {_totals(told)}; roles and grants are not included")
    return 0


def begin_dump(session: SqlSession, progress: Callable[[int], None] = lambda rows: None) -> Dump:
    """Take a snapshot of one of the mesh's databases, or of an attached one."""
    is_ours = is_freecloud(session.rows)
    list(session.rows(BEGIN))
    return Dump(session.rows, progress, () if is_ours else check_source(session.rows))


def _totals(backup: Backup) -> str:
    return f"{output.count(backup['rows'], 'row')} in {output.count(backup['tables'], 'table')}"


def save(dump: Dump | PlainDump, path: Path, *, as_csv: bool) -> None:
    """For its owner's eyes alone; it gets its name when all of it is on the disk."""
    if as_csv and path.exists() and (not path.is_dir() or any(path.iterdir())):
        raise ConflictError(f"{path} already exists", hint="choose a new or empty folder")
    if not as_csv and path.exists() and not path.is_file():
        raise UsageError(f"{path} is not a regular file", hint='use --csv to write a folder, or "-" for stdout')
    path = path.resolve()
    if not path.parent.is_dir():
        raise MissingError(f"folder {path.parent} does not exist")
    with tempfile.TemporaryDirectory(".part", ".backup-", path.parent) as beside:
        unfinished = Path(beside, path.name)
        if as_csv:
            unfinished.mkdir(0o700)
            _write(unfinished / SCHEMA, _script(dump, unfinished))
            _sync(unfinished)
        else:
            _write(unfinished, _script(dump))
        unfinished.rename(path)
    _sync(path.parent)


def _script(dump: Dump | PlainDump, folder: Path | None = None) -> Iterator[bytes]:
    if isinstance(dump, PlainDump):
        yield from dump.pieces()
        return
    for line in dump.lines(between_statements if folder is None else partial(_in_a_file, folder)):
        yield f"{line}\n".encode()
    yield f"{END}\n".encode()


def _in_a_file(folder: Path, contents: Contents) -> Iterator[str]:
    """Write the rows; the lines that fetch them. Names are such as every file system has, and tells apart."""
    stem = re.sub(r"[^a-z0-9_.]", "_", contents.table.replace('"', "").lower()).lstrip(".")
    path, number = folder / f"{stem}.csv", 1
    while path.exists():
        number += 1
        path = folder / f"{stem}-{number}.csv"
    header = tuple(name[1:-1].replace('""', '"') if name[0] == '"' else name for name in contents.columns)
    _write(path, (csv_line(row).encode() for rows in ([header], contents.rows) for row in rows))
    yield f"-- {path.stat().st_size} bytes"
    yield f"\\copy {contents.table} ({', '.join(contents.columns)}) FROM '{path.name}' {AS_CSV};"


def _write(path: Path, lines: Iterable[bytes]) -> None:
    path.touch(0o600)
    with path.open("wb") as file:
        file.writelines(lines)
    _sync(path)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def restore(options: argparse.Namespace) -> int:
    """Restore in one transaction, unless the rows of sharded tables need several."""
    with closing(session_of(options)) as session:
        if options.file == "-":
            tables, rows = _restore_file(options, sys.stdin.buffer, session)
        else:
            path = Path(options.file)
            script, folder = (path / SCHEMA, path) if path.is_dir() else (path, None)
            if folder is not None and (folder / "toc.dat").exists() and not script.exists():
                raise UsageError("the backup is in pg_dump's directory format", hint=CONVERT)
            try:
                with script.open("rb") as file:
                    if folder is None:
                        tables, rows = _restore_file(options, file, session)
                    else:
                        is_managed = _managing_node(options) is not None
                        tables, rows = restore_from(file, session, folder, is_managed=is_managed)
                        warn_of_locale(session, b"", options.database or OWNER, is_managed=is_managed)
            except FileNotFoundError as error:
                raise MissingError(f"{script} does not exist") from error
    told: Backup = {"path": options.file, "tables": tables, "rows": rows}
    if options.json:
        output.result(told)
    else:
        output.note(f"restored {_totals(told)}")
    return 0


def _restore_file(options: argparse.Namespace, file: IO[bytes], session: SqlSession) -> tuple[int, int]:
    """Restore a file, and return the numbers of its tables and rows."""
    start = file.read(START_BYTES)
    if (client := _managing_node(options)) is None or is_built_in_dump(start):
        if start.startswith(CUSTOM):
            managed = "restore it into a database of `freecloud db postgres create`"
            raise UsageError("the backup is in pg_dump's custom format", hint=f"{managed}, or {CONVERT}")
        totals = restore_from(chain(io.BytesIO(start + file.readline()), file), session, is_managed=client is not None)
        warn_of_locale(session, start, options.database or OWNER, is_managed=client is not None)
        return totals
    check_writable(session, options.database)
    progress = output.Progress()

    def show(sent_bytes: int) -> None:
        if sent_bytes >> 20:
            progress.show(f"{sent_bytes >> 20} MiB")

    try:
        loaded = upload(client, options.database, as_dump(start, file), show)
    finally:
        progress.end()
    for warning in loaded["warnings"]:
        output.warn(one_line(warning))
    return loaded["tables"], loaded["rows"]
