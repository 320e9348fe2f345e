"""A small connection pool for an external PostgreSQL server that stores shards.

Idle connections are closed, because free hosting plans limit connections and suspend idle servers.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence

from mesh.errors import UnavailableError
from query.attached.client import InstanceClient, Result, Statement
from query.errors import SqlError

CONNECTIONS_MAX = 3
IDLE_S = 5.0
WAIT_S = 30.0


class InstancePool:
    """A thread-safe pool of connections to one attached PostgreSQL server."""

    def __init__(self, connect: Callable[[], InstanceClient]) -> None:
        self._connect = connect
        self._places = threading.BoundedSemaphore(CONNECTIONS_MAX)
        self._changed = threading.Condition()
        self._idle: list[tuple[float, InstanceClient]] = []  # the longest idle first
        self._is_closed = self._is_reaping = False

    def run(self, statements: Sequence[Statement], timeout_s: float) -> list[Result]:
        """Send statements in one round trip. They must be safe to repeat: a connection that went stale is replaced."""
        if not self._places.acquire(timeout=WAIT_S):
            raise UnavailableError(f"all {CONNECTIONS_MAX} connections to the attached instance are busy")
        try:
            with self._changed:
                client = self._idle.pop()[1] if self._idle else None
            if client is not None:
                deadline = time.monotonic() + timeout_s
                try:
                    return self._run_on(client, statements, timeout_s)
                except SqlError as error:
                    if error.sqlstate != "08006" or time.monotonic() >= deadline:
                        raise
            return self._run_on(self._connect(), statements, timeout_s)
        finally:
            self._places.release()

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._close_idle(time.monotonic())
            self._changed.notify_all()

    def _run_on(self, client: InstanceClient, statements: Sequence[Statement], timeout_s: float) -> list[Result]:
        try:
            results = client.batch(statements, timeout_s=timeout_s)
        except SqlError:
            self._put_back(client)
            raise
        except BaseException:
            client.close()
            raise
        self._put_back(client)
        return results

    def _put_back(self, client: InstanceClient) -> None:
        with self._changed:
            if self._is_closed or client.is_closed or client.is_in_transaction:
                client.close()
                return
            self._idle.append((time.monotonic(), client))
            if not self._is_reaping:
                threading.Thread(target=self._reap, name="instance connections", daemon=True).start()
                self._is_reaping = True

    def _reap(self) -> None:
        with self._changed:
            while self._idle:
                self._changed.wait(self._idle[0][0] + IDLE_S - time.monotonic())
                self._close_idle(time.monotonic() - IDLE_S)
            self._is_reaping = False

    def _close_idle(self, unused_since: float) -> None:
        while self._idle and self._idle[0][0] <= unused_since:
            self._idle.pop(0)[1].close()
