"""A client that keeps putting objects and reading them back. It retries each request once, and records the results."""

from __future__ import annotations

import io
import random
from collections.abc import Callable, Sequence

from daemon.files.object_paths import path_of
from mesh.errors import FreecloudError
from storage.chunks.chunks import CHUNK_BYTES
from storage.index.content import INLINE_OBJECT_BYTES_MAX
from tests.e2e.background_worker import AtWork
from tests.e2e.cluster import Daemon

SIZES = (100, 5_000, 70_000, 1_300_000)
PAUSE_S = 0.2
REQUEST_S = 60.0


class Customer(AtWork):
    """One such client, in a thread of its own from entering to leaving.

    Args:
        number: Tells its objects from those of others.
        bucket: Where they go.
        nodes: Through which; there may be more of them each time.
    """

    def __init__(self, number: int, bucket: str, nodes: Sequence[Daemon]) -> None:
        super().__init__(f"customer {number}", PAUSE_S)
        self._number, self.bucket, self._nodes = number, bucket, nodes
        self._rng = random.Random(f"customer {number}")
        self.stored: dict[str, bytes] = {}
        self.retries: list[str] = []
        self.failures: list[str] = []

    @property
    def pieces(self) -> int:
        """How many chunks its objects are; small ones lie in the index."""
        large = [len(content) for content in self.stored.values() if len(content) > INLINE_OBJECT_BYTES_MAX]
        return sum(-(-size_bytes // CHUNK_BYTES) for size_bytes in large)

    def work(self) -> None:
        key = f"c{self._number}/{len(self.stored)}"
        content = self._rng.randbytes(self._rng.choice(SIZES))
        if self._twice(f"put {key}", lambda node: _put(node, self.bucket, key, content)) is not None:
            self.stored[key] = content
        if self.stored:
            self._check(self._rng.choice(list(self.stored)))

    def _check(self, key: str) -> None:
        found = self._twice(f"get {key}", lambda node: content_at(node, self.bucket, key))
        if found is not None and found != self.stored[key]:
            self.failures.append(f"{key} is something else")

    def _twice[T](self, what: str, ask: Callable[[Daemon], T]) -> T | None:
        """What comes of it, through one node or through the next one."""
        for failures in (self.retries, self.failures):
            node = self._rng.choice(self._nodes)
            try:
                return ask(node)
            except FreecloudError as error:
                failures.append(f"{what} through {node.name}: {error}")
        return None


def _put(node: Daemon, bucket: str, key: str, content: bytes) -> bool:
    node.client.send_file("PUT", path_of(bucket, key), io.BytesIO(content), timeout=REQUEST_S)
    return True


def content_at(node: Daemon, bucket: str, key: str) -> bytes:
    """The object's bytes, through this node."""
    return b"".join(node.client.content("GET", path_of(bucket, key)))
