"""Chooses the Raft messages that a metered link may repeat (see `mesh.link.repeats`). No I/O.

These are heartbeats and their replies, which Raft accepts late or duplicated. A duplicate renews no read lease and
confirms no read, because both need a new round number.
"""

from __future__ import annotations

from consensus.raft.messages import NO_REPLY, Envelope, Heartbeat, HeartbeatReply
from mesh.names import NodeId


class IdleMessages:
    """Makes an idle leader's heartbeats to each follower identical, although only some of them ask for a reply."""

    def __init__(self) -> None:
        self._with_reply: dict[NodeId, tuple[Envelope, Heartbeat]] = {}  # the last heartbeat that asked for a reply

    def to_repeat(self, to: NodeId, envelope: Envelope) -> Envelope | None:
        """Return the message to repeat in place of this one, or None if it must be sent as usual.

        The result is this message, or one that was sent to the same node before.
        """
        body = envelope.body
        if type(body) is not Heartbeat:
            return envelope if type(body) is HeartbeatReply else None
        if body.round != NO_REPLY:
            self._with_reply[to] = envelope, body
        elif to in self._with_reply:
            with_reply, heartbeat = self._with_reply[to]
            if (with_reply.epoch, with_reply.term, heartbeat.commit) == (envelope.epoch, envelope.term, body.commit):
                return with_reply
        return envelope
