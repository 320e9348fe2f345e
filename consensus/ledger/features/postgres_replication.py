"""The safe changes of the managed PostgreSQL server's members; docs/design/postgres.md explains the rules.

While `in_sync` is set, every acknowledged commit is on the primary and on at least one of `Server.synchronous`. A
replica is promoted only then, and every change of these members clears the flag until the primary has passed a barrier.
"""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.features.postgres_records import ChangeChain, Origin, Server
from consensus.ledger.features.replica_sets import CHAIN_MAX, Member, Step


def after_step(server: Server, change: ChangeChain, index: int) -> Server | None:
    """Return the server after a step that has this index in the log, or None if the step is not safe now."""
    after = _change_primary(server, change) if server.is_held else _change_members(server, change, index)
    if after is None:
        return None
    # A former primary may be the last good copy, so it is deleted only after a barrier.
    drops_former = server.is_rejoining and after.joiner is None
    if after.joiner is None:
        after = replace(after, is_rejoining=False, is_behind=False)
    if drops_former or _roles(after) != _roles(server):
        return replace(after, epoch=server.epoch + 1, in_sync=False)
    return replace(after, epoch=server.epoch + (change.step in (Step.CUT_OFF, Step.RESUME)))


def _roles(server: Server) -> tuple[object, ...]:
    return server.primary, server.synchronous, server.is_alone, server.is_star


def _change_members(server: Server, change: ChangeChain, index: int) -> Server | None:
    member, chain, has_data = change.member, server.chain, server.origin is Origin.EXISTING
    match change.step:
        case Step.PROMOTE if not server.is_star and member == server.standby and server.in_sync:
            return replace(server, chain=chain[1:])
        case Step.SWAP if not server.is_star and member == server.spare:
            return replace(server, chain=(chain[0], chain[2], chain[1]))
        case Step.CONVERT if not server.is_star:
            return replace(server, is_star=True)
        case Step.HAND_OVER if server.is_star and server.in_sync and member in server.replicas:
            return replace(server, successor=member.id)
        case Step.CUT_OFF if server.is_star and server.in_sync and server.replicas:
            return replace(server, is_cut_off=True)
        case Step.REMOVE if member == server.joiner:
            return replace(server, joiner=None)
        case Step.REMOVE if member in server.replicas:
            return replace(server, chain=tuple(each for each in chain if each != member))
        case Step.COPY if has_data and len(chain) < CHAIN_MAX and not (server.joiner or server.member_on(member.node)):
            return replace(server, joiner=replace(member, index=index))
        case Step.ADMIT if member == server.joiner:
            # A single copy is the right one even if its node has lost its Raft log; see `may_be_outdated`.
            primary = replace(chain[0], index=index) if server.is_alone else chain[0]
            return replace(server, chain=(primary, *chain[1:], member), joiner=None, is_alone=False)
        case Step.RUN_ALONE if chain == (member,):
            return replace(server, is_alone=True)
        case Step.DETACH if server.is_star and server.replicas == (member,) and server.joiner is None:
            return replace(server, chain=chain[:1], joiner=member, is_alone=True, is_behind=True)
        case Step.RELOCATE if not has_data:
            return replace(server, chain=(replace(member, index=index),))
    return None


def _change_primary(server: Server, change: ChangeChain) -> Server | None:
    """Take a hand-over or a failover further. The members stay the same until it has ended."""
    released = replace(server, successor="", is_cut_off=False)
    match change.step:
        case Step.CUT_OFF if not server.is_cut_off:
            return replace(server, is_cut_off=True)
        case Step.RESUME:
            return released
        case Step.PROMOTE if server.is_cut_off and change.member in server.replicas:
            ends = {member: (timeline, position) for member, timeline, position in change.wal_ends}
            return _promote(released, change.member, ends)
    return None


def _promote(server: Server, member: Member, ends: dict[str, tuple[int, int]]) -> Server | None:
    def has_all_of(other: Member) -> bool:
        return member.id in ends and other.id in ends and ends[member.id] >= ends[other.id]

    chain = (member, *(each for each in server.replicas if each != member))
    if has_all_of(server.primary):
        return replace(server, chain=(*chain, server.primary))
    if not all(map(has_all_of, server.replicas)):
        return None
    # The old primary and a joiner may have WAL that the new primary lacks. A rewind needs two other members.
    return replace(server, chain=chain, joiner=server.primary if len(chain) > 1 else None, is_rejoining=True)
