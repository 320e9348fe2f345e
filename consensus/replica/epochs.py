"""Epochs of a Raft group: the first starts when the group is founded, and each recovery from quorum loss adds one."""

from __future__ import annotations

import random

from consensus.log.log_records import GroupWrite, Recovered, recovered_from
from consensus.log.log_store import LogStore
from consensus.raft.messages import RAFT, EntryKind, HardState, LogEntry, configuration_of
from mesh.names import NodeId

LEDGER_GROUP = 0

EPOCH_TERM_BITS = 32
"""Low bits of a term that count elections within an epoch; at one election per second they last a century."""

EPOCH_MARK_BITS = 20
"""Random bits in a recovered epoch's id, because both sides of a partition may recover to the same epoch number."""


def new_epoch(number: int, rng: random.Random) -> int:
    """Return an id for a new epoch (the period after a recovery from quorum loss): `number`, then random bits.

    If two recoveries use the same number, the greater id wins.
    """
    return number << EPOCH_MARK_BITS | rng.getrandbits(EPOCH_MARK_BITS)


def epoch_number(epoch: int) -> int:
    """Strip the random bits from an epoch id, leaving the user-facing number that each disaster recovery increments.

    The first epoch and legacy ids have no random bits.
    """
    return epoch >> EPOCH_MARK_BITS or epoch


def term_in_epoch(term: int) -> int:
    """Return the Raft term as shown to users: counted from the last recovery from quorum loss, if there was one."""
    return term & ((1 << EPOCH_TERM_BITS) - 1)


def founding_write(node_id: NodeId, *, group: int = LEDGER_GROUP) -> GroupWrite:
    """Return the first log write of a new group: a configuration with the founder as the only voter."""
    entry = LogEntry(1, 1, EntryKind.CONFIG, RAFT.encode(configuration_of(frozenset({node_id}))))
    return GroupWrite(group, hard_state=HardState(1, None), entries=(entry,), epoch=1)


def opening_term(epoch: int) -> int:
    """Return the first Raft term after the disaster recovery that began `epoch`.

    It is higher than any term that nodes which missed the recovery can reach through elections.
    """
    return epoch << EPOCH_TERM_BITS


def epoch_of(term: int) -> int:
    """Return the id of the epoch (the period between disaster recoveries) stored in a Raft term's high bits."""
    return term >> EPOCH_TERM_BITS or 1


def recovering_write(node_id: NodeId, epoch: int, last_index: int, *, group: int = LEDGER_GROUP) -> GroupWrite:
    """Return the log write that recovers from quorum loss: it opens `epoch` with this node as the only voter.

    The new terms start beyond the reach of earlier epochs, so an old and a new entry never share an index and term.
    """
    term = opening_term(epoch)
    members = configuration_of(frozenset({node_id}))
    entry = LogEntry(last_index + 1, term, EntryKind.CONFIG, RAFT.encode(members))
    return GroupWrite(group, hard_state=HardState(term, None), entries=(entry,), epoch=epoch)


def recovered_or_founded(log: LogStore, founder: NodeId | None) -> Recovered:
    """Return the stored log of the cluster-state group. If it is empty and `founder` is given, bootstrap it first."""
    if founder is None or not log.is_empty:
        return log.recovered(LEDGER_GROUP)
    founding = founding_write(founder)
    log.write([founding])
    return recovered_from(founding)
