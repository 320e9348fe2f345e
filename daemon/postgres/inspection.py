"""Reads what a node has on its disk for the managed server: its copies and its log."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

import trio

from consensus.ledger.postgres_records import Member, Retired
from daemon.base.clock import deadline_in
from daemon.postgres.context import REPORT_S, PostgresContext
from daemon.postgres.data_directory import DataDirectory
from daemon.postgres.postmaster import LOG_NAME
from daemon.postgres.service import INSPECT, Inspect, Inspection
from mesh.errors import FreecloudError
from mesh.names import NodeId
from scheduler.runtimes.logs import read_tail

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
        return Inspection(str(programs.root), tuple(id_ for id_ in ids if DataDirectory(programs, id_).exists()), log)

    return await trio.to_thread.run_sync(read)


async def inspect(context: PostgresContext, node: NodeId, lines: int = 0) -> Inspection:
    deadline = deadline_in(REPORT_S * context.patience * (5 if lines else 1))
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
