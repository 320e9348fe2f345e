"""`freecloud backup list`."""

from __future__ import annotations

import argparse
from typing import TYPE_CHECKING, Any

from cli import output
from cli.backup import location_flags
from cli.options import verb
from daemon.backup.archiving import catalog, locations
from daemon.base.sizes import format_size

if TYPE_CHECKING:
    from cli.documents import BackupArchive, BackupArchives


def configure(place: Any) -> None:
    summary = "list the archives in a folder or under an S3 prefix"
    parser = verb(place, "list", summary, list_archives, "freecloud backup list s3://backups/home/")
    parser.add_argument("location", help="a folder, or s3://BUCKET/PREFIX/")
    location_flags.add_s3_flags(parser)


def list_archives(options: argparse.Namespace) -> int:
    from daemon.backup.archiving.repository import with_sizes

    place = location_flags.directory(options)
    found = with_sizes(place, catalog.archives(place.files()))
    if options.json:
        document: BackupArchives = {"archives": [_document(place, each) for each in found]}
        output.result(document)
    else:
        rows = [[each.name, each.created_at or "?", each.mesh or "?", format_size(each.size_bytes)] for each in found]
        columns = ["name", "created", "mesh", "size"]
        if any(each.is_incremental for each in found):
            columns.append("added")
            for row, each in zip(rows, found, strict=True):
                row.append("-" if each.added_bytes is None else format_size(each.added_bytes))
        output.table(columns, rows, empty=f"no backups in {place.name}")
        for each in found:
            if each.is_incomplete:
                output.warn(f"{each.name} is incomplete; `freecloud backup verify` shows what it lacks")
    return 0


def _document(place: locations.Directory, archive: catalog.Archive) -> BackupArchive:
    return {
        "name": archive.name,
        "location": place.at(archive.name).name,
        "mesh": archive.mesh or None,
        "created_at": archive.created_at or None,
        "size_bytes": archive.size_bytes,
        "scheduled": archive.is_scheduled,
        "incomplete": archive.is_incomplete,
        "incremental": archive.is_incremental,
        "added_bytes": archive.added_bytes,
    }
