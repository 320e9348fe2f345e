"""The cluster state for hosted nodes' outbound traffic in each UTC month, and the allowances that users have set.

A hosted node reports one growing total for each run of its process. The state keeps the last total of each recent run,
so a repeated entry adds nothing, and neither a wiped container nor a new leader loses what was counted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from types import MappingProxyType

from consensus.ledger.features.sleep import REMOVED_MAX, month_start_ms
from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, Facts, done, missing, refused
from consensus.ledger.records import HostedNode
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

PART = "traffic"

TRAFFIC_LEVEL = 26
"""The first feature level that counts the traffic of hosted nodes."""

BYTES_MAX = 1 << 50

BYTES_PER_MS_MAX = 125_000
"""A hosted node is untrusted, so its count grows by at most 1 Gbit/s, and never shrinks within a month."""

RUNS_MAX, RUN_BYTES_MAX = 4, 64
"""The runs that are remembered, because containers overlap during a redeploy, and the size of a run's id."""

TRAFFIC = Codec(Limits(total_bytes_max=1 << 26))


@dataclass(frozen=True, slots=True)
class TrafficRecord:
    provider: str = ""
    allowance_bytes: int | None = None  # set by the user; 0 for no limit, None for the provider's free allowance
    sent_bytes: int = 0  # in the month of `counted_ms`
    first_ms: int = 0  # the time of the first count
    counted_ms: int = 0  # the time of the last count
    runs: tuple[tuple[bytes, int], ...] = ()  # each recent run's id and counted total, the newest last
    is_whole: bool = True  # the last count covered the whole container, not only the node's links and ingress

    def sent_in_month(self, now_ms: int) -> int:
        return self.sent_bytes if self.counted_ms >= month_start_ms(now_ms) else 0


NEVER_COUNTED = TrafficRecord()


@TRAFFIC.message("traffic.count")
@dataclass(frozen=True, slots=True)
class CountTraffic:
    node_id: NodeId
    run: bytes  # the boot nonce of the hosted node's process
    total_bytes: int  # sent since that process started
    is_whole: bool


@TRAFFIC.message("traffic.set-allowance")
@dataclass(frozen=True, slots=True)
class SetAllowance:
    node_id: NodeId
    allowance_bytes: int | None


@TRAFFIC.message("traffic.snapshot")
@dataclass(frozen=True, slots=True)
class TrafficSnapshot:
    nodes: tuple[tuple[NodeId, TrafficRecord], ...] = ()


def for_traffic(change: CountTraffic | SetAllowance) -> ForPart:
    """Wrap a change about a hosted node's traffic in an entry for the cluster state's Raft log."""
    return ForPart(PART, TRAFFIC.encode(change))


def counted(record: TrafficRecord, count: CountTraffic, now_ms: int, joined_ms: int) -> TrafficRecord:
    """Return a record with the bytes that a run has sent since its last count, as far as they are plausible."""
    runs = dict(record.runs)
    before = runs.pop(count.run, 0)
    plausible = BYTES_PER_MS_MAX * max(0, now_ms - (record.counted_ms or joined_ms))
    added = max(0, min(count.total_bytes - before, plausible))
    return replace(
        record,
        sent_bytes=min(BYTES_MAX, record.sent_in_month(now_ms) + added),
        first_ms=record.first_ms or now_ms,
        counted_ms=now_ms,
        runs=(*runs.items(), (count.run, before + added))[-RUNS_MAX:],
        is_whole=count.is_whole,
    )


class TrafficState:
    """The sub-state-machine for the traffic of hosted nodes; see `consensus.fsm.parts.Part`."""

    name = PART

    def __init__(self, facts: Callable[[], Facts], hosted: Mapping[NodeId, HostedNode]) -> None:
        self._facts = facts
        self._hosted = hosted
        self._records: dict[NodeId, TrafficRecord] = {}
        self.records: Mapping[NodeId, TrafficRecord] = MappingProxyType(self._records)
        """Traffic records by node, including nodes that were removed this month."""

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = TRAFFIC.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about traffic cannot be read", str(error))
        if not isinstance(change, CountTraffic | SetAllowance) or not _is_valid(change):
            return refused("unreadable", f"{type(change).__name__} is not a valid entry about traffic")
        facts, node_id = self._facts(), change.node_id
        if facts.founded.feature_level < TRAFFIC_LEVEL:
            return refused("upgrade-needed", "this mesh cannot count traffic yet", hint="upgrade all nodes")
        if node_id not in self._hosted:
            return missing(f"no hosted node {node_id}")
        record = replace(self._records.get(node_id, NEVER_COUNTED), provider=self._hosted[node_id].provider)
        if isinstance(change, SetAllowance):
            self._records[node_id] = replace(record, allowance_bytes=change.allowance_bytes)
        else:
            self._records[node_id] = counted(record, change, context.time_ms, facts.members[node_id].joined_ms)
        self._prune(context.time_ms)
        return done()

    def _prune(self, now_ms: int) -> None:
        removed = [(one.sent_in_month(now_ms), key) for key, one in self._records.items() if key not in self._hosted]
        for rank, (sent_bytes, node_id) in enumerate(sorted(removed, reverse=True)):
            if rank >= REMOVED_MAX or not sent_bytes:
                del self._records[node_id]

    def snapshot(self, at: int) -> bytes:
        return TRAFFIC.encode(TrafficSnapshot(tuple(sorted(self._records.items())))) if self._records else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        nodes = _read(payload).nodes
        self._records.clear()
        self._records.update(nodes)


def _is_valid(change: CountTraffic | SetAllowance) -> bool:
    if isinstance(change, SetAllowance):
        return 0 <= (change.allowance_bytes or 0) <= BYTES_MAX
    return 0 <= change.total_bytes <= BYTES_MAX and len(change.run) <= RUN_BYTES_MAX


def _read(payload: bytes) -> TrafficSnapshot:
    try:
        return TRAFFIC.decode(payload, TrafficSnapshot) if payload else TrafficSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the hosted nodes' traffic", why=str(error)) from error
