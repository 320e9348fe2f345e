"""Clients that keep putting, changing and removing objects, and record the results for a later check.

Each has its own keys, and uses another node for each request. After a change with an unknown outcome, the client leaves
the key alone until no node can still be working on it. All nodes must then return the same content, old or new.
"""

from __future__ import annotations

import hashlib
import io
import random
import time
from collections.abc import Sequence

from consensus.groups import SLOTS
from daemon.files.object_paths import path_of
from mesh.errors import ConflictError, ExhaustedError, FreecloudError, MissingError, NoQuorumError
from tests.e2e.background_worker import AtWork
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.groups import bucket_in

BUCKETS = tuple(map(bucket_in, SLOTS[::4]))
"""Far apart on the ring, so that others vote in their groups."""

KEYS = 12
SIZES = (0, 100, 5_000, 70_000, 1_300_000)
PAUSE_S = 0.05
DOUBT_S = 60.0
"""Longer than a daemon works on a change for anybody."""

ABSENT = "daemon.absent"

NOTHING_HAPPENED = (NoQuorumError, ExhaustedError, ConflictError)
"""Answers that say so."""


class Filer(AtWork):
    """One such client, in a thread of its own from entering to leaving."""

    def __init__(self, number: int, nodes: Sequence[Daemon]) -> None:
        self._nodes = nodes
        self._rng = random.Random(f"filer {number}")
        self._may_be: dict[str, set[str]] = {f"f{number}/{place}": {""} for place in range(KEYS)}  # hashes; "" for none
        self._doubts: dict[str, float] = {}  # since when
        self._strange: list[str] = []
        super().__init__(f"filer {number}", PAUSE_S)
        self.changes = 0

    def wrong(self, nodes: Sequence[Daemon]) -> list[str]:
        """What the books and these nodes disagree about, once it has ended."""
        found = list(self._strange)
        for key, expected in self._may_be.items():
            seen = {node.name: _hash_at(node, key) for node in nodes}
            if len(set(seen.values())) != 1 or not expected.issuperset(seen.values()):
                found.append(f"{key} should be one of {expected}, and is {seen}")
        return found

    def work(self) -> None:
        sure = [key for key in self._may_be if key not in self._doubts]
        if sure:
            self._change(self._rng.choice(sure), self._rng.choice(self._nodes))
        for key in [key for key, since in self._doubts.items() if time.monotonic() - since > DOUBT_S]:
            self._settle(key, self._rng.choice(self._nodes))

    def _settle(self, key: str, node: Daemon) -> None:
        """Take what is in doubt as it is now."""
        try:
            seen = _hash_at(node, key)
        except FreecloudError:
            return  # another time
        if seen not in self._may_be[key]:
            self._strange.append(f"{key} should be one of {self._may_be[key]}, and is {seen}")
        self._may_be[key] = {seen}
        del self._doubts[key]

    def _change(self, key: str, node: Daemon) -> None:
        (before,) = self._may_be[key]
        removes = bool(before) and self._rng.random() < 0.3
        content = b"" if removes else self._rng.randbytes(self._rng.choice(SIZES))
        after = "" if removes else _hash_of(content)
        try:
            if removes:
                node.client.delete(_path_of(key))
            else:
                node.client.send_file("PUT", _path_of(key), io.BytesIO(content), timeout=60)
        except NOTHING_HAPPENED:
            return
        except FreecloudError as error:
            if error.stable_code != ABSENT:  # which has heard nothing
                self._may_be[key] = {before, after}
                self._doubts[key] = time.monotonic()
        else:
            self._may_be[key] = {after}
            self.changes += 1


def _path_of(key: str) -> str:
    return path_of(BUCKETS[int(key.partition("/")[2]) % len(BUCKETS)], key)


def _hash_at(node: Daemon, key: str) -> str:
    try:
        return _hash_of(b"".join(node.client.content("GET", _path_of(key))))
    except MissingError:
        return ""


def _hash_of(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:16]


def kill_in_the_middle(node: Daemon, filers: Sequence[Filer]) -> None:
    """Kill this daemon at a random moment of their work, start it again, and see them get something done."""
    time.sleep(random.random() / 2)  # no event: the moment is what is drawn
    node.kill_daemon()
    done = node.up()
    assert done.status == 0, f"{node.name} did not start again: {done.err}"
    before = sum(filer.changes for filer in filers)
    wait_until("more changes", lambda: sum(filer.changes for filer in filers) > before)
