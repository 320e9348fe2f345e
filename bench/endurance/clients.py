"""Clients that use a store at a fixed rate, whether or not it responds, and record every request."""

from __future__ import annotations

import itertools
import random
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from bench.endurance.history import Change, Entry, History
from bench.endurance.stores import ERRORS, Store, had_no_effect
from mesh.errors import FreecloudError, MissingError
from tests.e2e.background_worker import AtWork
from tests.e2e.internet import Node

INTERVAL_S = 0.25
THREADS = 96  # enough for every request to reach its timeout twice
HEALTH_S = 1.0
UNBALANCED_SHARE = 0.2


@dataclass(frozen=True, slots=True)
class Request:
    store: str
    operation: str
    key: int
    node: str
    balanced: bool  # False if it went to any node, healthy or not; those do not count towards availability
    began: float
    ended: float
    error: str
    wrong: str = ""  # how the response contradicts the history

    def __str__(self) -> str:
        return f"{self.store}: {self.operation} through {self.node} at {self.began:.2f}: {self.wrong or self.error}"


class HealthCheck(AtWork):
    """A load balancer's view of a server: whether it reports a quorum within a second."""

    def __init__(self, node: Node) -> None:
        super().__init__(f"health of {node.name}", HEALTH_S)
        self.node, self.passes = node, True

    def work(self) -> None:
        try:
            self.passes = self.node.client.call("GET", "/v1/status", timeout=HEALTH_S)["quorum"]["has_quorum"]
        except FreecloudError:
            self.passes = False


class Client(AtWork):
    """Writes a new key, reads the newest one, writes again, and reads an old one, which it sometimes removes.

    Most requests go to a server that passes its health check. The others go to any of `nodes`, because a node that is
    cut off or has just woken is the likeliest to give a wrong answer.
    """

    def __init__(self, store: Store, checks: Sequence[HealthCheck], nodes: Sequence[Node]) -> None:
        super().__init__(store.name, INTERVAL_S)
        self.store, self.history = store, History()
        self.requests: list[Request] = []
        self.last_write_at = 0.0
        self._checks, self._nodes, self._rng = checks, nodes, random.Random(store.name)
        self._keys = itertools.count()
        self._stored: list[int] = []
        self._lock = threading.Lock()
        self._steps = itertools.cycle((self._write, self._read_newest, self._write, self._read_old))
        self._pool = ThreadPoolExecutor(THREADS)
        self._futures: list[Future[None]] = []

    def __exit__(self, *error: Any) -> None:
        super().__exit__(*error)
        self._pool.shutdown()
        for future in self._futures:
            future.result()

    def work(self) -> None:
        self._futures = [future for future in self._futures if not future.done() or future.exception()]
        self._futures.append(self._pool.submit(next(self._steps)))

    def _write(self) -> None:
        key = next(self._keys)
        entry = self.history.entries[key] = Entry(self.store.value(key))
        if self._send("write", self.store.write, key, entry.write):
            self._stored.append(key)
            self.last_write_at = entry.write.sent_at
            if len(self._stored) > self.store.keys_max:
                self._remove_one()

    def _read_newest(self) -> None:
        for key in self._stored[-1:]:
            self._send("read", self._read, key, Change())

    def _read_old(self) -> None:
        if self._rng.random() < 0.3:
            self._remove_one()
        else:
            self._send("read", self._read, self._rng.randint(0, len(self.history.entries)), Change())

    def _remove_one(self) -> None:
        """Remove a key after reading it, so that the removal cannot hide its loss."""
        with self._lock:
            if len(self._stored) < 20:
                return
            key = self._stored.pop(self._rng.randrange(len(self._stored) // 2))
        if self._send("read", self._read, key, Change()):
            self._send("remove", self.store.remove, key, self.history.entries[key].removal)

    def _read(self, node: Node, key: int) -> str | None:
        began = time.time()
        values = [value for _, value in self.store.read(node, key)]
        return self.history.check_key(key, values, began, time.time()) if self.store.is_linearizable else None

    def _send(self, name: str, operation: Callable[[Node, int], str | None], key: int, change: Change) -> bool:
        balanced, failure = self._rng.random() >= UNBALANCED_SHARE, ""
        healthy = [check for check in self._checks if check.passes] or self._checks
        node = self._rng.choice(healthy).node if balanced else self._rng.choice(self._nodes)
        change.sent_at = time.time()
        try:
            wrong = operation(node, key) or ""
        except ERRORS as error:
            change.refused, failure = had_no_effect(error), f"{type(error).__name__}: {error}"
            wrong = f"key {key} is lost" if isinstance(error, MissingError) else ""
        else:
            change.acknowledged_at = time.time()
        request = Request(self.store.name, name, key, node.name, balanced, change.sent_at, time.time(), failure, wrong)
        self.requests.append(request)
        return not (failure or wrong)
