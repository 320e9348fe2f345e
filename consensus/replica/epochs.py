"""How a group's history begins: at its founder, and again at the best survivor of a lost majority."""

from __future__ import annotations

import random

from consensus.log.log_records import GroupWrite, Recovered, recovered_from
from consensus.log.log_store import LogStore
from consensus.raft.messages import RAFT, EntryKind, HardState, LogEntry, configuration_of
from mesh.names import NodeId

LEDGER_GROUP = 0

EPOCH_TERM_BITS = 32
"""Terms of one epoch; at an election a second they last for a century."""

EPOCH_MARK_BITS = 20
"""Chance in an epoch that was opened by a recovery: on two sides of a cut two people may open the same number."""


def new_epoch(number: int, chance: random.Random) -> int:
    """An epoch of this number that is no other one's of the same number; of two such the greater one stands."""
    return number << EPOCH_MARK_BITS | chance.getrandbits(EPOCH_MARK_BITS)


def epoch_number(epoch: int) -> int:
    """An epoch as people count it. The first one, and those of before there were marks, are their number."""
    return epoch >> EPOCH_MARK_BITS or epoch


def term_in_epoch(term: int) -> int:
    """A term as people count it: from the beginning of its epoch."""
    return term & ((1 << EPOCH_TERM_BITS) - 1)


def founding_write(node_id: NodeId, *, group: int = LEDGER_GROUP) -> GroupWrite:
    """What the founder of a group writes into its empty log: a configuration with itself as the only voter."""
    entry = LogEntry(1, 1, EntryKind.CONFIG, RAFT.encode(configuration_of(frozenset({node_id}))))
    return GroupWrite(group, hard_state=HardState(1, None), entries=(entry,), epoch=1)


def opening_term(epoch: int) -> int:
    """The first term of an epoch; no election of those before can get there."""
    return epoch << EPOCH_TERM_BITS


def epoch_of(term: int) -> int:
    """The epoch in which this term was."""
    return term >> EPOCH_TERM_BITS or 1


def recovering_write(node_id: NodeId, epoch: int, last_index: int, *, group: int = LEDGER_GROUP) -> GroupWrite:
    """What the best survivor of a lost majority writes behind its log.

    Its terms begin where no election of the epochs before can get: an entry of the old epoch must never be taken for
    one of the new because index and term are equal.
    """
    term = opening_term(epoch)
    members = configuration_of(frozenset({node_id}))
    entry = LogEntry(last_index + 1, term, EntryKind.CONFIG, RAFT.encode(members))
    return GroupWrite(group, hard_state=HardState(term, None), entries=(entry,), epoch=epoch)


def recovered_or_founded(log: LogStore, founder: NodeId | None) -> Recovered:
    """What the log holds of the ledger; an empty one is begun by who makes the mesh, if `founder` does."""
    if founder is None or not log.is_empty:
        return log.recovered(LEDGER_GROUP)
    founding = founding_write(founder)
    log.write([founding])
    return recovered_from(founding)
