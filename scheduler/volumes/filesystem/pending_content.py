"""The content of files that is not in the store yet, because its frames are not committed."""

from __future__ import annotations

from collections import deque

from scheduler.volumes.store.changes import SetLength, Write


class PendingContent:
    """Each file's uncommitted writes and truncations, oldest first."""

    def __init__(self) -> None:
        self._changes: dict[int, deque[Write | SetLength]] = {}

    def __contains__(self, number: int) -> bool:
        return number in self._changes

    def add(self, change: Write | SetLength) -> None:
        changes = self._changes.get(change.inode)
        if changes is None:
            changes = self._changes[change.inode] = deque()
        changes.append(change)

    def replace_newest(self, change: Write) -> None:
        self._changes[change.inode][-1] = change

    def remove_oldest(self, number: int) -> None:
        changes = self._changes[number]
        changes.popleft()
        if not changes:
            del self._changes[number]

    def overlay(self, number: int, start: int, content: bytearray) -> None:
        """Apply a file's changes to its committed `content`, which begins at the offset `start`."""
        end = start + len(content)
        for change in self._changes[number]:
            if isinstance(change, Write):
                _, offset, data = change
                if offset < end and start < offset + len(data):
                    first, last = max(offset, start), min(offset + len(data), end)
                    content[first - start : last - start] = memoryview(data)[first - offset : last - offset]
            elif change.length < end:
                first = max(change.length, start)
                content[first - start :] = bytes(end - first)
