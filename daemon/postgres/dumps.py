"""Dumps and loads managed databases from any node. The work runs on the primary's node, at the end of a tunnel.

A stream of DATA frames ends with an END frame or an error, so one that breaks off never looks complete.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from math import inf

import trio

from consensus.ledger.features.replica_sets import Member
from daemon.base.clock import deadline_in
from daemon.base.frames import FRAME_BYTES_MAX, Frames
from daemon.postgres.context import STATUS_HINT, PostgresContext
from daemon.postgres.dump_settings import read_settings
from daemon.postgres.dump_tools import PREPARE_S, Give, Take, outcome_unknown, run_dump, run_load
from daemon.postgres.dump_trial import run_trial
from daemon.postgres.messages import DUMP_TUNNEL
from daemon.postgres.node import PostgresNode
from daemon.postgres.sessions import local_session
from daemon.sql.dump.syntax import partial_restore
from mesh.added_fields import added
from mesh.dataclass import dataclass
from mesh.errors import (
    DeadlineError,
    ExhaustedError,
    FreecloudError,
    MissingError,
    ProtocolError,
    UnavailableError,
)
from mesh.rpc.tunnel import Tunnel
from scheduler.postgres.model import MESSAGES
from scheduler.volumes.tools.workers import background

READY, DATA, END = b"R", b"D", b"E"

OPEN_S = 15.0
STALL_S = 600.0
"""The longest that the other side may take to send or accept a piece of a dump."""

RUN_S_MAX = 24 * 3600.0
UNAVAILABLE = "postgres.unavailable"


@MESSAGES.message("postgres.dump")
@dataclass(frozen=True, slots=True)
class Dump:
    database: str
    is_plain: bool


@MESSAGES.message("postgres.load")
@dataclass(frozen=True, slots=True)
class Load:
    database: str
    source: str
    settings: tuple[tuple[str, str], ...]
    replace: bool
    rewind: bool = added(30, False)
    is_trial: bool = added(31, False)


@MESSAGES.message("postgres.loaded")
@dataclass(frozen=True, slots=True)
class Loaded:
    tables: int
    rows: int
    warnings: tuple[str, ...]
    omissions: tuple[str, ...] = added(31, ())  # what could not be rebuilt
    closed_tables: tuple[str, ...] = added(31, ())  # a sentence for each

    def check_complete(self, name: str) -> None:
        """Raise FailedError if the load into this database was partial."""
        if self.omissions:
            raise partial_restore(name, self.omissions, (*self.closed_tables, *self.warnings))


async def dump_database(node: PostgresNode, name: str, give: Give, *, is_plain: bool = False) -> None:
    """Stream a dump from one snapshot, in pg_dump's custom format or as SQL. It is complete only if this returns."""
    async with _open(node, Dump(name, is_plain), f"cannot dump {name}") as frames:
        while piece := await frames.take():
            await give(piece)


async def load_database(
    node: PostgresNode,
    name: str,
    take: Take,
    *,
    source: str = "",
    settings: Mapping[str, str] | None = None,
    replace: bool = False,
    rewind: bool = False,
    is_trial: bool = False,
) -> Loaded:
    """Load a dump in either format as the database's own role, in one transaction. The load may be partial.

    Args:
        source: The managed database that was dumped, if it was one. Its role's privileges go to this database's role.
        settings: To set for the database, from `read_settings`.
        replace: First drop everything that the role owns, in a transaction of its own.
        rewind: The dump is an earlier one of this database. Drop the present objects and settings in the load's own
            transaction.
        is_trial: The dump is a recent one of this database. Load it into a scratch server instead, and delete that.
    """
    failure: FreecloudError | None = None
    is_sent = False

    async def send() -> None:
        nonlocal failure, is_sent
        while True:
            try:
                piece = await take()
            except FreecloudError as error:
                failure = error
                waiting.cancel()
                return
            is_sent = not piece
            try:
                await (frames.send(END) if is_sent else frames.give(piece))
            except UnavailableError:  # the answer, or its absence, says why
                return
            if is_sent:
                return

    request = Load(name, source, tuple((settings or {}).items()), replace, rewind, is_trial)
    try:
        async with _open(node, request, f"cannot restore into {name}") as frames:
            with trio.CancelScope() as waiting:
                async with background(send):
                    return MESSAGES.decode((await frames.receive())[1], Loaded)
    except UnavailableError as error:
        if is_sent and not is_trial:
            raise outcome_unknown(name, error.why or error.what) from error
        raise
    assert failure is not None, "only a failed source cancels the wait"
    raise failure


async def copy_database(node: PostgresNode, port: int, source: str, target: str) -> Loaded:
    """Copy a database with its settings from a writable copy of the server on this machine into a managed database."""
    async with local_session(port, node.context.password()) as session:
        settings = await read_settings(session, source)
    return await load_from(
        node, partial(run_dump, node.context, port, source, is_plain=False), source, target, settings
    )


async def fetch_settings(node: PostgresNode, name: str) -> dict[str, str]:
    """Return the settings of a database on the primary."""
    with trio.move_on_after(PREPARE_S):
        async with node.router.session() as session:
            return await read_settings(session, name)
    raise DeadlineError("the PostgreSQL server does not answer", hint=STATUS_HINT)


async def load_from(
    node: PostgresNode, dump: Callable[[Give], Awaitable[object]], source: str, target: str, settings: Mapping[str, str]
) -> Loaded:
    """Load the dump of the managed database `source` while `dump` produces it."""
    sending, receiving = trio.open_memory_channel[bytes | FreecloudError](1)

    async def produce() -> None:
        try:
            await dump(sending.send)
        except FreecloudError as error:
            await sending.send(error)
        else:
            await sending.send(b"")

    async def take() -> bytes:
        if isinstance(piece := await receiving.receive(), FreecloudError):
            raise piece
        return piece

    async with background(produce):
        return await load_database(node, target, take, source=source, settings=settings)


async def serve(node: PostgresNode, header: bytes, tunnel: Tunnel) -> None:
    """Run a dump or a load for another node, or for this one."""
    context, frames = node.context, _Frames(tunnel)
    request: object = MESSAGES.decode(header)
    if not isinstance(request, Dump | Load):
        raise ProtocolError("invalid request for a dump")
    running, slots = node.router.local_primary(), node.dump_slots
    if not slots.available_tokens:
        what = f"the PostgreSQL server is running {slots.total_tokens:g} dumps and restores"
        raise ExhaustedError(what, hint="try again when one has ended", code="limit.postgres-dumps")
    name, port = request.database, running.postmaster.port
    try:
        async with slots, _while_primary(context, context.require_server().primary, f"cannot copy {name}"):
            await frames.send(READY)
            if isinstance(request, Dump):
                await run_dump(context, port, name, frames.give_soon, is_plain=request.is_plain)
                await frames.send(END)
                return
            source, settings, take = request.source, dict(request.settings), frames.take_soon
            if request.is_trial:
                load = await run_trial(node, port, name, take)
            else:
                load = await run_load(node, port, name, take, source, settings, request.replace, request.rewind)
                await running.barriers.wait()
            notes = map(tuple, (load.session.warnings, load.omissions, load.closed_tables))
            await frames.send(END, MESSAGES.encode(Loaded(load.tables.total, load.session.loaded_rows, *notes)))
    except FreecloudError as error:
        with suppress(FreecloudError), trio.move_on_after(OPEN_S):  # the caller has left
            await frames.send_error(error)
            while await frames.take():  # closing first could discard the error
                continue


@asynccontextmanager
async def _open(node: PostgresNode, request: Dump | Load, what: str) -> AsyncIterator[_Frames]:
    context = node.context
    await context.read_barrier()
    if request.database not in context.core.ledger.state.postgres.databases:
        raise MissingError(f"no PostgreSQL database named {request.database!r}", hint=STATUS_HINT)
    # This waits for a primary that admits clients. A dump reads no index, and so need not wait for a rebuild.
    async with node.router.session(request.database if isinstance(request, Load) else "postgres"):
        primary = context.require_server().primary
    async with _while_primary(context, primary, what):
        header, deadline = MESSAGES.encode(request), deadline_in(OPEN_S)
        tunnel = await context.core.peers.open_tunnel(primary.node, DUMP_TUNNEL, header, deadline=deadline)
        try:
            frames = _Frames(tunnel)
            await frames.receive()
            yield frames
        finally:
            with trio.CancelScope(shield=True):
                await tunnel.aclose()


@asynccontextmanager
async def _while_primary(context: PostgresContext, primary: Member, what: str) -> AsyncIterator[None]:
    async def watch() -> None:
        wait = context.core.change_signal.reader()
        while (server := context.server) is not None and server.primary.id == primary.id:
            await wait(inf)
        scope.cancel()

    with trio.move_on_after(RUN_S_MAX) as limit, trio.CancelScope() as scope:
        async with background(watch):
            yield
    if limit.cancelled_caught:
        raise DeadlineError(what, why=f"timed out after {RUN_S_MAX / 3600:g} hours")
    if scope.cancelled_caught:
        raise UnavailableError(what, why="the PostgreSQL primary changed", hint="try again", code=UNAVAILABLE)


class _Frames(Frames):
    """One end of a dump's tunnel."""

    def __init__(self, tunnel: Tunnel) -> None:
        super().__init__(tunnel, _broken)

    async def give(self, piece: bytes) -> None:
        for start in range(0, len(piece), FRAME_BYTES_MAX):
            await self.send(DATA, piece[start : start + FRAME_BYTES_MAX])

    async def give_soon(self, piece: bytes) -> None:
        with trio.move_on_after(STALL_S):
            return await self.give(piece)
        raise DeadlineError("the dump was not read", why=f"timed out after {STALL_S:g} s")

    async def take(self) -> bytes:
        kind, payload = await self.receive()
        return payload if kind == DATA else b""

    async def take_soon(self) -> bytes:
        with trio.move_on_after(STALL_S):
            return await self.take()
        raise DeadlineError("the dump stopped arriving", why=f"timed out after {STALL_S:g} s")


def _broken() -> UnavailableError:
    return UnavailableError("the connection to the PostgreSQL primary's node broke", hint=STATUS_HINT, code=UNAVAILABLE)
