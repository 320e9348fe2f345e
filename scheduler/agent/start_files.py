"""Finds the files that the start of a process app has generated; see `start_output`. It blocks."""

from __future__ import annotations

import json
from collections.abc import Collection
from pathlib import Path

from scheduler.agent import file_kinds
from scheduler.agent.generated_assets import generated_assets
from scheduler.agent.written_files import add_to_inventory, is_sqlite, read_inventory, written_below

EARLIER = "earlier.json"


def list_written(replica: Path, mounts: Collection[str]) -> set[str]:
    return set(written_below(replica / "work", read_inventory(replica), ".", mounts))


def record(replica: Path, mounts: Collection[str], earlier: Collection[str], end_ns: int) -> None:
    """Add the files of a start to the inventory, given those that were written before it."""
    work, inventory = replica / "work", read_inventory(replica)
    written = written_below(work, inventory, ".", mounts).items()
    new = {path: each for path, each in written if path not in earlier and each.st_mtime_ns <= end_ns}
    output = {*generated_assets(new, inventory), *(new.keys() & inventory.keys())}
    databases = {path for path in output if file_kinds.is_database(path) or is_sqlite(work, path, new[path])}
    if output - databases:
        add_to_inventory(replica, {path: new[path] for path in output - databases})


def note_earlier(stored: Path, mounts: Collection[str]) -> None:
    """Note the written files of a new folder in a store, which spares its first start a child process."""
    (stored / EARLIER).write_text(json.dumps(sorted(list_written(stored, mounts))))


def record_first(stored: Path, mounts: Collection[str], end_ns: int) -> None:
    """Call `record` for the first start in a folder in a store. The files of a later one count as the app's."""
    if (stored / EARLIER).exists():
        earlier = set(json.loads((stored / EARLIER).read_bytes()))
        (stored / EARLIER).unlink()
        record(stored, mounts, earlier, end_ns)
