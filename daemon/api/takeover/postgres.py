"""The part of a takeover that continues the managed PostgreSQL server. It is loaded only with a server.

It always forces a recovery, even if the standby seems to have every commit. The lost node may have gone on alone, and
only a forced recovery keeps its copy.
"""

from __future__ import annotations

import secrets

from consensus.ledger.features.postgres_records import PAIR_LEVEL, ForceRecovery, Origin, Server
from consensus.ledger.features.replica_sets import Keep, LogEnd, Member
from daemon.api.cluster.takeover import answers
from daemon.api.services import Services
from daemon.api.takeover.files import system_objects
from daemon.base.clock import when
from daemon.cluster.takeover_mark import TakeoverMark
from daemon.documents.recovery import TakeoverData
from daemon.postgres.archive_store import BUCKET, ArchiveStore
from daemon.postgres.inspection import inspect_here
from daemon.postgres.messages import Inspect
from daemon.postgres.progress import until_confirmed, wait_for
from mesh.dataclass import dataclass
from mesh.errors import DeadlineError
from mesh.levels import GATE
from scheduler.postgres import archive
from scheduler.postgres.archive import Replay
from scheduler.postgres.health import RECOVER, SEE_STATUS
from scheduler.replication.model import UNKNOWN_END

START_S = 300.0


@dataclass(frozen=True, slots=True)
class Choice:
    """The data from which the server continues. Without a member, it cannot."""

    text: str
    member: Member | None = None
    origin: Origin = Origin.EXISTING
    in_sync_ms: int = 0

    def describe(self) -> TakeoverData:
        return {
            "kind": "postgres",
            "name": "",
            "in_sync_at": when(self.in_sync_ms) or None,
            "taken_over": self.member is not None,
            "text": self.text,
        }


async def choose(services: Services, server: Server) -> Choice:
    """Choose the newer of this node's complete copy and the complete part of the archive. It needs no quorum."""
    node, me, synced = services.postgres.node, services.identity.node_id, services.sync_times.synced
    new = Member(secrets.token_hex(8), me)
    if why := node.report().unfit:
        return Choice(f"is not taken over, because this node cannot run it: {why}")
    if server.origin is Origin.EMPTY:
        return Choice("starts empty, because it was still being created", new, Origin.EMPTY)
    end, copy = await _best_copy(services, server)
    copy_ms = synced.postgres_ms if copy is not None and copy.id == synced.postgres_member else 0
    if copy is not None and copy in server.chain:
        return Choice("continues from this node's copy", copy, in_sync_ms=copy_ms)
    replay = await _complete_replay(services, server)
    if copy is not None and (replay is None or not _is_ahead(replay, server, end) or replay.until_ms <= copy_ms):
        return Choice("continues from this node's copy, which had not caught up", copy, in_sync_ms=copy_ms)
    why = "this node has no complete copy" if copy is None else "this node's copy is older"
    if replay is None:
        return Choice(f"is not taken over, because {why}, and no base backup has arrived here completely")
    return Choice(f"is rebuilt from its archive, because {why}", new, Origin.ARCHIVE, replay.until_ms)


async def _best_copy(services: Services, server: Server) -> tuple[LogEnd, Member | None]:
    """Find this node's complete copy with the most WAL. One that an earlier recovery has kept is of another history."""
    found = await inspect_here(services.postgres.node.context, Inspect(0))
    ends = {id_: (timeline, position) for id_, timeline, position in found.wal_ends}
    former = [Member(e.id, e.node) for e in services.ledger.state.postgres.retired if e.keep is Keep.UNTIL_IN_SYNC]
    members = server.members if GATE.allows(PAIR_LEVEL) else server.copies  # a joiner may be complete by now
    usable = [each for each in (*members, *former) if ends.get(each.id, UNKNOWN_END) != UNKNOWN_END]
    best = max(usable, key=lambda each: (each in server.chain, ends[each.id]), default=None)
    return UNKNOWN_END if best is None else ends[best.id], best


async def _complete_replay(services: Services, server: Server) -> Replay | None:
    if services.files.indexes.unavailable():
        return None
    missing = [path async for path, _, is_here in system_objects(services, BUCKET, f"{server.id}/") if not is_here]
    generations = await ArchiveStore(services.files.as_stored_here(), server.id).generations()
    for _, generation, name in (path.split("/") for path in missing):
        generations = archive.without(generations, int(generation), name)
    replays = archive.replays_of(generations, server.generation)
    return replays[-1] if replays else None


def _is_ahead(replay: Replay, server: Server, end: LogEnd) -> bool:
    """Check whether the archive's WAL goes beyond that of a copy. Only the current generation's can be compared."""
    position = (replay.last + 1) * archive.SEGMENT_BYTES + (replay.tail[-1].end if replay.tail else 0)
    last_name = replay.tail[-1].segment if replay.tail else replay.history.name_of(replay.last)
    return replay.base.generation == server.generation and (archive.timeline_of(last_name), position) > end


def is_pending(services: Services, server: Server, mark: TakeoverMark) -> bool:
    """Check whether the server still needs its recovery. A lone primary that has returned meanwhile goes on."""
    if server.is_alone and server.primary.node == mark.node:
        return not answers(services, mark.node)
    return mark.holds(server) or not (server.is_alone or answers(services, mark.node))


async def take_over(services: Services, server: Server, choice: Choice) -> str:
    assert choice.member is not None, "the caller has checked that"
    context = services.postgres.node.context
    await context.propose(ForceRecovery(server.id, server.revision, choice.member, choice.origin))
    services.events.add("postgres.recovered", f"after a takeover, PostgreSQL {choice.text}")
    return f"PostgreSQL {choice.text}"


async def wait_for_commits(services: Services) -> str:
    """Wait until the server accepts writes. Return "", or why it does not."""

    async def quietly(text: str) -> None:
        """Leave out a line of progress; the step's own is shown."""

    try:
        await wait_for(services.postgres.node, quietly, until_confirmed, START_S)
    except DeadlineError as error:
        return f"PostgreSQL accepts no writes yet ({error.why}); {SEE_STATUS}, and if it cannot start, {RECOVER}"
    return ""
