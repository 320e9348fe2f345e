"""The leader's replication progress for each follower, and its window of unacknowledged Appends.

    PROBE      the match index is unknown: send one Append, then wait for its reply or a heartbeat reply
    REPLICATE  Appends are pipelined; `next_index` runs ahead of `match` by the entries in the window
    SNAPSHOT   the entries that the follower needs are compacted: no Appends until it has installed a snapshot

Source: etcd-io/raft `tracker/`.
"""

from __future__ import annotations

from collections import deque
from enum import Enum
from math import inf

from mesh.names import NodeId


class ProgressState(Enum):
    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class Window:
    """The unacknowledged Appends to one follower, limited by message count and bytes."""

    def __init__(self, *, messages_max: int, bytes_max: int) -> None:
        self._messages_max = messages_max
        self._bytes_max = bytes_max
        self._sent: deque[tuple[int, int]] = deque()
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def is_full(self) -> bool:
        return len(self._sent) >= self._messages_max or self.size_bytes >= self._bytes_max

    @property
    def limit(self) -> str:
        """The name of the setting (message count or bytes) that blocks further Appends, when the window is full."""
        return "raft_in_flight" if len(self._sent) >= self._messages_max else "raft_in_flight_mib"

    def add(self, last_index: int, size_bytes: int) -> None:
        assert not self.is_full, "sent beyond the window"
        self._sent.append((last_index, size_bytes))
        self.size_bytes += size_bytes

    def acknowledge(self, index: int) -> None:
        """Release the in-flight messages that end at or before `index`."""
        while self._sent and self._sent[0][0] <= index:
            self.size_bytes -= self._sent.popleft()[1]

    def clear(self) -> None:
        self._sent.clear()
        self.size_bytes = 0


class SnapshotTransfer:
    """The progress of a snapshot transfer to one follower."""

    __slots__ = ("asked_at", "end", "index", "last_offset", "offset", "progressed_at")

    def __init__(self, now: float) -> None:
        self.index = 0  # the snapshot's index; 0 until the first chunk is sent
        self.offset = 0  # the follower has this many bytes
        self.end = inf  # total size; known once the last chunk is sent
        self.last_offset = 0  # offset of the most recently sent chunk
        self.progressed_at = now
        self.asked_at = -inf  # when the next chunk was last asked for

    @property
    def is_active(self) -> bool:
        """Whether the transfer has started, and so counts towards the limit on concurrent transfers."""
        return self.asked_at > -inf


class Progress:
    """The leader's replication state for one follower in one term. Invariant: 0 ≤ counted ≤ match < next_index.

    `counted` is how much of the match index counts towards commits; it lags while the follower lacks state files.
    """

    def __init__(self, node_id: NodeId, *, next_index: int, window: Window, now: float) -> None:
        self.node_id = node_id
        self.store_id: bytes | None = None  # the log store that `match` refers to; None before the first reply
        self.boot_nonce: bytes | None = None  # from its latest reply
        self.is_proven = True  # False after a restart, until the follower confirms that it still has `match`
        self.match = 0
        # the part of `match` that counts towards commits: acknowledged with a complete state (see `Appended`)
        self.counted = 0
        self.next_index = next_index
        self.state = ProgressState.PROBE
        self.window = window
        self.heard_at = now  # a new peer has one election timeout to reply
        self.probe_sent = False
        self.commit_sent = 0
        self.awaited = 0  # a client of the follower waits for this index to be applied
        self.read_index = 0  # the last one that the follower was given
        self.transfer: SnapshotTransfer | None = None

    def probe(self) -> None:
        """Enter the PROBE state: discard the in-flight window and search for the follower's match index."""
        self.state = ProgressState.PROBE
        self.next_index = self.match + 1
        self.probe_sent = False
        self.window.clear()
        self.transfer = None

    def replicate(self) -> None:
        self.state = ProgressState.REPLICATE
        self.next_index = self.match + 1
        self.probe_sent = False
        self.transfer = None

    def need_snapshot(self, now: float) -> None:
        self.state = ProgressState.SNAPSHOT
        self.probe_sent = False
        self.window.clear()
        self.transfer = SnapshotTransfer(now)

    def note_restart(self) -> None:
        """Handle a follower's restart: in-flight messages are lost, and its match index must be confirmed again."""
        self.is_proven = False
        self.probe()

    def reset(self) -> None:
        """Reset the follower's match index to zero, because its on-disk log was replaced, as after a disk wipe."""
        self.store_id = None
        self.match = self.counted = self.commit_sent = 0
        self.probe()

    def acknowledge(self, match: int) -> bool:
        """Record an acknowledgement, which may be late or a duplicate, and return whether `match` advanced."""
        self.window.acknowledge(match)
        self.is_proven = self.is_proven or match >= self.match
        if match <= self.match:
            return False
        self.match = match
        self.next_index = max(self.next_index, match + 1)
        return True

    def refuse(self, rejected: int, agreement: int) -> bool:
        """Handle an Append rejected at index `rejected`, with `agreement` as the highest index that may match.

        Returns:
            False for a stale rejection, which is ignored because `match` normally never decreases. The exception is a
            restarted follower whose disk lost acknowledged entries: `match` is reset so that they are sent again.
        """
        if not self.is_proven and rejected <= self.match:
            self.match = self.counted = self.commit_sent = 0
            self.is_proven = True
        if self.state is ProgressState.REPLICATE:
            if rejected <= self.match:
                return False
            self.probe()
            return True
        if self.state is ProgressState.SNAPSHOT or rejected != self.next_index - 1 or rejected <= self.match:
            return False
        self.next_index = max(min(rejected, agreement + 1), self.match + 1)
        self.probe_sent = False
        return True
