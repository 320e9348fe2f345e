"""The cluster state for nodes that their hosting provider stops when idle: which sleep, and their monthly uptime.

A provider stops a container some time after its last inbound byte. Each entry therefore counts the node as awake from
the entry's time until `PROVIDER_IDLE_MS` later, and overlapping periods count once.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import date, timedelta
from enum import Enum
from types import MappingProxyType

from consensus.ledger.ledger_entries import ForPart, Result
from consensus.ledger.ledger_facts import Context, Facts, done, missing, refused
from consensus.ledger.records import HostedNode
from mesh.dataclass import dataclass
from mesh.errors import DamagedError, ProtocolError
from mesh.names import NodeId
from mesh.versioned import Codec, Limits

PART = "sleep"

SLEEP_LEVEL = 16
"""The first feature level that supports sleeping nodes."""

PROVIDER_IDLE_MS = 15 * 60 * 1000
DAY_MS = 24 * 3600 * 1000

CALENDAR_CYCLE_DAYS = 146_097
"""The calendar repeats after 400 years, so no leader's clock is out of range."""

REPORT_BYTES_MAX, HEALTHY_MAX, REASON_CHARACTERS_MAX = 8192, 200, 200

REMOVED_MAX = 64
"""The most removed nodes whose awake hours still count against this month's allowance."""

SLEEP = Codec(Limits(total_bytes_max=1 << 26))


class Phase(Enum):
    AWAKE = "awake"
    ASLEEP = "asleep"
    WAKING = "waking"
    FAILED = "failed"  # it did not wake, or was lost while it was awake


@dataclass(frozen=True, slots=True)
class LastReport:
    """A node's last status report, which stands in for live ones while its hosting provider has suspended the node.

    It holds the node's capacity, its healthy app replicas, and a hash of the work assigned to it.
    """

    orders: bytes = b""  # the digest of its orders
    capacity: bytes = b""  # its encoded report without replicas; opaque here
    healthy: tuple[int, ...] = ()  # the assignment indexes of its healthy replicas


@dataclass(frozen=True, slots=True)
class SleepRecord:
    phase: Phase = Phase.AWAKE
    since_ms: int = 0
    index: int = 0  # of the entry that began this phase
    reason: str = ""  # why it was last woken
    failures: int = 0  # failed wakes in a row
    last: LastReport = LastReport()
    provider: str = ""
    awake_ms: int = 0  # in the month of `counted_ms`
    counted_ms: int = 0  # the time of the last entry that was counted

    def awake_ms_in_month(self, now_ms: int) -> int:
        """Return how long the node's container has run in the UTC month of `now_ms`.

        This includes the idle timeout for which its hosting provider keeps it running after the last recorded traffic.
        """
        start = month_start_ms(now_ms)
        return self.awake_ms if self.counted_ms >= start else max(0, self.counted_ms + PROVIDER_IDLE_MS - start)

    def counted(self, now_ms: int) -> SleepRecord:
        """Return a copy with the node's monthly uptime increased, because traffic at `now_ms` keeps the node awake."""
        if now_ms <= self.counted_ms:
            return self
        added = min(PROVIDER_IDLE_MS, now_ms - self.counted_ms) if self.counted_ms else PROVIDER_IDLE_MS
        return replace(self, awake_ms=self.awake_ms_in_month(now_ms) + added, counted_ms=now_ms)


NEVER_SLEPT = SleepRecord()


def month_start_ms(now_ms: int) -> int:
    days = now_ms // DAY_MS
    return (days - (date(1970, 1, 1) + timedelta(days % CALENDAR_CYCLE_DAYS)).day + 1) * DAY_MS


@SLEEP.message("sleep.fall-asleep")
@dataclass(frozen=True, slots=True)
class FallAsleep:
    node_id: NodeId
    after: int  # `SleepRecord.index` as the proposer saw it; the entry does nothing if the phase has changed since
    last: LastReport


@SLEEP.message("sleep.start-waking")
@dataclass(frozen=True, slots=True)
class StartWaking:
    """The Raft entry that wakes a node suspended by its hosting provider, by making all trusted nodes dial it.

    It does nothing if the node is already waking or awake.
    """

    node_id: NodeId
    reason: str


@SLEEP.message("sleep.mark-awake")
@dataclass(frozen=True, slots=True)
class MarkAwake:
    """The Raft entry that marks a node as awake and connected, for nodes that a hosting provider suspends when idle.

    It is repeated while the node stays awake, to count its running hours.
    """

    node_id: NodeId


@SLEEP.message("sleep.fail-wake")
@dataclass(frozen=True, slots=True)
class FailWake:
    node_id: NodeId
    after: int  # as in `FallAsleep`


@SLEEP.message("sleep.snapshot")
@dataclass(frozen=True, slots=True)
class SleepSnapshot:
    nodes: tuple[tuple[NodeId, SleepRecord], ...] = ()


SleepChange = FallAsleep | StartWaking | MarkAwake | FailWake


def for_sleep(change: SleepChange) -> ForPart:
    """Wrap a node's change between asleep and awake in an entry for the cluster state's Raft log."""
    return ForPart(PART, SLEEP.encode(change))


def record_after(record: SleepRecord, change: SleepChange, index: int, now_ms: int) -> SleepRecord:
    """Return a node's sleep state and monthly awake time after an event such as falling asleep or waking."""
    began = replace(record, since_ms=now_ms, index=index)
    match change:
        case FallAsleep(after=after, last=last) if record.phase is Phase.AWAKE and after == record.index:
            return replace(began, phase=Phase.ASLEEP, last=last, reason="").counted(now_ms)
        case StartWaking(reason=reason) if record.phase in (Phase.ASLEEP, Phase.FAILED):
            return replace(began, phase=Phase.WAKING, reason=reason[:REASON_CHARACTERS_MAX]).counted(now_ms)
        case MarkAwake() if record.phase is Phase.AWAKE and record.index:
            return record.counted(now_ms)
        case MarkAwake():
            return replace(began, phase=Phase.AWAKE, failures=0).counted(now_ms)
        case FailWake(after=after) if record.phase in (Phase.AWAKE, Phase.WAKING) and after == record.index:
            return replace(began, phase=Phase.FAILED, failures=record.failures + 1)
    return record


class SleepState:
    """The sub-state-machine that tracks which nodes their hosting providers have suspended, and their awake hours.

    See `consensus.fsm.parts.Part`.
    """

    name = PART

    def __init__(self, facts: Callable[[], Facts], hosted: Mapping[NodeId, HostedNode]) -> None:
        self._facts = facts
        self._hosted = hosted
        self._records: dict[NodeId, SleepRecord] = {}
        self.records: Mapping[NodeId, SleepRecord] = MappingProxyType(self._records)
        """Sleep records by node, including nodes that were removed this month."""
        self.on_event: Callable[[Context, str, str], None] = lambda context, kind, text: None

    @property
    def nodes(self) -> dict[NodeId, SleepRecord]:
        """The sleep state of each member that its hosting provider suspends when idle."""
        mesh = self._facts().mesh
        if mesh is None or mesh.feature_level < SLEEP_LEVEL:
            return {}
        return {node_id: self._records.get(node_id, NEVER_SLEPT) for node_id, one in self._hosted.items() if one.sleeps}

    @property
    def asleep(self) -> dict[NodeId, int]:
        """The members suspended by their hosting provider, each with the time at which it entered its current state.

        Members that failed to wake are included. Other nodes do not connect to any of them.
        """
        asleep_phases = (Phase.ASLEEP, Phase.FAILED)
        return {node_id: record.since_ms for node_id, record in self.nodes.items() if record.phase in asleep_phases}

    def run(self, payload: bytes, context: Context) -> Result:
        try:
            change: object = SLEEP.decode(payload)
        except ProtocolError as error:
            return refused("unreadable", "this entry about sleeping nodes cannot be read", str(error))
        if not isinstance(change, SleepChange):
            return refused("unreadable", f"{type(change).__name__} is not an entry about sleeping nodes")
        if self._facts().founded.feature_level < SLEEP_LEVEL:
            return refused("upgrade-needed", "the nodes of this mesh cannot sleep yet", hint="upgrade all nodes")
        if (before := self.nodes.get(change.node_id)) is None:
            return missing(f"no hosted node {change.node_id} that sleeps")
        if isinstance(change, FallAsleep) and not _fits(change.last):
            return refused("unreadable", "the last report of a sleeping node is too large")
        after = record_after(before, change, context.index, context.time_ms)
        self._records[change.node_id] = replace(after, provider=self._hosted[change.node_id].provider)
        self._prune(context.time_ms)
        if after.phase is not before.phase:
            text = _event_text(self._facts().members[change.node_id].name, after)
            self.on_event(
                context, "node.wake-failed" if after.phase is Phase.FAILED else f"node.{after.phase.value}", text
            )
        return done()

    def _prune(self, now_ms: int) -> None:
        removed = sorted(
            ((record.awake_ms_in_month(now_ms), node_id) for node_id, record in self._records.items()), reverse=True
        )
        removed = [each for each in removed if each[1] not in self._hosted]
        for rank, (awake_ms, node_id) in enumerate(removed):
            if rank >= REMOVED_MAX or not awake_ms:
                del self._records[node_id]

    def snapshot(self, at: int) -> bytes:
        return SLEEP.encode(SleepSnapshot(tuple(sorted(self._records.items())))) if self._records else b""

    def check(self, payload: bytes) -> None:
        _read(payload)

    def restore(self, payload: bytes) -> None:
        nodes = _read(payload).nodes
        self._records.clear()
        self._records.update(nodes)


def _fits(last: LastReport) -> bool:
    return len(last.orders) + len(last.capacity) <= REPORT_BYTES_MAX and len(last.healthy) <= HEALTHY_MAX


def _event_text(name: str, record: SleepRecord) -> str:
    return {
        Phase.AWAKE: f"{name} is awake",
        Phase.ASLEEP: f"{name} is idle and goes to sleep",
        Phase.WAKING: f"waking {name}: {record.reason}",
        Phase.FAILED: f"{name} did not wake",
    }[record.phase]


def _read(payload: bytes) -> SleepSnapshot:
    try:
        return SLEEP.decode(payload, SleepSnapshot) if payload else SleepSnapshot()
    except ProtocolError as error:
        raise DamagedError("invalid snapshot of the sleeping nodes", why=str(error)) from error
