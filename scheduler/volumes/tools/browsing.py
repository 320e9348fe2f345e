"""Lists one folder of a snapshot, and streams one file or folder of it.

restic reads only the trees along the path and the data that was asked for. It resolves the path within the snapshot,
and follows no link.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractAsyncContextManager, aclosing
from datetime import UTC, datetime
from typing import Any, Literal

from mesh.dataclass import dataclass
from mesh.errors import UsageError
from scheduler.volumes.repository import Repository
from scheduler.volumes.tools import dumping
from scheduler.volumes.tools.model import Program
from scheduler.volumes.tools.worker.restic import parse

EntryType = Literal["file", "folder", "link", "other"]

TYPES: dict[str, EntryType] = {"file": "file", "dir": "folder", "symlink": "link"}
PATH_BYTES_MAX = 4096
PAGE_ENTRIES = 5000


@dataclass(frozen=True, slots=True)
class Entry:
    path: str  # from the top of the volume, without a slash at either end
    type: EntryType
    size_bytes: int = 0
    mode: int = 0
    modified_at: str = ""  # ISO 8601, UTC


TOP = Entry("", "folder")


@dataclass(frozen=True, slots=True)
class Page:
    """The entry at a path, and some of its children if it is a folder."""

    entry: Entry
    children: list[Entry]
    has_more: bool = False


def clean_path(text: str) -> str:
    """Return a path in the form of `Entry.path`. Raise UsageError if it cannot name anything in a snapshot."""
    parts = [part for part in text.split("/") if part not in ("", ".")]
    if ".." in parts or "\0" in text or len(text.encode()) > PATH_BYTES_MAX:
        why = f"it must stay inside the volume, and have no '..', no NUL and at most {PATH_BYTES_MAX} bytes"
        raise UsageError(f"invalid path {text[:80]!r}", why=why)
    return "/".join(parts)


@dataclass(frozen=True, slots=True)
class SnapshotReader:
    """Reads a snapshot that is not the empty one. Its methods take the result of `clean_path`."""

    restic: Program
    repository: Repository
    snapshot: str

    async def find(self, path: str) -> Entry | None:
        if not path:
            return TOP
        page = await self.list_page(path, limit=0)
        return None if page is None else page.entry

    async def list_page(self, path: str, offset: int = 0, limit: int = PAGE_ENTRIES) -> Page | None:
        """List a folder in the order of its names, or describe anything else. Return None if the path is missing."""
        children: list[Entry] = []
        async with (
            dumping.output(self.restic, self.repository, "ls", self.snapshot, f"/{path}") as chunks,
            aclosing(_entries(chunks)) as entries,
        ):
            entry = await anext(entries, None) if path else TOP
            if entry is None or entry.path != path:
                return None
            position = 0
            async for child in entries:
                if len(children) == limit:
                    return Page(entry, children, has_more=True)
                if position >= offset:
                    children.append(child)
                position += 1
        return Page(entry, children)

    def read(self, entry: Entry) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Stream a file's bytes, or a folder's content as a tar archive. A failure is raised in place of the end."""
        if entry.type == "folder":
            return dumping.dump(self.restic, self.repository, f"{self.snapshot}:/{entry.path}")
        return dumping.output(self.restic, self.repository, "dump", self.snapshot, f"/{entry.path}")


async def _entries(chunks: AsyncIterator[bytes]) -> AsyncGenerator[Entry]:
    rest = b""
    async for chunk in chunks:
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            node = parse(line.decode(errors="replace"))
            if node.get("struct_type", node.get("message_type")) == "node":
                yield _entry_of(node)


def _entry_of(node: dict[str, Any]) -> Entry:
    kind, mode = TYPES.get(node["type"], "other"), node.get("mode", 0) & 0o777
    return Entry(node["path"].removeprefix("/"), kind, node.get("size", 0), mode, _in_utc(node["mtime"]))


def _in_utc(time: str) -> str:
    try:
        moment = datetime.fromisoformat(time).astimezone(UTC)
    except ValueError, OverflowError:  # an app can give its file a year that Python lacks
        moment = datetime.fromtimestamp(0, UTC)
    return moment.isoformat(timespec="seconds").replace("+00:00", "Z")
