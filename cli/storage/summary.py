"""The counts and errors of one upload, download or sync, and the line that sums them up."""

from __future__ import annotations

from collections import Counter
from typing import Literal

from cli import output
from daemon.base.sizes import format_size
from mesh.errors import FreecloudError

Outcome = Literal["file", "folder", "updated", "removed", "unchanged", "excluded", "unsupported", "newer"]
"""`file` and `folder` were transferred. `updated` changed only in mode or time. `newer` is local work that stayed."""

SKIPPED: tuple[Outcome, ...] = ("unchanged", "excluded", "unsupported", "newer")


class Summary:
    """The counts and errors of one upload, download or sync. Only the main thread may use it."""

    def __init__(self) -> None:
        self.errors: list[FreecloudError] = []
        self._counts: Counter[Outcome] = Counter()
        self._bytes = 0

    def add(self, outcome: Outcome, size_bytes: int = 0) -> None:
        self._counts[outcome] += 1
        if outcome == "file":
            self._bytes += size_bytes

    def finish(self, verb: str, *, is_json: bool) -> int:
        """Print the errors and then the summary line. Returns the exit status of the last error, or 0."""
        status = 0
        for error in self.errors:
            status = output.fail(error)
        if not is_json:
            output.note(f"{verb} {self._text()}")
        return status

    def _text(self) -> str:
        """Return a text such as "3 files (1.2 MiB), 1 folder, 4 skipped (3 unchanged, 1 excluded), 0 failed"."""
        counts = self._counts
        parts = [f"{output.count(counts['file'], 'file')} ({format_size(self._bytes)})"]
        if counts["folder"]:
            parts.append(output.count(counts["folder"], "folder"))
        if counts["updated"]:
            parts.append(f"{counts['updated']} with a new mode or time")
        if counts["removed"]:
            parts.append(f"{counts['removed']} removed")
        reasons = ", ".join(f"{counts[reason]} {reason}" for reason in SKIPPED if counts[reason])
        parts.append(f"{sum(counts[reason] for reason in SKIPPED)} skipped" + (f" ({reasons})" if reasons else ""))
        return ", ".join([*parts, f"{len(self.errors)} failed"])
