"""What a transaction of SQL goes through, from its rows to its answer."""

from __future__ import annotations

from enum import Enum


class Step(Enum):
    COMPUTED = "computed"  # from the rows of the asked node, and not yet proposed
    STAGED = "staged"  # a piece of it is agreed on, and not yet its commit
    TAKEN = "taken"  # by the leader, and not yet in its log
    APPENDED = "appended"  # in its memory alone
    SENT = "sent"  # as far as the followers may be sent anything, and on no disk
    WRITTEN = "written"  # on the leader's disk, of which its Raft knows nothing yet
    REPLICATED = "replicated"  # on a follower's disk, of which the leader knows nothing yet
    COMMITTED = "committed"  # at the leader, and not yet applied
    APPLYING = "applying"  # between two steps of a long one
    APPLIED = "applied"  # and not yet answered
    ANSWERED = "answered"  # the answer has left
