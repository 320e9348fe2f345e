"""Runs the COMMIT of a large SQLite transaction in a dedicated thread.

If a page was written to the write-ahead log twice, COMMIT rereads all later frames to recompute their checksums. That
blocks for 1-2 ms per MiB. Source: `walRewriteChecksums` in SQLite's wal.c.
"""

from __future__ import annotations

import threading

import apsw


class BackgroundCommit:
    """A background COMMIT that starts on construction. The connection must not be used until it finishes."""

    def __init__(self, connection: apsw.Connection) -> None:
        self._error: Exception | None = None
        self._thread = threading.Thread(target=self._commit, args=(connection,), name="commit")
        try:
            self._thread.start()
        except RuntimeError:  # out of threads
            self._commit(connection)

    def _commit(self, connection: apsw.Connection) -> None:
        try:
            connection.execute("COMMIT")
        except Exception as error:
            self._error = error

    def wait(self, seconds: float | None = None) -> bool:
        """Wait up to `seconds` for the commit, and return whether it has finished."""
        if self._thread.is_alive():
            self._thread.join(seconds)
        return not self._thread.is_alive()

    def finish(self) -> None:
        """Wait for the commit, and re-raise its error if it failed."""
        self.wait()
        if self._error is not None:
            raise self._error
