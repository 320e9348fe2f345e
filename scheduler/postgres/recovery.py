"""Chooses the copy from which a forced recovery continues, and says what that may lose."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import groupby
from types import MappingProxyType

from consensus.ledger.features.postgres_records import PAIR_LEVEL, Origin
from consensus.ledger.features.replica_sets import Keep, Member, Retired
from mesh.dataclass import dataclass
from mesh.levels import GATE
from mesh.names import NodeId
from scheduler.postgres.health import Health
from scheduler.replication.model import UNKNOWN_END, State

WalEnds = Mapping[str, tuple[int, int]]


@dataclass(frozen=True, slots=True)
class Source:
    """The data from which the server would continue."""

    member: Member
    what: str
    loss: str
    origin: Origin = Origin.EXISTING


def why_not_needed(health: Health, *, has_choice: bool) -> str:
    """Say why the server works, or will without help. Return "" if it needs a recovery.

    Args:
        has_choice: The user has named a node, and so does not want to wait for a primary that is starting.
    """
    server, report = health.server, health.report(health.server.primary)
    if health.commits:
        return "the server is working"
    if health.is_failing_over:
        return f"{health.successors()} is about to take over without loss"
    if health.is_up(server.primary):
        if server.is_alone or health.acknowledging:
            return "the primary is about to admit clients"
        return ""
    is_starting = server.primary.node in health.reports and report.state is not State.BROKEN and not report.problem
    return health.trouble(server.primary) if is_starting and not has_choice else ""


def sources(
    health: Health, retired: Sequence[Retired], on_disk: Collection[str], wal_ends: WalEnds = MappingProxyType({})
) -> Iterator[Source]:
    """Yield the copies that can be reached, the best first.

    A role says nothing about a copy's commits until the primary has confirmed its standby: a spare that is far behind
    may just have taken that place, and the former standby may even have left the chain.

    Args:
        on_disk: The ids of the copies whose data directories their nodes have found.
        wal_ends: The timeline and position of each copy's WAL.
    """
    members = [each for each in health.server.copies if each.id in on_disk]
    running = [each for each in members if health.is_up(each)]
    if health.server.primary in running:
        running.remove(health.server.primary)
        yield _of_member(health, health.server.primary)
    running.sort(key=lambda each: health.report(each).position, reverse=True)
    broken = [each for each in members if health.report(each).state is State.BROKEN]
    # A member that starts after a reboot may still report an earlier problem, such as the lack of a quorum.
    starting = [each for each in members if not health.is_up(each) and each not in broken]
    starting.sort(key=lambda each: _fails(health, each))
    former = [each for each in reversed(retired) if each.id in on_disk]
    current = [
        *(_of_member(health, each) for each in (*running, *starting)),
        *(_of_retired(health, each) for each in former if each.keep is Keep.UNTIL_IN_SYNC),
    ]
    for joiner in health.server.members[len(health.server.copies) :]:
        is_complete = wal_ends.get(joiner.id, UNKNOWN_END) != UNKNOWN_END
        if is_complete and GATE.allows(PAIR_LEVEL):
            current.append(_of_member(health, joiner))
    yield from _most_wal_first(current, wal_ends)
    # Timeline numbers repeat after a recovery, so only copies that were kept together can be compared.
    for _, kept in groupby((each for each in former if each.keep is Keep.ALWAYS), lambda each: each.since_ms):
        yield from _most_wal_first([_of_retired(health, each) for each in kept], wal_ends)
    yield from _most_wal_first([_of_member(health, each) for each in broken], wal_ends)


def _most_wal_first(copies: list[Source], wal_ends: WalEnds) -> list[Source]:
    """Order copies by their WAL if that is known for all of them. Equal ones keep their order."""
    if all(each.member.id in wal_ends for each in copies):
        return sorted(copies, key=lambda each: wal_ends[each.member.id], reverse=True)
    return copies


def is_hopeless(health: Health, source: Source) -> bool:
    """Check whether a copy has already failed to start as the primary, so that choosing it again would not help."""
    report = health.report(source.member)
    return source.member == health.server.primary and _fails(health, source.member) and report.state is not State.BROKEN


def _fails(health: Health, member: Member) -> bool:
    return not health.is_up(member) and bool(health.report(member).problem)


def _of_member(health: Health, member: Member) -> Source:
    server, what = health.server, f"the {health.role(member)} on {health.name(member)}"
    if (member == server.primary and health.is_up(member)) or (server.synchronous == (member,) and health.can_promote):
        return Source(member, what, "no commit is lost now, but new ones are on one disk until there is a standby")
    if health.report(member).state is State.BROKEN:
        return Source(member, what, f"it may lack commits, because {health.report(member).problem}")
    return Source(member, what, "the commits that it has not received are lost")


def _of_retired(health: Health, copy: Retired) -> Source:
    what = f"the former copy on {health.hosts[copy.node].name}"
    return Source(Member(copy.id, copy.node), what, "the commits since it left the server are lost")


def from_archive(member_id: str, node: NodeId, name: str, until: str) -> Source:
    loss = f"the commits after about {until} are lost"
    return Source(Member(member_id, node), f"the archive, restored on {name}", loss, Origin.ARCHIVE)
