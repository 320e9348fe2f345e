"""Finds the part of the archive that survives, and continues from it after a recovery on a part-time node.

A part-time node learns of a file before it has copied the file's chunks. If the other nodes are lost in between, the
archive lists base backups and WAL that cannot be read.
"""

from __future__ import annotations

import secrets
from functools import partial

import trio

from consensus.ledger.features.postgres_records import ForceRecovery, Origin
from consensus.ledger.features.replica_sets import Member
from daemon.base.clock import when
from daemon.cluster.member_status import live_members
from daemon.postgres.archive_store import ArchiveStore
from daemon.postgres.context import PostgresContext
from mesh.errors import RefusedError
from mesh.names import NodeId
from scheduler.postgres import archive
from scheduler.postgres.archive import Replay

WHAT = "cannot recover the PostgreSQL server"

CHECK_S = 15.0
"""The time for reading the archive while a user waits. The rebuild checks it again, without a limit."""


async def surviving_replay(context: PostgresContext, target: NodeId) -> Replay | None:
    """Return the replay from which `target` can rebuild the latest data, or None if there is none.

    While another always-on node is alive, a file that cannot be read may come back, so none is given up.
    """
    server, members = context.require_server(), context.core.ledger.state.members
    store = ArchiveStore(context.files, server.id)
    generations = await store.generations()
    has_others = any(members[node].is_always_on for node in live_members(context.core) - {target})
    read: set[tuple[int, str]] = set()
    while replays := archive.replays_of(generations, server.generation):
        if has_others or (lost := await _first_lost(store, replays[-1], read)) is None:
            return replays[-1]
        generations = archive.without(generations, replays[-1].base.generation, lost)
    return None


async def _first_lost(store: ArchiveStore, replay: Replay, read: set[tuple[int, str]]) -> str | None:
    """Name the first file of a replay that cannot be read. `read` collects those that could, across calls."""
    base = replay.base
    names = [replay.history.name_of(number) for number in range(base.first, replay.last + 1)]
    names += [part.name for part in replay.tail]
    checks = [(base.path, partial(store.can_read_base, base))]
    checks += [(name, partial(store.can_read_file, base.generation, name)) for name in names]
    for name, can_read in checks:
        if (base.generation, name) not in read and not await can_read():
            return name
        read.add((base.generation, name))
    return None


async def check_target(context: PostgresContext, target: NodeId) -> str:
    """Check that a node can rebuild the server from the archive, and return the time that the data would reach.

    Raises:
        RefusedError: The node cannot run the server, or the archive has no usable base backup.
    """
    name, hint = context.name_of(target), "choose another node with --on"
    if context.core.ledger.state.members[target].is_part_time:
        hint += f", or run `freecloud nodes set {name} --always-on`"
        raise RefusedError(WHAT, why=f"{name} is part-time", hint=hint, code="postgres.unfit")
    report = await context.report_of(target)
    if report is None or report.unfit:
        why = f"{name} does not answer" if report is None else f"{name} cannot run it: {report.unfit}"
        raise RefusedError(WHAT, why=why, hint=hint, code="postgres.unfit")
    server = context.require_server()
    listed = await ArchiveStore(context.files, server.id).replays(server.generation)
    replay = listed[-1] if listed else None
    with trio.move_on_after(CHECK_S) as checking:
        replay = await surviving_replay(context, target)
    if replay is None:
        lack = "no base backup in the archive can be read" if listed else "the archive is empty"
        why = f"{name} has no usable copy, and {lack}"
        raise RefusedError(WHAT, why=why, hint="start a node that has a copy", code="postgres.no-copy")
    return when(replay.until_ms) + " (or earlier, if part of the archive is missing)" * checking.cancelled_caught


async def continue_from_archive(context: PostgresContext, target: NodeId) -> str:
    """Make a new copy on `target` the only member, and return the time that its data reaches. The others are kept."""
    until, server = await check_target(context, target), context.require_server()
    member = Member(secrets.token_hex(8), target)
    await context.propose(ForceRecovery(server.id, server.revision, member, Origin.ARCHIVE))
    text = f"`freecloud recover` made PostgreSQL continue from its archive on {context.name_of(target)}"
    context.core.events.add("postgres.recovered", f"{text}, with the commits up to about {until}")
    return until
