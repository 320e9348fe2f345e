"""Compares hosted nodes' hours and traffic in this UTC month with their allowances, and forecasts both. No I/O."""

from __future__ import annotations

from collections.abc import Iterator

from consensus.ledger.features.sleep import DAY_MS, month_start_ms
from consensus.ledger.features.traffic import NEVER_COUNTED
from consensus.ledger.ledger_state import LedgerState
from mesh.dataclass import dataclass
from mesh.names import NodeId
from mesh.sizes import format_decimal_size
from scheduler.providers.catalog import PROVIDERS

HOUR_MS = 3600 * 1000

LOW_SHARE = 0.8
"""`status` warns and an alert opens once this share of an allowance is used."""

PAUSE_SHARE = 0.9
"""From this share on, a node relays no repair. The rest of Render's 5 GB keeps an idle mesh linked for weeks."""

TRAFFIC_LOW, HOURS_LOW = "traffic-low", "hours-low"


@dataclass(frozen=True, slots=True)
class Shortage:
    """An allowance that is nearly used up."""

    code: str
    subject: str
    summary: str
    hint: str


def allowance_bytes(state: LedgerState, node_id: NodeId) -> int:
    """Return a hosted node's monthly traffic allowance, or 0 if it has no limit."""
    own = state.traffic.records.get(node_id, NEVER_COUNTED).allowance_bytes
    provider = PROVIDERS.get(state.hosted[node_id].provider)
    return own if own is not None else provider.free_traffic_bytes if provider else 0


def sharers(state: LedgerState, node_id: NodeId) -> list[NodeId]:
    """List the nodes whose traffic counts against a node's allowance. A provider's covers all nodes there."""
    records, provider = state.traffic.records, state.hosted[node_id].provider
    if records.get(node_id, NEVER_COUNTED).allowance_bytes is not None or not allowance_bytes(state, node_id):
        return [node_id]
    return sorted({node_id, *(key for key, record in records.items() if record.provider == provider)})


def used_bytes(state: LedgerState, node_id: NodeId, now_ms: int) -> int:
    records = state.traffic.records
    return sum(records.get(each, NEVER_COUNTED).sent_in_month(now_ms) for each in sharers(state, node_id))


def is_repair_paused(state: LedgerState, node_id: NodeId, now_ms: int) -> bool:
    """Return whether a node is hosted and so near its traffic allowance that it must relay no repair."""
    allowed = allowance_bytes(state, node_id) if node_id in state.hosted else 0
    return allowed > 0 and used_bytes(state, node_id, now_ms) >= PAUSE_SHARE * allowed


def next_month_ms(now_ms: int) -> int:
    return month_start_ms(month_start_ms(now_ms) + 32 * DAY_MS)


def forecast(used: float, since_ms: int, now_ms: int, *, per_ms_max: float = float("inf")) -> float | None:
    """Extend this month's average rate to the month's end. Return None until an hour has been observed."""
    observed_ms = now_ms - max(since_ms, month_start_ms(now_ms))
    if observed_ms < HOUR_MS:
        return None
    return used + min(used / observed_ms, per_ms_max) * (next_month_ms(now_ms) - now_ms)


def forecast_bytes(state: LedgerState, node_id: NodeId, now_ms: int) -> int | None:
    """Forecast `used_bytes` at the month's end. A sharer that is new or removed counts with what it has sent."""
    forecasts, total = {}, 0.0
    for each in sharers(state, node_id):
        record = state.traffic.records.get(each, NEVER_COUNTED)
        sent = record.sent_in_month(now_ms)
        forecasts[each] = forecast(sent, record.first_ms or now_ms, now_ms) if each in state.hosted else None
        total += forecasts[each] or sent
    return None if forecasts[node_id] is None else round(total)


def forecast_hours(state: LedgerState, node_id: NodeId, now_ms: int) -> float | None:
    record = state.sleep.records.get(node_id)
    awake_ms = record.awake_ms_in_month(now_ms) if record else 0
    total_ms = forecast(awake_ms, state.members[node_id].joined_ms, now_ms, per_ms_max=1.0)
    return None if total_ms is None else round(total_ms / HOUR_MS, 1)


def shared_hours(state: LedgerState, provider: str, now_ms: int) -> float:
    """Return this month's awake hours of all nodes at a provider, including removed ones."""
    records = state.sleep.records.values()
    return sum(record.awake_ms_in_month(now_ms) for record in records if record.provider == provider) / HOUR_MS


def shortages(state: LedgerState, now_ms: int) -> Iterator[Shortage]:
    """Yield each allowance of which at least `LOW_SHARE` is used."""
    for provider in sorted({state.hosted[node_id].provider for node_id in state.sleep.nodes} & PROVIDERS.keys()):
        title, free = PROVIDERS[provider].title, PROVIDERS[provider].free_hours
        if free and (hours := shared_hours(state, provider, now_ms)) >= LOW_SHARE * free:
            summary = f"the free nodes at {title} have used about {hours:.0f} of this month's {free} hours"
            yield Shortage(HOURS_LOW, provider, summary, f"{title} suspends them when none are left")
    for node_id in sorted(state.hosted, key=lambda each: state.members[each].name):
        name, allowed = state.members[node_id].name, allowance_bytes(state, node_id)
        if allowed and (used := used_bytes(state, node_id, now_ms)) >= LOW_SHARE * allowed:
            subject = (
                f"{name} has" if len(sharers(state, node_id)) == 1 else f"{name} and its provider's other nodes have"
            )
            summary = f"{subject} sent {format_decimal_size(used)} of this month's {format_decimal_size(allowed)}"
            if is_repair_paused(state, node_id, now_ms):
                summary += ", so it relays no repair or rebalancing until next month"
            hint = f"if its plan includes more, run `freecloud nodes set {name} --traffic-allowance SIZE`"
            yield Shortage(TRAFFIC_LOW, name, summary, hint)
