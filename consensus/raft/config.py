"""The constants of a Raft replica, each with its reason."""

from __future__ import annotations

from mesh.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class RaftConfig:
    """The timeouts (in seconds) and limits of a Raft replica, validated on construction.

    Args:
        heartbeat_s: The heartbeat interval. Several must fit into `election_min_s`, so that one lost heartbeat causes
            no election.
        election_min_s: A follower that heard from its leader within this time ignores vote requests.
        election_max_s: Each election timeout is drawn from [min, max], to avoid split votes. A leader that has not
            heard from a quorum for this long steps down (CheckQuorum).
        lease_s: The leader serves reads locally for this long after starting a read round that a quorum acked.
        promise_s: A follower does not vote or campaign for this long after acking a read round. It is 50% longer than
            the lease, to allow for clock drift.
        commit_wait_s: A new commit index is sent with the next entries, or on its own after this delay.
        catch_up_s: While commits come faster than `commit_wait_s`, the longest delay of entries for followers that the
            quorum does not need and that have no waiting client.
        steady_wait_s, steady_catch_up_s: Upper bounds on those two delays during a slower but steady stream of commits.
        batch_entries_max, batch_bytes_max: Limits of one Append (etcd: by bytes alone; hashicorp: 64 entries).
        inflight_messages_max, inflight_bytes_max: Limits on unacknowledged Appends per follower.
        uncommitted_bytes_max: Proposals beyond this are refused until some commit; a single one always passes.
        entry_bytes_max: Size limit of one entry's payload.
        reads_max: Limit on pending linearizable reads at one replica.
        log_keep_entries, log_keep_bytes: Log retained in memory and on disk before the newest snapshot, so that a
        briefly absent follower needs no snapshot (hashicorp 10,240; etcd 10,000 entries).
        snapshots_max: Concurrent snapshot transfers per leader; more would only share its bandwidth.
        snapshot_resend_s: An unacknowledged snapshot chunk is resent after this time.
        snapshot_stall_s: A transfer without progress for this long is abandoned, and the follower is probed again.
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
    snapshots_max: int = 2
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
            self.snapshots_max,
        )
        assert min(limits) >= 1, "every limit must leave room for one"

    @property
    def disk_stall_s(self) -> float:
        """How long a disk write may take before the leader steps down: two average election timeouts."""
        return self.election_min_s + self.election_max_s
