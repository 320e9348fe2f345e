"""Repairs a store's damaged chunks from the members at the other ends of its streams.

The store takes only blocks that match its own checksums, so the other member may be at any position, or damaged too.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from math import inf

from scheduler.volumes.member.messages import ChunkReply, ChunkRequest
from scheduler.volumes.store.store import Store

ROUND_S = 0.25
CHUNKS_PER_ROUND = 32
PATIENCE_S = 5.0
"""Damage is reported when no chunk has been repaired for this long."""


class Repairs:
    def __init__(self, store: Store) -> None:
        self._store = store
        self._to_ask: dict[str, deque[ChunkRequest]] = {}
        self._to_answer: dict[str, deque[ChunkRequest]] = {}
        self._last_asked = (0, 0)
        self._round_at = self._progress_at = -inf

    def damage(self) -> str:
        chunks = self._store.content.damaged
        if not chunks or self._round_at - self._progress_at < PATIENCE_S:
            return ""
        return f"inode {min(chunks)[0]} is damaged, and no member has repaired it (damaged chunks: {len(chunks)})"

    def request(self, peer_ids: Iterable[str], now: float) -> None:
        """Ask the peers for the next few chunks, if a round is due. Call this while there is damage."""
        if now < self._round_at + ROUND_S:
            return
        if now - self._round_at > PATIENCE_S:  # this is new damage
            self._progress_at = now
        self._round_at = now
        damaged = sorted(self._store.content.damaged)
        chunks = ([each for each in damaged if each > self._last_asked] or damaged)[:CHUNKS_PER_ROUND]
        self._last_asked = chunks[-1]
        for peer_id in peer_ids:
            self._to_ask[peer_id] = deque(ChunkRequest(*each) for each in chunks)

    def receive(self, peer_id: str, message: ChunkRequest | ChunkReply, now: float) -> None:
        content = self._store.content
        if isinstance(message, ChunkRequest):
            self._to_answer.setdefault(peer_id, deque(maxlen=CHUNKS_PER_ROUND)).append(message)
        elif self._store.is_exact and message[:2] in content.damaged and content.repair(*message):
            self._progress_at = now

    def next_message(self, peer_id: str) -> ChunkRequest | ChunkReply | None:
        if requests := self._to_ask.get(peer_id):
            return requests.popleft()
        if requests := self._to_answer.get(peer_id):
            request = requests.popleft()
            return ChunkReply(*request, self._store.content.read_chunk(*request))
        return None

    def forget(self, peer_id: str) -> None:
        self._to_ask.pop(peer_id, None)
        self._to_answer.pop(peer_id, None)
