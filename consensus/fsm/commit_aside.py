"""The COMMIT of a large transaction, in a thread that is there for nothing else.

If a page was written to the write-ahead log twice, COMMIT reads all frames behind it once more, for their checksums:
a millisecond or two for each MiB, in one call. Source: `walRewriteChecksums` in SQLite's wal.c.
"""

from __future__ import annotations

import threading

import apsw


class CommitAside:
    """Under way once it is made. Nobody else may use the connection until it has ended."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._error: Exception | None = None
        self._thread = threading.Thread(target=self._commit, args=(connection,), name="commit")
        try:
            self._thread.start()
        except RuntimeError:  # the system gives no more threads
            self._commit(connection)

    def _commit(self, connection: apsw.Connection) -> None:
        try:
            connection.execute("COMMIT")
        except Exception as error:
            self._error = error

    def wait(self, seconds: float | None = None) -> bool:
        """Until it has ended, or for so long; returns whether it has."""
        if self._thread.is_alive():
            self._thread.join(seconds)
        return not self._thread.is_alive()

    def finish(self) -> None:
        """Wait for it, and raise what it has raised."""
        self.wait()
        if self._error is not None:
            raise self._error
