"""Renews the primary's lease when an answer needs it, and ahead of time while clients are active."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf

import trio

from consensus.ledger.features.postgres_records import Server
from daemon.base.changes import ChangeSignal
from daemon.postgres.context import PostgresContext
from daemon.replication.isolation import any_returns
from mesh.errors import FreecloudError, UnavailableError
from mesh.loop.clock import boottime
from query.attached.shared_lease import RENEW_S, SharedLease
from scheduler.postgres.lease import PrimaryLease

RENEW_EVERY_S = 0.3
IDLE_S = 10.0
"""The lease is left to end after this long without an answer."""

QUORUM_FIRST_S = 0.15
"""The time before a replica is asked too. That is the second choice, because a barrier writes WAL."""


class LeaseRenewal:
    """The lease of one PostgreSQL process.

    Args:
        page: The descriptor of the page in which the relays find the lease.
        barrier: Returns when a replica has flushed a new commit.
    """

    def __init__(
        self, context: PostgresContext, member_id: str, page: int, barrier: Callable[[], Awaitable[None]]
    ) -> None:
        self._context, self._barrier = context, barrier
        self._lease = PrimaryLease(member_id)
        self._renewed = ChangeSignal()
        self.shared = SharedLease(page, self._renew)

    def enter_epoch(self, server: Server) -> None:
        self._lease.enter_epoch(server, boottime())
        self.shared.give(self._lease.until)

    async def outwait_predecessor(self) -> None:
        """Wait until no earlier primary can have a lease."""
        await trio.sleep(max(0, self._lease.serves_from - boottime()))

    async def run(self) -> None:
        """Keep a lease that is in use from ending, until cancelled."""
        while True:
            await self._renewed.wait_after(self._renewed.count)
            while self._lease.until < inf and self.shared.idle_s() < IDLE_S:
                await trio.sleep(RENEW_EVERY_S)
                with suppress(FreecloudError):  # the next answer tries again, and its client gets the error
                    await self._renew()

    async def _renew(self) -> None:
        context, lease, asked_at = self._context, self._lease, boottime()
        ledger = context.core.ledger

        async def ask_quorum() -> None:
            await context.read_barrier()
            if not lease.renew_by_quorum(context.require_server(), asked_at):
                raise UnavailableError("another member is the primary")

        async def ask_replica() -> None:
            if ledger.leader is not None:
                await trio.sleep(QUORUM_FIRST_S)
            await self._barrier()
            lease.renew_by_replica(asked_at)

        is_renewed = lease.renew_alone(context.require_server(), ledger.configuration, asked_at)
        if not (is_renewed or await any_returns(RENEW_S, ask_quorum, ask_replica)):
            raise UnavailableError("neither a quorum nor a replica confirms that this is still the primary")
        self.shared.give(lease.until)
        self._renewed.notify()
