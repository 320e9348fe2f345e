"""The interface from SQL sessions to their node: reading the local tables, and proposing writes to Raft."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Protocol

import apsw
import trio

from mesh.errors import FreecloudError, OutcomeUnknown, UnavailableError
from query.spill.files import Spill

if TYPE_CHECKING:
    from query.attached.urls import InstanceUrls
    from query.shards.messages import Holders
    from query.shards.open_transactions import OpenTransactions

CATCH_UP_S = 0.5
NEWEST_S = 10.0


class Access(Protocol):
    """The node services that SQL sessions use, such as reading the local tables and proposing writes to Raft.

    The daemon provides them, or a standalone database that runs without a cluster.
    """

    @property
    def spill(self) -> Spill:
        """For what does not fit into memory."""

    @property
    def holders(self) -> Holders:
        """The transport to the holders of shards; it is set up on first use."""

    @property
    def open_transactions(self) -> OpenTransactions:
        """The transactions that may read sharded tables."""

    @property
    def instance_urls(self) -> InstanceUrls:
        """The URLs of attached instances. The worker has none."""

    def connect(self) -> apsw.Connection:
        """A connection that reads the tables of `store` as they are now, and has some of its own (`spill.connections`).

        Each read transaction sees one state. Whoever opened it closes it.
        """

    def is_newest(self) -> bool:
        """Whether new read transactions see all that was finished anywhere, without a `read_barrier`.

        For a moment only: whoever has computed something since, and may have stood still over it, asks again.
        """

    async def read_barrier(self, *, deadline: float) -> None:
        """Wait until new read transactions see all that was finished anywhere before this call.

        Raises:
            NoQuorumError: Nobody could prove in time to lead.
        """

    def read_soon(
        self, read: Callable[[], None], *, deadline: float, tell: Callable[[FreecloudError | None], None]
    ) -> None:
        """Pass a read barrier without a task. Neither callback is called before this returns, and neither may raise.

        Args:
            read: Called after the barrier, unless that fails. While it runs, `is_newest` is true.
            tell: Called last, with the error that `read_barrier` would raise, or None.
        """

    async def age(self, *, deadline: float, is_proven: bool = False) -> float:
        """Return the seconds since this node's tables last matched a live leader's, or inf if that is unknown.

        With `is_proven`, the result is an upper bound; see `Ledger.proven_age`.
        """

    def propose_soon(
        self, entry: bytes, *, deadline: float, tell: Callable[[str | FreecloudError], None], is_blind: bool = False
    ) -> bool:
        """The same as `propose`, for an entry that takes no longer than others, and for whoever has no task.

        Args:
            tell: Called later, with what `propose` would return or raise.
            is_blind: It has read no row and has no lock, so nobody has to see it who does not ask for what is new.

        Returns:
            False: There is too much under way, and nothing was proposed.
        """

    async def propose(self, entry: bytes, *, deadline: float, takes_long: bool = False) -> str:
        """Have an entry of `store.entries` applied, exactly once; new read transactions here see it then.

        Args:
            entry: As it is written.
            deadline: On trio's clock.
            takes_long: Nobody else's entry is to wait for this one.

        Returns:
            What applying it has decided: the `detail` of its `Done`.

        Raises:
            SqlError: It was refused. 40001: rows, or tables, are not as they were when this was computed.
            OutcomeUnknown: It may have been applied, or not (08007).
            UnavailableError: Nothing happened.
        """


async def see_newest(access: Access) -> None:
    """Have new read transactions see all that was acknowledged anywhere. Raises as `Access.read_barrier`."""
    if not access.is_newest():
        await access.read_barrier(deadline=trio.current_time() + NEWEST_S)


async def catch_up(access: Access) -> None:
    """See what is newest, if the others tell it soon. For a login: what was granted or taken away through another node
    counts at once, and without a majority a client still gets in, to read what this node has."""
    if not access.is_newest():
        with trio.move_on_after(CATCH_UP_S), suppress(UnavailableError):
            await access.read_barrier(deadline=trio.current_time() + CATCH_UP_S)


@contextmanager
def harmless(what: str) -> Iterator[None]:
    """For what only prepares a change: if nobody knows its outcome, the client's transaction has not happened all the
    same, and the client is told that, not 08007."""
    try:
        yield
    except OutcomeUnknown as error:
        raise UnavailableError(what, why=error.what, hint="the transaction was not committed; retry it") from error
