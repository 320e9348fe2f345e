"""Gives a member the data directory that its role needs: a new one, a copy, or its own from its time as the primary."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from math import inf
from pathlib import Path

import trio

from consensus.ledger.features.postgres_records import Origin, Server
from consensus.ledger.features.replica_sets import Member
from daemon.postgres.archive_rebuild import rebuild
from daemon.postgres.barrier import pass_barrier
from daemon.postgres.context import PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.replication import Replication
from daemon.postgres.sessions import local_session
from mesh.errors import FailedError, UnavailableError
from scheduler.postgres.model import wire_name
from scheduler.replication.model import State, hosts_of, may_be_outdated

BARRIER_S = 15.0

WRONG_CHECKSUM = "checksum error occurred"
"""The error of pg_basebackup when its source has a damaged page."""


class MemberData:
    """Prepares the data directory of one member before each start.

    Args:
        set_state: Reports what it is doing.
        recover: Runs crash recovery on a former primary with these packages, and shuts it down.
    """

    def __init__(
        self,
        context: PostgresContext,
        directory: DataDirectory,
        replication: Replication,
        set_state: Callable[[State], None],
        recover: Callable[[Path], Awaitable[None]],
    ) -> None:
        self._context, self._directory, self._replication = context, directory, replication
        self._set_state, self._recover = set_state, recover
        self._copies = 0
        self.damaged: tuple[str, ...] = ()
        """The ids of the members that could not be copied because of wrong checksums."""

    async def provide(self, prefix: Path, server: Server, member: Member) -> None:
        """Raise FailedError, after reporting `State.BROKEN`, if only a new member can help."""
        context, directory, why = self._context, self._directory, ""
        if may_be_outdated(server, member, hosts_of(context.core.ledger.state)[context.me]):
            why = "this node has lost its Raft log, so its disk may be an older copy"
        elif await trio.to_thread.run_sync(directory.exists):
            if member == server.primary or await trio.to_thread.run_sync(directory.is_standby):
                return
            if member == server.joiner and server.is_rejoining:
                await self._rewind(prefix, member)
            elif await trio.to_thread.run_sync(directory.is_shut_down):
                await trio.to_thread.run_sync(directory.demote)
            else:
                why = "its data directory is that of a primary"
        elif member == server.joiner and not server.is_behind:
            await self._copy(prefix, server, member)
        elif server.origin is Origin.EMPTY:
            self._set_state(State.COPYING)
            await directory.initialize(prefix, context.password())
        elif server.origin is Origin.ARCHIVE:
            self._set_state(State.COPYING)
            await rebuild(context, directory, prefix)
        else:
            why = f"its data directory {directory.data} is missing"
        if why:
            self._set_state(State.BROKEN)
            raise FailedError("PostgreSQL cannot start", why=why)

    async def _copy(self, prefix: Path, server: Server, member: Member) -> None:
        """Copy the primary, or after a failure the next member that is not known to be damaged."""
        sources = [each for each in server.chain if each.id not in self.damaged] or server.chain
        source = sources[self._copies % len(sources)]
        self._set_state(State.COPYING)
        self._replication.source = source
        self._copies += 1
        try:
            await self._directory.copy(prefix, self._context.password(), self._replication.port, member)
        except FailedError as error:
            if WRONG_CHECKSUM not in error.why:
                raise
            self.damaged = tuple(each.id for each in server.chain if each == source or each.id in self.damaged)
            name = self._context.name_of(source.node)
            raise FailedError(f"cannot copy the member on {name}", why="its files have wrong checksums") from error
        finally:
            self._replication.source = None

    async def _rewind(self, prefix: Path, member: Member) -> None:
        """Rewind a former primary, once a barrier has shown that two other members have every acknowledged commit."""
        context, directory, wait = self._context, self._directory, self._context.core.change_signal.reader()
        self._set_state(State.DIVERGED)
        while not ((server := context.require_server()).in_sync and server.replicas) or server.is_held:
            await wait(inf)
        if not await trio.to_thread.run_sync(directory.is_shut_down):
            await self._recover(prefix)
        with trio.move_on_after(BARRIER_S * context.patience) as limit:
            async with local_session(self._replication.port, context.password()) as session:
                await pass_barrier(session, lambda: [wire_name(each) for each in server.replicas])
        await context.read_barrier()  # a forced recovery may have chosen or kept these files
        if limit.cancelled_caught or context.require_server().epoch != server.epoch:
            raise UnavailableError("cannot rewind the former primary yet", why="no replica has confirmed a commit")
        self._set_state(State.REWINDING)
        await directory.rewind(prefix, context.password(), self._replication.port)
        context.core.events.add("postgres.rewound", "rewound this node's former PostgreSQL primary")
