"""The fast path for an idle leader's heartbeats, which reuses prebuilt messages until another input arrives.

An idle mesh does little else. Code runs many times slower on a CPU that has just woken than under load, so this path is
kept short and checks only timestamps.
"""

from __future__ import annotations

from consensus.raft.core import Core
from consensus.raft.leadership import Leadership
from consensus.raft.messages import NO_REPLY, Heartbeat
from consensus.raft.outputs import Beat


class IdleHeartbeat:
    """A cache of heartbeat messages for an idle leader whose followers are fully up to date.

    Any Raft input other than a heartbeat reply invalidates it.
    """

    def __init__(self, core: Core, leadership: Leadership, read_round: int) -> None:
        self._core = core
        self._leadership = leadership
        self._without_reply = self._beat_of(NO_REPLY)
        self._with_reply = self._beat_of(read_round)
        self._heard_at = 0.0  # the oldest of the followers' last reply times, as last computed

    def _beat_of(self, read_round: int) -> Beat:
        core = self._core
        heartbeat = Heartbeat(core.log.commit, read_round)
        return Beat(tuple(self._leadership.replication.peers), core.envelope(heartbeat))

    def next_deadline(self) -> float:
        return self._leadership.heartbeat_at

    def beat(self, now: float) -> Beat | None:
        """Return the heartbeat to send to all followers now, or None to fall back to a full `tick`.

        The result is None if no heartbeat is due, a follower has timed out, or only some followers need to reply.
        """
        core, leadership = self._core, self._leadership
        if now < leadership.heartbeat_at:
            return None
        beat = self._without_reply
        if now - self._heard_at > core.reply_after_s:
            self._heard_at, newest = leadership.replication.last_reply_times()
            if now - self._heard_at > core.reply_after_s:
                if now - newest <= core.reply_after_s or now - self._heard_at >= core.election_max_s:
                    return None
                beat = self._with_reply
        core.now = now
        leadership.heartbeat_at = now + core.heartbeat_s
        return beat
