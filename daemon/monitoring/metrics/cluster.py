"""Runs a metrics query on the nodes of the mesh: for their history, their current values, or as a live stream.

Untrusted nodes keep no metrics and are left out. A trusted node that is down, too old or too slow is named in `silent`.
"""

from __future__ import annotations

import struct
import time
from array import array
from collections.abc import Awaitable, Callable, Mapping, Sequence

import trio

from consensus.ledger.records import Member
from daemon.cluster.core import NodeCore
from daemon.cluster.member_status import find_member, observed
from daemon.documents.metrics import Metrics
from daemon.monitoring.metrics.fields import Key
from daemon.monitoring.metrics.messages import READ_CURRENT, READ_HISTORY, Selection, TooManySeries, check_size
from daemon.monitoring.metrics.query import Query, time_axis
from daemon.monitoring.metrics.series import FIELDS, Combiner
from mesh.errors import FreecloudError, ProtocolError
from mesh.names import NodeId
from mesh.rpc.failures import sole_error

HISTORY_S, CURRENT_S = 8.0, 3.0
"""The time that the nodes have to respond."""

NODES_AT_ONCE = 32

WATCH_EVERY_S = 0.5
WATCHED_NODES_MAX = 25

WATCH_WAIT_S = 0.35
"""A live value is sent after this long even if some nodes have not responded. Their previous response is used."""

Response = Mapping[Key, Sequence[float]]


async def read_history(core: NodeCore, query: Query) -> Metrics:
    """Return the values of the last `query.since_s` seconds.

    Raises:
        MissingError: The query names an unknown node.
        TooManySeries: The result would be too large.
    """
    now_s = time.time()
    start_s, step_s, steps = time_axis(query.since_s, now_s)
    return await _gather(core, query, _selection(query, now_s, start_s, step_s, steps), HISTORY_S)


async def read_current(core: NodeCore, query: Query) -> Metrics:
    """Return one value for each series: gauges as of now, and rates of the last seconds. Raises as `read_history`."""
    return await _gather(core, query, _current(query), CURRENT_S)


async def watch(core: NodeCore, query: Query, emit: Callable[[Metrics], Awaitable[None]]) -> None:
    """Emit the current values every 500 ms until cancelled. Nodes beyond the first 25 are named in `silent`.

    Raises what `read_history` or `emit` raises, and never an exception group of its own.
    """
    async with trio.open_nursery() as nursery:
        poller = _Poller(core, query, nursery)
        try:
            while True:
                await emit(await poller.poll())
                await trio.sleep(WATCH_EVERY_S - time.time() % WATCH_EVERY_S)  # all watchers share one sample
        except Exception as error:
            failure = error
            nursery.cancel_scope.cancel()
    raise failure


class _Poller:
    """Polls nodes for live metrics, with at most one request in flight to each, so a slow node delays no others."""

    def __init__(self, core: NodeCore, query: Query, nursery: trio.Nursery) -> None:
        self._core = core
        self._query = query
        self._nursery = nursery
        self._in_flight: dict[NodeId, trio.Event] = {}
        self._responses: dict[NodeId, Response | None] = {}
        self._failure: TooManySeries | None = None

    async def poll(self) -> Metrics:
        members, selection = _members(self._core, self._query), _current(self._query)
        watched = [each.node_id for each in members if _can_respond(self._core, each)][:WATCHED_NODES_MAX]
        idle = [node_id for node_id in watched if node_id not in self._in_flight]
        for node_id in idle:
            self._in_flight[node_id] = trio.Event()
            self._nursery.start_soon(self._request, node_id, selection)
        with trio.move_on_after(WATCH_WAIT_S if self._responses else 2 * WATCH_EVERY_S):
            for done in [self._in_flight[node_id] for node_id in idle]:
                await done.wait()
        if self._failure is not None:
            raise self._failure
        self._responses = {node_id: self._responses.get(node_id) for node_id in watched}
        combiner = Combiner(self._query, 1)
        for member in members:
            combiner.add(member.name, self._responses.get(member.node_id) or {})
        silent = [member.name for member in members if self._responses.get(member.node_id) is None]
        return _document(selection, combiner, silent)

    async def _request(self, node_id: NodeId, selection: Selection) -> None:
        try:
            self._responses[node_id] = await _read(self._core, node_id, selection, trio.current_time() + CURRENT_S)
        except TooManySeries as error:
            self._failure = error
        self._in_flight.pop(node_id).set()


async def _gather(core: NodeCore, query: Query, selection: Selection, wait_s: float) -> Metrics:
    combiner, silent = Combiner(query, selection.steps), []
    limiter = trio.CapacityLimiter(NODES_AT_ONCE)

    async def add(member: Member) -> None:
        async with limiter:
            response = None
            if _can_respond(core, member):
                response = await _read(core, member.node_id, selection, trio.current_time() + wait_s)
            if response is None:
                silent.append(member.name)
            combiner.add(member.name, {})
            for key, values in (response or {}).items():
                combiner.add(member.name, {key: values})
                await trio.lowlevel.checkpoint()

    members = _members(core, query)
    try:
        async with trio.open_nursery() as nursery:
            for member in members:
                nursery.start_soon(add, member)
    except BaseExceptionGroup as errors:
        raise sole_error(errors) from errors
    return await trio.to_thread.run_sync(_document, selection, combiner, silent)


async def _read(core: NodeCore, node_id: NodeId, selection: Selection, deadline: float) -> Response | None:
    """Return the columns of one node, or None if it does not send them in time. Raises only TooManySeries."""
    columns: dict[Key, Sequence[float]] = {}
    method = READ_HISTORY if selection.step_s else READ_CURRENT
    with trio.move_on_at(deadline):
        try:
            async with core.peers.stream(node_id, method, selection, deadline=deadline) as messages:
                async for message in messages:
                    columns.update((key, _unpack(packed, selection.steps)) for key, packed in message.columns)
                    check_size(len(columns), selection.steps)
            return columns
        except FreecloudError as error:
            if error.stable_code == TooManySeries.code:
                raise TooManySeries(error.what, why=error.why, hint=error.hint) from error
    return None


def _unpack(packed: bytes, steps: int) -> Sequence[float]:
    if len(packed) != 8 * steps:
        raise ProtocolError(f"a metrics column has {len(packed)} bytes instead of {8 * steps}")
    return array("d", struct.unpack(f"<{steps}d", packed))


def _members(core: NodeCore, query: Query) -> list[Member]:
    """Return the trusted nodes that the query selects: first those that run its app, then this one, then by name."""
    state = core.ledger.state
    members = [find_member(core, query.node)] if query.node else list(state.active_members().values())
    hosts = {each.node for each in state.assignments.values() if each.app == query.app}
    me = core.identity.node_id
    members.sort(key=lambda each: (each.node_id not in hosts, each.node_id != me, each.name))
    return [member for member in members if member.trusted]


def _can_respond(core: NodeCore, member: Member) -> bool:
    return observed(core, member.node_id).state in ("alive", "suspect")


def _current(query: Query) -> Selection:
    now_s = time.time()
    return _selection(query, now_s, now_s, 0, 1)


def _selection(query: Query, now_s: float, start_s: float, step_s: int, steps: int) -> Selection:
    fields = tuple(sorted({field for name in query.names for field in FIELDS[name]}))
    return Selection(fields, query.app, query.by, now_s, start_s, step_s, steps)


def _document(selection: Selection, combiner: Combiner, silent: Sequence[str]) -> Metrics:
    return {
        "start_s": round(selection.start_s, 3),
        "step_s": selection.step_s or WATCH_EVERY_S,
        "series": list(combiner.series()),
        "silent": sorted(silent),
    }
