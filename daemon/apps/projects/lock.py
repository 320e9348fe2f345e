"""A lease that lets one client at a time change a project, whichever nodes the clients use.

The lease is an internal secret, which the ledger can compare and set. Its holder rewrites it regularly, and stops
working if it cannot. Another node takes it over after it has seen no change for longer than that, so no clocks need
to agree. A node that has restarted takes over its own lease at once.
"""

from __future__ import annotations

import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from consensus.ledger.ledger_entries import NO_SECRET, PutSecret, RemoveSecret
from daemon.apps.projects import LOCK_PREFIX
from daemon.base.clock import deadline_in
from daemon.secrets.sealed_secrets import SealedSecrets
from mesh.errors import ConflictError, FreecloudError
from mesh.names import NodeId

if TYPE_CHECKING:
    from consensus.ledger.ledger import Ledger


RENEW_S, HOLD_S, TAKE_OVER_S = 10.0, 35.0, 45.0
WAIT_S = 900.0
POLL_S = 0.5
WRITE_S = 10.0

PROCESS = secrets.token_hex(8)


class ProjectLock:
    """One client's claim on a project."""

    def __init__(self, ledger: Ledger, sealed: SealedSecrets, project: str, node: NodeId) -> None:
        self._ledger = ledger
        self._sealed = sealed
        self._project = project
        self._name = LOCK_PREFIX + project
        self._node = node
        self._token = f"{node} {PROCESS} {secrets.token_hex(16)}".encode()

    async def run[T](self, work: Callable[[], Awaitable[T]], on_wait: Callable[[], Awaitable[None]]) -> T:
        """Do the work while holding the lease. `on_wait` is called regularly while another client has it.

        Raises:
            ConflictError: Another client kept the lease for `WAIT_S`, or this one lost it.
        """
        try:
            taken_at = await self._acquire(on_wait)
            async with trio.open_nursery() as nursery:
                nursery.cancel_scope.deadline = taken_at + HOLD_S
                nursery.start_soon(self._keep, nursery.cancel_scope)
                result = await work()
                nursery.cancel_scope.cancel()
                return result
        except BaseExceptionGroup as group:
            if len(group.exceptions) > 1:
                raise
            raise group.exceptions[0] from None
        finally:
            await self._release()
        raise ConflictError(
            f"stopped changing the project {self._project}",
            why="this node could not renew its lock on the project",
            hint="check the mesh with `freecloud status`, and try again",
            code="project.busy",
        )

    async def _acquire(self, on_wait: Callable[[], Awaitable[None]]) -> float:
        """Take the lease, and return the time from which it counts."""
        give_up_at, seen, since = deadline_in(WAIT_S), NO_SECRET, trio.current_time()
        await self._ledger.read_barrier(deadline=deadline_in(WRITE_S))
        while (now := trio.current_time()) < give_up_at:
            if (mark := self._mark()) != seen:
                seen, since = mark, now
            if mark == NO_SECRET or now - since >= TAKE_OVER_S or self._is_from_earlier_run():
                with suppress(ConflictError):  # another client came first
                    await self._write(mark)
                    return now
            await on_wait()
            await trio.sleep(POLL_S)
        raise ConflictError(
            f"cannot change the project {self._project}",
            why=f"another deploy or removal of it is still running after {WAIT_S / 60:g} minutes",
            hint="wait until it ends",
            code="project.busy",
        )

    async def _keep(self, scope: trio.CancelScope) -> None:
        while True:
            await trio.sleep(RENEW_S)
            now = trio.current_time()
            with suppress(FreecloudError):  # the scope's deadline ends the work if this keeps failing
                await self._ledger.read_barrier(deadline=deadline_in(WRITE_S))
                if not self._is_held():
                    scope.cancel()
                    return
                await self._write(self._mark())
                scope.deadline = now + HOLD_S

    async def _release(self) -> None:
        with trio.CancelScope(shield=True), suppress(FreecloudError):  # without this, the lease expires
            deadline = deadline_in(WRITE_S)
            await self._ledger.read_barrier(deadline=deadline)
            if self._is_held():
                await self._ledger.propose(RemoveSecret(self._name), deadline=deadline)

    async def _write(self, mark: bytes) -> None:
        deadline = deadline_in(WRITE_S)
        record = self._sealed.seal(self._name, self._token)
        committed = await self._ledger.propose(PutSecret(record, mark), deadline=deadline)
        await self._ledger.wait_index(committed.index, deadline=deadline)

    def _mark(self) -> bytes:
        record = self._ledger.state.secrets.get(self._name)
        return NO_SECRET if record is None else record.mark

    def _is_from_earlier_run(self) -> bool:
        holder = self._sealed.plain(self._name).decode().split()
        return holder[0] == self._node and holder[1] != PROCESS

    def _is_held(self) -> bool:
        return self._name in self._ledger.state.secrets and self._sealed.plain(self._name) == self._token
