"""Reads what a node has on its disk for the managed server: its copies and its log."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import trio

from consensus.ledger.features.replica_sets import Member, Retired
from daemon.base.clock import deadline_in
from daemon.postgres.context import PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.messages import INSPECT, Inspect, Inspection
from daemon.postgres.postmaster import LOG_NAME
from mesh.errors import DamagedError, FreecloudError
from mesh.names import NodeId
from scheduler.runtimes.logs import read_tail

INSPECT_S = 10.0
"""A recovery passes over a copy whose node has not answered by then."""

LOG_BYTES_MAX = 100_000
"""The most of a log that one answer carries."""


async def inspect_here(context: PostgresContext, request: Inspect) -> Inspection:
    programs, server = context.programs, context.server
    copies: tuple[Member | Retired, ...] = (
        *(server.members if server else ()),
        *context.core.ledger.state.postgres.retired,
    )
    ids = [each.id for each in copies if each.node == context.me]

    def read() -> Inspection:
        records = read_tail(programs.root / LOG_NAME, request.lines, LOG_BYTES_MAX)[0] if request.lines > 0 else []
        log = "".join(each.text + "\n" * (not each.continued) for each in records).encode()[-LOG_BYTES_MAX:]
        found = tuple(id_ for id_ in ids if is_complete(id_))
        return Inspection(str(programs.root), found, log, tuple((id_, *wal_end(id_)) for id_ in found))

    def is_complete(copy_id: str) -> bool:
        directory = DataDirectory(programs, copy_id)
        with suppress(OSError):  # a damaged copy is listed, and `wal_end` ranks it last
            return directory.exists() and not directory.awaits_wal()
        return directory.exists()

    def wal_end(copy_id: str) -> tuple[int, int]:
        try:
            return DataDirectory(programs, copy_id).wal_end()
        except OSError, DamagedError:  # a recovery then tries this copy after the readable ones
            return 0, 0

    return await trio.to_thread.run_sync(read)


async def inspect(context: PostgresContext, node: NodeId, lines: int = 0) -> Inspection:
    deadline = deadline_in(INSPECT_S * context.patience)
    return await context.core.peers.call(node, INSPECT, Inspect(lines), deadline=deadline)


async def inspect_all(context: PostgresContext, nodes: Iterable[NodeId]) -> dict[NodeId, Inspection]:
    """Ask several nodes at once for their copies, and return the answers that arrived."""
    answers = {}

    async def ask(node: NodeId) -> None:
        with suppress(FreecloudError):  # callers treat the node as unreachable
            answers[node] = await inspect(context, node)

    async with trio.open_nursery() as nursery:
        for node in set(nodes):
            nursery.start_soon(ask, node)
    return answers
