"""The child process in which a node imports an uploaded CSV file.

    daemon   {"socket": PATH, "options": {...}}
    child    {"ready": true}
    daemon   the file in pieces, each after its length in four bytes; the length 0 ends it
    child    {"result": {...}} | {"error": {...}}

The file stays in memory, because the node's disk must hold rows only in encrypted form.
"""

from __future__ import annotations

import argparse
import io
import os
import sys
from contextlib import closing, redirect_stderr
from pathlib import Path
from typing import Any, BinaryIO

from cli import output
from cli.db.importing.command import import_sheet, open_sheet, table_of
from daemon.base import child_job
from daemon.sql.sql_access import OWNER
from daemon.sql.sql_session import SqlSession
from mesh.errors import FailedError, FreecloudError
from mesh.loop.linux_calls import memory_file

NOTES_MAX = 50
NOTE_CHARS_MAX = 300


class _NoProgress(output.Progress):
    def show(self, text: str) -> None:
        """Drop the line, which would otherwise become one of the notes."""


def run(job: dict[str, Any]) -> dict[str, Any]:
    given = job["options"]
    has_none = given["header_line"] == 0
    layout = {"no_header": has_none, "header_line": None if has_none else given["header_line"]}
    options = argparse.Namespace(**given | layout, file=given["name"])
    with os.fdopen(memory_file("upload"), "wb") as file, redirect_stderr(io.StringIO()) as printed:
        child_job.send(ready=True)
        _receive(file)
        try:
            table, sheet = table_of(options), open_sheet(Path(f"/proc/self/fd/{file.fileno()}"), options)
            with closing(SqlSession(Path(job["socket"]), options.role or OWNER, options.database or OWNER)) as session:
                imported = import_sheet(sheet, session, table, options, _NoProgress())
        except FreecloudError as error:
            error.why = "\n".join(filter(None, (error.why, *_notes(printed))))  # a note names the refused line
            raise
    return {"result": {**imported, "notes": _notes(printed)}}


def _receive(file: BinaryIO) -> None:
    while len(head := sys.stdin.buffer.read(4)) == 4:
        if not (size_bytes := int.from_bytes(head)):
            file.flush()
            return
        file.write(sys.stdin.buffer.read(size_bytes))
    raise FailedError("the node has ended the import")


def _notes(printed: io.StringIO) -> list[str]:
    notes = [line[:NOTE_CHARS_MAX] for line in printed.getvalue().splitlines()]
    return notes if len(notes) <= NOTES_MAX else [*notes[:NOTES_MAX], f"and {len(notes) - NOTES_MAX} more notes"]


if __name__ == "__main__":
    child_job.run_job(run, "the import process")
