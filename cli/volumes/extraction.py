"""`freecloud volumes extract`: copy the files of a replicated volume's store into a plain folder, without a node."""

from __future__ import annotations

import argparse
import os
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from cli import output
from daemon.base.sizes import format_size
from mesh.errors import UsageError

if TYPE_CHECKING:
    from cli.documents import VolumeExtracted

FIRST_ID_MAX = (1 << 32) - 2 - 65535


def extract(options: argparse.Namespace) -> int:
    if sys.platform != "linux":
        raise UsageError("extracting a store needs Linux", hint="run it on the machine that has the store")
    if options.first_id is not None and not 0 <= options.first_id <= FIRST_ID_MAX:
        raise UsageError(f"--first-id must be from 0 to {FIRST_ID_MAX}")
    if options.first_id is not None and os.geteuid() != 0:
        raise UsageError("--first-id needs root", hint="without it, the files will belong to you")
    from scheduler.volumes.store import extraction

    signal.signal(signal.SIGTERM, signal.default_int_handler)  # unwinding removes the unfinished output
    report = extraction.extract(Path(options.store), Path(options.folder), first_id=options.first_id)
    answer: VolumeExtracted = {
        "path": options.folder,
        "files": report.files,
        "size_bytes": report.size_bytes,
        "problems": report.problems,
        "problem_count": report.problem_count,
    }
    if options.json:
        output.result(answer)
    else:
        _show(answer)
    return 1 if report.problem_count else 0


def _show(answer: VolumeExtracted) -> None:
    for problem in answer["problems"]:
        output.warn(problem)
    if unlisted := answer["problem_count"] - len(answer["problems"]):
        output.warn(f"and {output.count(unlisted, 'more problem')}")
    size = format_size(answer["size_bytes"])
    output.note(f"extracted {output.count(answer['files'], 'file')} ({size}) to {answer['path']}")
    if answer["problem_count"]:
        output.note("the copy is not exact; the store of another node may be intact")
