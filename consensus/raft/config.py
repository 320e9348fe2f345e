"""The constants of a Raft replica, each with its reason."""

from __future__ import annotations

from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class RaftConfig:
    """Validated once; times in seconds.

    Args:
        heartbeat_s: How often an idle leader speaks. Several must fit into `election_min_s`, so that one lost
            heartbeat is no election.
        election_min_s: A follower that heard its leader within this time helps nobody to replace it.
        election_max_s: Each wait for a leader is drawn from [min, max]; the spread is what breaks ties. A leader
            that has not heard from a quorum for this long steps down (CheckQuorum).
        lease_s: So long after a round of reads began that a quorum has heard, the leader answers reads without another.
        promise_s: So long whoever has answered such a round helps nobody else to lead. By half longer than the lease:
            clocks differ by less.
        commit_wait_s: How far the log is committed is told with the next entries, or alone after this time.
        catch_up_s: While entries are committed more often than that, followers that no majority needs and at which
            nobody waits get theirs no later than this.
        steady_wait_s, steady_catch_up_s: The same two at most, while entries come more slowly, but steadily.
        batch_entries_max, batch_bytes_max: Of one Append (etcd: by bytes alone; hashicorp: 64 entries).
        inflight_messages_max, inflight_bytes_max: Sent to one follower and not acknowledged.
        uncommitted_bytes_max: Proposals beyond this are refused until some commit; a single one always passes.
        entry_bytes_max: One payload.
        reads_max: Linearizable reads waiting at one replica.
        log_keep_entries, log_keep_bytes: Kept in memory and on disk before the newest snapshot, so that a follower
            that was away for a while needs no snapshot (hashicorp 10,240; etcd 10,000 entries).
        snapshots_at_once: Sent by one leader; more would only share its link.
        snapshot_resend_s: An unanswered chunk is asked for again after this time.
        snapshot_stall_s: Without a byte of progress for this long the follower is probed anew.
    """

    heartbeat_s: float = 0.15
    election_min_s: float = 0.5
    election_max_s: float = 1.0
    lease_s: float = 0.1
    promise_s: float = 0.15
    commit_wait_s: float = 0.005
    catch_up_s: float = 0.025
    steady_wait_s: float = 0.04
    steady_catch_up_s: float = 0.1
    batch_entries_max: int = 64
    batch_bytes_max: int = 1024 * 1024
    inflight_messages_max: int = 256
    inflight_bytes_max: int = 4 * 1024 * 1024
    uncommitted_bytes_max: int = 16 * 1024 * 1024
    entry_bytes_max: int = 1024 * 1024
    reads_max: int = 4096
    log_keep_entries: int = 10_000
    log_keep_bytes: int = 4 * 1024 * 1024
    snapshots_at_once: int = 2
    snapshot_resend_s: float = 2.0
    snapshot_stall_s: float = 30.0

    def __post_init__(self) -> None:
        assert 0 < 2 * self.heartbeat_s < self.election_min_s, "two heartbeats must fit into an election timeout"
        assert self.election_min_s < self.election_max_s, "there must be a spread, which is what breaks ties"
        assert self.lease_s < self.promise_s <= self.election_min_s, "a promise outlives its lease, and no leader"
        limits = (
            self.batch_entries_max,
            self.batch_bytes_max,
            self.inflight_messages_max,
            self.inflight_bytes_max,
            self.uncommitted_bytes_max,
            self.entry_bytes_max,
            self.reads_max,
            self.snapshots_at_once,
        )
        assert min(limits) >= 1, "every limit must leave room for one"

    @property
    def disk_stall_s(self) -> float:
        """Two average election timeouts: a leader whose disk was silent that long gives up."""
        return self.election_min_s + self.election_max_s
