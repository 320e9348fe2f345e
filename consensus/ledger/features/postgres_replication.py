"""Adds the steps that only the managed PostgreSQL server has to those of `replica_rules`.

They concern a server without data, and a chain that version 0.2.0 stored, in which only the standby acknowledges.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features import replica_rules
from consensus.ledger.features.postgres_records import ChangeChain, Origin, Server
from consensus.ledger.features.replica_rules import in_new_epoch
from consensus.ledger.features.replica_sets import Step


def after_step(server: Server, change: ChangeChain, index: int) -> Server | None:
    """Return the server after a step that has this index in the log, or None if the step is not safe now."""
    if server.is_held:
        return replica_rules.after_step(server, change.member_change, index)
    member, chain, has_data = change.member, server.chain, server.origin is Origin.EXISTING
    match change.step:
        case Step.PROMOTE if not server.is_star and member == server.standby and server.in_sync:
            return in_new_epoch(replace(server, chain=chain[1:]))
        case Step.SWAP if not server.is_star and member == server.spare:
            return in_new_epoch(replace(server, chain=(chain[0], chain[2], chain[1])))
        case Step.CONVERT if not server.is_star:
            return in_new_epoch(replace(server, is_star=True))
        case Step.RELOCATE if not has_data:
            return in_new_epoch(replace(server, chain=(replace(member, index=index),)))
        case Step.HAND_OVER | Step.CUT_OFF | Step.DETACH if not server.is_star:
            return None
        case Step.DETACH if server.spare is not None:
            return None
        case Step.COPY if not has_data:
            return None
    return replica_rules.after_step(server, change.member_change, index)
