"""`freecloud db backup` and `restore`: a whole SQL database as a file or a folder, and back, all or nothing."""

from __future__ import annotations

import argparse
import os
import re
import sys
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from cli.db.dumping import AS_CSV, BEGIN, END, Contents, Dump, between_statements
from cli.db.restoring import restore_from
from cli.options import home_of
from daemon.sql.csv_lines import csv_line
from mesh.errors import ConflictError, MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import Backup
    from daemon.sql.sql_session import SqlSession

OWNER = "freecloud"
SCHEMA = "schema.sql"
"""In a folder of CSV: all statements, with a `\\copy` for each of the other files."""


def session_of(options: argparse.Namespace) -> SqlSession:
    """A session at the database of this machine's node.

    Raises:
        UsageError: Another node was named.
    """
    if options.node:
        hint = "PostgreSQL's own programs reach others at the address that `freecloud db url --tcp` prints there"
        raise UsageError("this is for the node of this machine", hint=hint)
    from daemon.config.home import Home
    from daemon.sql.sql_session import SqlSession

    return SqlSession(Home(home_of(options)).sql_socket, options.role or OWNER, options.database or OWNER)


def backup(options: argparse.Namespace) -> int:
    if options.file == "-" and options.csv:
        raise UsageError("--csv needs a folder", why="each table is a file")
    if options.file == "-" and options.json:
        raise UsageError("--json needs a file", why="the backup itself goes to stdout")
    path, progress = Path(options.file), output.Progress()
    with closing(session_of(options)) as session:
        list(session.rows(BEGIN))
        dump = Dump(session.rows, lambda rows: progress.show(f"{rows} rows"))
        try:
            if options.file == "-":
                sys.stdout.buffer.writelines(line.encode() for line in _script(dump))
                return 0
            save(dump, path, as_csv=options.csv)
        finally:
            progress.end()
    told: Backup = {"path": str(path), "tables": dump.tables, "rows": dump.rows}
    if options.json:
        output.result(told)
    else:
        output.note(f"{dump.rows} rows of {dump.tables} tables; roles and grants are not part of it")
    return 0


def save(dump: Dump, path: Path, *, as_csv: bool) -> None:
    """For its owner's eyes alone; it gets its name when all of it is on the disk."""
    if as_csv and path.exists() and (not path.is_dir() or any(path.iterdir())):
        raise ConflictError(f"{path} is there already", hint="name a new folder")
    if not as_csv and path.exists() and not path.is_file():
        raise UsageError(f"{path} is no plain file", hint='--csv makes a folder, and "-" writes to stdout')
    path = path.resolve()
    if not path.parent.is_dir():
        raise MissingError(f"there is no folder {path.parent}")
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


def _script(dump: Dump, folder: Path | None = None) -> Iterator[str]:
    for line in dump.lines(between_statements if folder is None else partial(_in_a_file, folder)):
        yield line + "\n"
    yield END + "\n"


def _in_a_file(folder: Path, contents: Contents) -> Iterator[str]:
    """Write the rows; the lines that fetch them. Names are such as every file system has, and tells apart."""
    stem = re.sub(r"[^a-z0-9_.]", "_", contents.table.replace('"', "").lower()).lstrip(".")
    path, number = folder / f"{stem}.csv", 1
    while path.exists():
        number += 1
        path = folder / f"{stem}-{number}.csv"
    header = tuple(name[1:-1].replace('""', '"') if name[0] == '"' else name for name in contents.columns)
    _write(path, (csv_line(row) for rows in ([header], contents.rows) for row in rows))
    yield f"-- {path.stat().st_size} bytes"
    yield f"\\copy {contents.table} ({', '.join(contents.columns)}) FROM '{path.name}' {AS_CSV};"


def _write(path: Path, lines: Iterable[str]) -> None:
    path.touch(0o600)
    with path.open("w", encoding="utf-8", newline="") as file:
        file.writelines(lines)
    _sync(path)


def _sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def restore(options: argparse.Namespace) -> int:
    """As one transaction: what fails leaves the database as it was."""
    with closing(session_of(options)) as session:
        if options.file == "-":
            tables, rows = restore_from(sys.stdin.buffer, session)
        else:
            path = Path(options.file)
            script, folder = (path / SCHEMA, path) if path.is_dir() else (path, None)
            try:
                with script.open("rb") as file:
                    tables, rows = restore_from(file, session, folder)
            except FileNotFoundError as error:
                raise MissingError(f"there is no {script}") from error
    told: Backup = {"path": options.file, "tables": tables, "rows": rows}
    if options.json:
        output.result(told)
    else:
        output.note(f"{rows} rows of {tables} tables are there")
    return 0
