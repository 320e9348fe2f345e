"""`freecloud backup extract`: copy a table, database, file, folder, volume or image from an archive, without a node."""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO

from cli import output
from cli.backup import extract_files, extract_images, extract_sql, extract_volumes, location_flags, passphrase
from cli.backup.extract_files import Wanted
from cli.storage.paths import BUCKET
from daemon.backup.archiving import locations, operations, postgres
from daemon.backup.archiving.archive import Entry, Reader
from daemon.backup.archiving.sections import SECTIONS, Counts, unknown_entry
from daemon.base.sizes import format_size
from daemon.sql.dump.session import OWNER
from mesh.errors import ConflictError, MissingError, UsageError

if TYPE_CHECKING:
    from cli.documents import BackupExtract

SQL_FLAGS, FILE_FLAGS = ("table", "database", "data_only"), ("file", "folder", "bucket", "deleted")


def run(options: argparse.Namespace, progress: Callable[[str], None], warn: Callable[[str], None]) -> BackupExtract:
    section = _section_for(options)
    is_folder = {"files": options.file is None, "volumes": not _wants_tar(options)}.get(section, False)
    _check_output(options, is_folder=is_folder)
    location = location_flags.source(options)
    warnings: list[str] = []
    warn = operations.recording(warn, warnings)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwinding removes the unfinished output
    with location.open() as source:
        reader = operations.read(source, partial(passphrase.existing, options))
        entries = _entries(reader, section, progress)
        counts = {"databases": _sql, "files": _files, "volumes": _volume, "apps": _image}[section](
            options, entries, warn
        )
    return {
        "location": location.name,
        "created_at": reader.manifest["created_at"],
        "output": options.output,
        "counts": counts,
        "warnings": warnings,
    }


def show(options: argparse.Namespace, report: BackupExtract) -> int:
    counts = report["counts"]
    if options.json:
        output.result(report)
    else:
        if "dumps" in counts:
            what = f"a dump in pg_dump's custom format ({format_size(counts['bytes'])})"
        elif "files" in counts:
            what = f"{output.count(counts['files'], 'file')} ({format_size(counts['bytes'])})"
        else:
            what = f"{output.count(counts['rows'], 'row')} in {output.count(counts['tables'], 'table')}"
        where = "" if options.output == "-" else f" to {options.output}"
        output.note(f"extracted {what}{where}, as of {report['created_at']}")
        if "dumps" in counts:
            output.note("load it with `freecloud db restore` or `pg_restore --no-owner --no-privileges`")
        if "rows" in counts:
            output.note("load it with `freecloud db restore` or psql; roles and grants are not included")
    return 1 if counts.get("skipped") else 0


def _section_for(options: argparse.Namespace) -> str:
    def given(names: tuple[str, ...]) -> list[str]:
        return [f"--{name.replace('_', '-')}" for name in names if getattr(options, name) not in (None, False)]

    for name in (*SQL_FLAGS, *FILE_FLAGS, "volume", "image", "output"):
        if getattr(options, name) == "":
            raise UsageError(f"--{name} is empty")
    if whole := given(("volume", "image")):
        if others := given((*SQL_FLAGS, *FILE_FLAGS)):
            raise UsageError(f"{whole[0]} cannot be used with {others[0]}")
        return "volumes" if options.image is None else "apps"
    if not given(("table", "database", "file", "folder", "bucket")):
        hint = "pass --table, --database, --file, --folder, --bucket, --volume or --image"
        raise UsageError("nothing to extract", hint=hint)
    if (sql := given(SQL_FLAGS)) and (files := given(FILE_FLAGS)):
        raise UsageError(f"{sql[0]} cannot be used with {files[0]}")
    if options.data_only and options.table is None:
        raise UsageError("--data-only needs --table")
    return "databases" if sql else "files"


def _check_output(options: argparse.Namespace, *, is_folder: bool) -> None:
    path = Path(options.output)
    if options.output == "-":
        if is_folder or options.json:
            raise UsageError(f"{'a folder' if is_folder else '--json'} needs a path as --output")
    elif os.path.lexists(path) and not (is_folder and path.is_dir() and not any(path.iterdir())):
        raise ConflictError(f"{path} already exists", hint=f"name a new {'or empty folder' if is_folder else 'file'}")
    elif not path.parent.is_dir():
        raise MissingError(f"folder {path.parent} does not exist")


def _entries(reader: Reader, section: str, progress: Callable[[str], None]) -> Iterator[Entry]:
    """Yield one section, and read no further. Every frame is authenticated on its own."""
    for entry in reader.entries():
        progress(f"reading: {reader.size_bytes >> 20} MiB")
        if entry.section not in SECTIONS:
            raise unknown_entry(entry)
        if entry.section == section or (entry.section, section) == ("postgres", "databases"):
            yield entry
        elif SECTIONS.index(entry.section) > SECTIONS.index(section):
            return


def _sql(options: argparse.Namespace, entries: Iterator[Entry], warn: Callable[[str], None]) -> Counts:
    database = options.database or OWNER
    with _new_file(options.output) as file:
        for entry in entries:
            if entry.section != "postgres":
                entries = chain([entry], entries)
                break
            if entry.kind == postgres.DATABASE and entry.header["name"] == database:
                return _managed(options, entries, entry, file, warn)
        return extract_sql.write_script(entries, file, database, options.table, warn, data_only=options.data_only)


def _managed(
    options: argparse.Namespace, entries: Iterator[Entry], database: Entry, file: BinaryIO, warn: Callable[[str], None]
) -> Counts:
    name = database.header["name"]
    if options.table is not None:
        why = f"{name} is on the managed PostgreSQL server, and is saved in pg_dump's custom format"
        hint = "extract the whole database, and then choose the table with `pg_restore --table`"
        raise UsageError("cannot extract one table", why=why, hint=hint)
    if settings := ", ".join(f"{key} = {value}" for key, value in database.header["settings"].items()):
        warn(f"loading this dump does not restore the settings of {name}: {settings}")
    return postgres.write_dump(entries, name, file)


def _files(options: argparse.Namespace, entries: Iterator[Entry], warn: Callable[[str], None]) -> Counts:
    bucket = options.bucket or BUCKET
    if options.file is not None:
        with _new_file(options.output) as file:
            return extract_files.write_file(entries, Wanted(bucket, options.file, options.deleted), file)
    prefix = "" if options.folder in (None, "/", ".") else options.folder.removesuffix("/") + "/"
    with new_folder(Path(options.output)) as folder:
        return extract_files.write_folder(entries, Wanted(bucket, prefix, options.deleted), folder, warn)


def _wants_tar(options: argparse.Namespace) -> bool:
    return bool(options.output == "-" or options.output.endswith(".tar"))


def _volume(options: argparse.Namespace, entries: Iterator[Entry], warn: Callable[[str], None]) -> Counts:
    if _wants_tar(options):
        with _new_file(options.output) as file:
            return extract_volumes.write_tar(entries, options.volume, file)
    with new_folder(Path(options.output)) as folder:
        return extract_volumes.write_folder(entries, options.volume, folder, warn)


def _image(options: argparse.Namespace, entries: Iterator[Entry], warn: Callable[[str], None]) -> Counts:
    with _new_file(options.output) as file:
        return extract_images.write_archive(entries, options.image, file)


@contextmanager
def _new_file(name: str) -> Iterator[BinaryIO]:
    """Yield a file that can be rewound, because an archive may hold an abandoned attempt before the real one."""
    if name != "-":
        with locations.File(Path(name)).create_file() as file:
            yield file
        return
    with tempfile.TemporaryFile() as spool:
        yield spool
        spool.seek(0)
        shutil.copyfileobj(spool, sys.stdout.buffer)
        sys.stdout.buffer.flush()


@contextmanager
def new_folder(path: Path) -> Iterator[Path]:
    """Yield a private folder whose content moves to `path` if the block ends without an error."""
    exists = path.is_dir()
    with tempfile.TemporaryDirectory(".part", ".extract-", path if exists else path.parent) as beside:
        (unfinished := Path(beside, "files")).mkdir(0o700)
        yield unfinished
        if not exists:
            unfinished.rename(path)
            return
        for each in list(unfinished.iterdir()):
            each.rename(path / each.name)
