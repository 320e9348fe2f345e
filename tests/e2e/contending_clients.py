"""Clients that put (also conditionally), remove, read and list the same few objects, each time through another node.

Their history must be linearizable (`tests.sim.checkers.wgl`). They keep moving to other keys, because a change with an
unknown outcome may take effect at any later time, and each one enlarges the search for an order. At the end, every key
is read through every node.
"""

from __future__ import annotations

import hashlib
import http.client
import json
import random
import re
import socket
import threading
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

from daemon.api.app import AGE_HEADER
from daemon.config.home import Home
from tests.e2e.background_worker import AtWork
from tests.e2e.cluster import Daemon, wait_until
from tests.sim.checkers.violation import Violation
from tests.sim.checkers.wgl import UNMET, Verdict, check_registers
from tests.sim.checkers.witness import ABSENT
from tests.sim.history import History, Operation, Outcome

BUCKET = "rivals"
KEYS = 3
TURNS = 60
"""Requests of all of them, until they go on to other keys."""

SIZES = (100, 5_000, 70_000, 300_000, 1_300_000)
PAUSE_S = 0.05
ANSWER_S = 60.0

HASTY = {"PYTHONPATH": f"{Path(__file__).with_name('hasty')}:{Path(__file__).parents[2]}"}
"""The environment of daemons that collect all the time."""

NOBODY, CUT_OFF = -1, 0
"""In the place of a status: no daemon has heard the request; one may have."""

Answer = tuple[int, bytes, bool]
"""Status, body, and whether the node has said that it may be behind."""


class Books:
    """What all rivals were told."""

    def __init__(self) -> None:
        self.history = History()
        self._lock = threading.Lock()
        self._turns = 0
        self.listings = 0

    def keys(self) -> list[str]:
        """Those to work on now; they begin alike."""
        with self._lock:
            self._turns += 1
            return [f"{self._turns // TURNS}/{place}" for place in range(KEYS)]

    def begin(self, kind: str, key: str, argument: str = "") -> Operation:
        with self._lock:
            return self.history.begin(time.monotonic(), "", kind, key, argument)

    def answered(self, kind: str, *, on_condition: bool = False) -> int:
        """How many writes or reads were done, or refused for their condition."""
        told = [each for each in self.history.of_kind(kind) if each.outcome in (Outcome.DONE, Outcome.REFUSED)]
        return sum(not on_condition or each.expected is not None for each in told)

    def read(self, node: Daemon, key: str) -> str | None:
        """The MD5 of the bytes that came; None: none did, or they are not said to be the newest."""
        operation = self.begin("read", key)
        status, body, is_old = _ask(node, "GET", f"/{key}")
        if is_old or status not in (200, 404):
            return None
        found = ABSENT if status == 404 else _etag(body)
        operation.finish(time.monotonic(), Outcome.DONE, answer=found)
        return found

    def list(self, node: Daemon, keys: Sequence[str]) -> dict[str, str]:
        """A listing is a read of each key that it could name."""
        operations = [self.begin("read", key) for key in keys]
        status, body, is_old = _ask(node, "GET", f"?prefix={keys[0].rpartition('/')[0]}/")
        if is_old or status != 200:
            return {}
        listed = {each["key"]: each["etag"] for each in json.loads(body)["objects"]}
        for operation in operations:
            operation.finish(time.monotonic(), Outcome.DONE, answer=listed.get(operation.key, ABSENT))
        self.listings += 1
        return {key: listed.get(key, ABSENT) for key in keys}

    def write(self, node: Daemon, key: str, content: bytes | None, expected: str | None) -> None:
        """Put this, or remove the object; if it is as expected, or in any case."""
        operation = self.begin("write", key, ABSENT if content is None else _etag(content))
        operation.expected = expected
        condition = {} if expected is None else {"If-Match": f'"{expected}"'} if expected else {"If-None-Match": "*"}
        status, _, _ = _ask(node, "DELETE" if content is None else "PUT", f"/{key}", content, condition)
        now = time.monotonic()
        if status in (200, 201):
            operation.finish(now, Outcome.DONE)
        elif status == 412 or (status == 404 and expected):
            operation.finish(now, Outcome.REFUSED, answer=UNMET)
        elif status == 404 and content is None:
            operation.kind = "read"
            operation.finish(now, Outcome.DONE, answer=ABSENT)
        else:
            operation.finish(now, Outcome.NOTHING if status == NOBODY else Outcome.UNKNOWN)

    def wrong(self, nodes: Sequence[Daemon]) -> Sequence[str]:
        """What no single copy could have answered, once all rivals have ended."""
        found = []
        for key in sorted({each.key for each in self.history.operations}):
            for node in nodes:
                wait_until(f"{node.name} gives {key}", lambda: self.read(node, key) is not None)  # noqa: B023
            operations = [each for each in self.history.operations if each.key == key]
            try:
                if check_registers(operations)[Verdict.GAVE_UP]:
                    found.append(f"the history of {key} is too hard to check")
            except Violation as violation:
                found.append(f"{violation}: {operations}")
        return found


class Rival(AtWork):
    """One such client, in a thread of its own from entering to leaving."""

    def __init__(self, number: int, nodes: Sequence[Daemon], books: Books) -> None:
        self._nodes, self._books = nodes, books
        self._rng = random.Random(f"rival {number}")
        self._seen: dict[str, str] = {}
        super().__init__(f"rival {number}", PAUSE_S)

    def work(self) -> None:
        rng, books = self._rng, self._books
        keys, node = books.keys(), rng.choice(self._nodes)
        key = rng.choice(keys)
        seen = self._seen.get(key, ABSENT)
        match rng.choice(("put", "put", "put if", "put if", "remove", "remove if", "read", "read", "list", "list")):
            case "put" | "put if" as what:
                books.write(node, key, rng.randbytes(rng.choice(SIZES)), seen if what == "put if" else None)
                books.read(rng.choice(self._nodes), key)  # at once: a copy is behind for some milliseconds
            case "remove" | "remove if" as what:
                books.write(node, key, None, (seen or None) if what == "remove if" else None)
                books.list(rng.choice(self._nodes), keys)
            case "read":
                if (found := books.read(node, key)) is not None:
                    self._seen[key] = found
            case _:
                self._seen |= books.list(node, keys)


def collected(nodes: Sequence[Daemon]) -> int:
    """How many pieces these have thrown away, as their logs say."""
    logs = "".join(Home(node.home).daemon_log.read_text() for node in nodes)
    return sum(map(int, re.findall(r"(\d+) unused chunks were deleted", logs)))


def _ask(node: Daemon, method: str, rest: str, body: bytes | None = None, told: dict[str, str] | None = None) -> Answer:
    with closing(http.client.HTTPConnection("node")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(ANSWER_S)
        try:
            connection.sock.connect(str(Home(node.home).socket))
        except OSError:
            return NOBODY, b"", False
        try:
            with suppress(BrokenPipeError, ConnectionResetError):  # who refuses early has answered before it hung up
                connection.request(method, f"/v1/buckets/{BUCKET}{rest}", body, told or {})
            answer = connection.getresponse()
            return answer.status, answer.read(), AGE_HEADER in answer.headers
        except OSError, http.client.HTTPException:
            return CUT_OFF, b"", False


def _etag(content: bytes) -> str:
    return hashlib.md5(content, usedforsecurity=False).hexdigest()
