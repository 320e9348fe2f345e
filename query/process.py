"""The entry point of the SQL process, the daemon's child that serves SQL clients.

In `python -m query.process CHANNEL HOLDERS LIFELINE LEASE LISTENER …`, the arguments are file descriptors from the
daemon (`daemon.sql.database`): its message socket, a socket for shard requests, a pipe that closes when it exits, the
shared memory of the read lease, and the listening sockets. Secrets arrive through the message socket. The process exits
when it has been idle for a while, or when the daemon stops it.
"""

from __future__ import annotations

import gc
import os
import resource
import signal
import socket
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import trio

from mesh.errors import ProtocolError
from mesh.levels import GATE
from mesh.loop.allocator import HeapTrimmer, memory_in_use
from mesh.loop.clock import run
from mesh.loop.sleep import Sleep
from query.access import Access
from query.channel.endpoint import NodeChannel
from query.channel.holder_routes import HolderRoutes
from query.channel.lease import Lease
from query.channel.lifeline import die_with
from query.channel.messages import (
    AboutLocks,
    Answer,
    Awake,
    Begin,
    Failure,
    InstanceUrl,
    MeshLevel,
    Message,
    Ping,
    SetTracing,
)
from query.channel.node_access import NodeAccess, access_by
from query.channel.refusals import RefusalReporter
from query.channel.statement_counts import StatementCounts
from query.locking.tunnels import TunnelEnds
from query.pgwire.certificates import ServerCertificates
from query.pgwire.limits import WireLimits
from query.pgwire.server import MakeSession, PgServer, Tls
from query.session.accounts import NodeAccounts
from query.worker.client import Worker
from query.worker.fork_server import ForkServer
from query.worker.server import work

FIRST_TO_GO = "500"
"""For the kernel, when memory is short: rather this process than the daemon, whose number is 0."""

SWITCH_S = 0.0001

LOOKS = 1000, 4, 3000
"""How often Python looks for objects that only hold each other. To look through all of them keeps everybody waiting for
10 ms and more, and a statement's tree of a million parts had it do so again and again. It is done between statements
(`HeapTrimmer`), and in their midst for a memory's sake alone."""

DRAIN_S = 2.0
"""For statements that are under way when the node stops."""


SessionsOf = Callable[[Access, Worker, WireLimits], MakeSession]
"""Makes what begins sessions; the worker has their long statements."""


def main(arguments: Sequence[str], sessions_of: SessionsOf) -> int:
    """Serve until there is nobody to serve."""
    channel, holders, lifeline, page, *listeners = map(int, arguments)
    die_with(lifeline)
    resource.setrlimit(resource.RLIMIT_CORE, (0, resource.getrlimit(resource.RLIMIT_CORE)[1]))  # it would hold the key
    with suppress(OSError):  # read-only in some containers
        Path("/proc/self/oom_score_adj").write_text(FIRST_TO_GO)
    # Statements are computed in threads, and those who wait for another one's want the interpreter soon: by default a
    # busy thread keeps it for 5 ms at a time.
    sys.setswitchinterval(SWITCH_S)
    gc.set_threshold(*LOOKS)
    lease, counts = Lease(page), StatementCounts(page)
    os.close(page)
    forks = ForkServer(partial(work, lease), (channel, holders, lifeline, *listeners))
    sockets = [socket.socket(fileno=each) for each in listeners]
    run(
        _serve, socket.socket(fileno=channel), socket.socket(fileno=holders), lease, counts, sockets, forks, sessions_of
    )
    return 0


async def _serve(
    channel: socket.socket,
    holders: socket.socket,
    lease: Lease,
    counts: StatementCounts,
    listeners: Sequence[socket.socket],
    forks: ForkServer,
    sessions_of: SessionsOf,
) -> None:
    line = NodeChannel(channel)
    async with aclosing(line.heard()) as heard:  # else the line has not done with this message for a moment
        begin = await anext(heard)
    if not isinstance(begin, Begin):
        raise ProtocolError(f"unexpected first message from the daemon: {type(begin).__name__}")
    resource.setrlimit(resource.RLIMIT_DATA, (begin.memory_bytes_max, begin.memory_bytes_max))
    access = access_by(line, begin, lease)
    access.instance_urls.postgres_socket = begin.postgres_socket
    access.holders = routes = HolderRoutes(access, begin, holders)
    worker = Worker(forks, replace(begin, password="", salt=b"", pem="", shards_key=b""), access, routes.serve)
    ends = TunnelEnds(worker.locks, access, line.say)
    server = PgServer(
        sessions_of(access, worker, begin.limits),
        NodeAccounts(access, begin.password),
        begin.limits,
        server_salt=begin.salt,
        tls=Tls(ServerCertificates(begin.pem)),
        statement_counter=counts.counter,
        on_error=RefusalReporter(line.say, trio.current_time).note,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(line.run)
        nursery.start_soon(access.run)
        nursery.start_soon(worker.run)
        nursery.start_soon(routes.channel.run)
        nursery.start_soon(_hear, line, access, server, ends, _tracing_switch(line, server, nursery))
        nursery.start_soon(_end_when_told, server)
        nursery.start_soon(_end_when_idle, server, ends, routes, begin.idle_s)
        await server.run([trio.SocketListener(trio.socket.from_stdlib_socket(each)) for each in listeners])
        nursery.cancel_scope.cancel()
    routes.close()


def _tracing_switch(line: NodeChannel, server: PgServer, nursery: trio.Nursery) -> Callable[[bool], None]:
    queue = None

    def switch(is_on: bool) -> None:
        nonlocal queue
        if is_on and queue is None:
            from query.channel.spans import SpanQueue

            queue = SpanQueue()
            nursery.start_soon(queue.send_batches, line)
        server.set_tracing(queue if is_on else None)

    return switch


async def _hear(
    line: NodeChannel, access: NodeAccess, server: PgServer, ends: TunnelEnds, switch_tracing: Callable[[bool], None]
) -> None:
    tidier, looked_at = HeapTrimmer(memory_in_use), trio.current_time()
    told = 0

    def take(message: Message) -> None:
        nonlocal looked_at, told
        if isinstance(message, Answer | Failure):
            access.take(message)
        elif isinstance(message, AboutLocks):
            ends.take(message)
        elif isinstance(message, InstanceUrl):
            access.instance_urls.put(message.secret, message.url)
        elif isinstance(message, MeshLevel):
            GATE.follow(lambda: message.level)
        elif isinstance(message, SetTracing):
            switch_tracing(message.is_on)
        elif isinstance(message, Ping):
            seen = server.statistics()
            line.say(Awake(seen.connections, seen.wrong_passwords - told, tuple(server.take_limits_met().items())))
            told = seen.wrong_passwords
            ends.tick()
            now = trio.current_time()
            server.end_idle_transactions(now)
            tidier.maybe_trim(now - looked_at)  # what a large statement took is given back soon after it
            looked_at = now
        else:
            raise ProtocolError(f"unexpected message from the daemon: {type(message).__name__}")

    def take_all(messages: Iterable[Message]) -> None:
        with server.answering():
            for message in messages:
                take(message)

    await line.hear(take_all)


async def _end_when_told(server: PgServer) -> None:
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        async for _ in signals:
            await server.drain(trio.current_time() + DRAIN_S)


async def _end_when_idle(server: PgServer, ends: TunnelEnds, routes: HolderRoutes, idle_s: int) -> None:
    """Stop the server after a period without clients, other nodes' locks or work on shards."""
    before = -1
    while True:
        seen = server.statistics()
        arrivals = seen.accepted + ends.heard + routes.served
        if arrivals == before and not (seen.connections or ends.keeps_any or routes.is_busy):
            break
        before = arrivals
        await Sleep(allow_slack=True).until(trio.current_time() + idle_s)
    await server.drain(trio.current_time())


if __name__ == "__main__":
    from query.session.sessions import Sessions

    def sessions_of(access: Access, worker: Worker, limits: WireLimits) -> MakeSession:
        return Sessions(access, worker, limits=limits).begin_or_relay

    sys.exit(main(sys.argv[1:], sessions_of))
