"""The entries that are installed with freecloud, each in a folder of `entries/`."""

from __future__ import annotations

import hashlib
import io
import json
from functools import cache
from pathlib import Path

from daemon.apps.catalog.entry import DESCRIPTION_FILE, Entry, read_entry
from daemon.apps.source.pack import add_file, new_archive
from mesh.errors import MissingError
from scheduler.manifest.manifest_fields import nearest

FOLDER = Path(__file__).parent / "entries"


@cache
def shipped_entries() -> dict[str, Entry]:
    """Read all entries, sorted by name. The first call blocks on the disk."""
    return {file.parent.name: _read(file.parent.name) for file in sorted(FOLDER.glob(f"*/{DESCRIPTION_FILE}"))}


def shipped_entry(name: str) -> Entry:
    """Raises MissingError."""
    if (entry := shipped_entries().get(name)) is None:
        guess = nearest(name[:80], shipped_entries()) if shipped_entries() else ""
        hint = guess if guess.endswith("?") else "see `freecloud catalog list`"
        raise MissingError(f"the catalog has no entry {name[:80]!r}", hint=hint)
    return entry


def files_of(name: str) -> dict[str, str]:
    """Return the text of each file of an entry, by its relative path."""
    return {path: file.read_bytes().decode() for path, file in _paths(name).items()}


def archive_of(name: str) -> bytes:
    """Pack an entry as the source of its apps."""
    content = io.BytesIO()
    with new_archive(content) as archive:
        for path, file in _paths(name).items():
            add_file(archive, path, file)
    return content.getvalue()


def _paths(name: str) -> dict[str, Path]:
    folder = FOLDER / name  # pip compiles the Python files that it installs
    files = (each for each in sorted(folder.rglob("*")) if each.is_file() and each.parent.name != "__pycache__")
    return {each.relative_to(folder).as_posix(): each for each in files}


def _read(name: str) -> Entry:
    files = files_of(name)
    digest = hashlib.sha256(json.dumps(files).encode()).hexdigest()[:32]
    return read_entry(lambda path: files[path].encode() if path in files else None, digest, is_own=False)
