"""The traffic of hosted nodes: the meter, the count in the cluster state, forecasts and warnings."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
import trio

from cli.commands.node_traffic import traffic_fields
from consensus.ledger.features.hosted import AdmitHosted, for_hosted
from consensus.ledger.features.traffic import (
    BYTES_MAX,
    BYTES_PER_MS_MAX,
    PART,
    TRAFFIC_LEVEL,
    CountTraffic,
    SetAllowance,
    for_traffic,
)
from consensus.ledger.ledger_entries import ForPart, RemoveMember
from consensus.ledger.ledger_state import LedgerState
from daemon.api.cluster.allowances import parse_allowance
from daemon.cluster import allowances
from daemon.edge.quota import documents
from daemon.edge.quota.meter import FRESH_BYTES, HOLD_S, AwaitTraffic, SentTraffic, TrafficMeter
from mesh.errors import UsageError
from mesh.rpc.server import RpcServer
from tests.unit.consensus.test_ledger_sleep import NODE, at, with_box
from tests.unit.consensus.test_ledger_state import Script, code, member

GB = 10**9


def count(script: Script, when: str, total: float, run: bytes = b"a", node: str = NODE) -> int:
    script.time_ms = at(when)
    assert code(script.say(for_traffic(CountTraffic(node, run, int(total), True)))) == "done"
    return script.state.traffic.records[node].sent_in_month(script.time_ms)


def test_totals_add_up_across_repeats_wipes_and_overlapping_containers_and_restart_each_month() -> None:
    script = with_box(TRAFFIC_LEVEL)
    counts = ((100, b"a"), (100, b"a"), (30, b"b"), (150, b"a"), (5, b"a"), (40, b"b"))
    sums = [count(script, f"2028-02-{20 + day}", *each) for day, each in enumerate(counts)]
    assert sums == [100, 100, 130, 180, 180, 190]
    copy = LedgerState()
    copy.restore(script.state.snapshot())
    assert (copy.traffic.records, copy.digest()) == (script.state.traffic.records, script.state.digest())
    assert allowances.used_bytes(script.state, NODE, at("2028-03-01")) == 0
    assert count(script, "2028-03-01T00:05", 47, b"b") == 7


def test_claims_are_bounded_and_invalid_entries_are_refused() -> None:
    script = with_box(TRAFFIC_LEVEL)
    count(script, "2028-02-20T00:00:00", 0)
    assert count(script, "2028-02-20T00:00:01", BYTES_MAX) == 1000 * BYTES_PER_MS_MAX
    invalid = (CountTraffic(NODE, b"a", -1, True), CountTraffic(NODE, bytes(65), 1, True), SetAllowance(NODE, -1))
    entries = (*map(for_traffic, invalid), ForPart(PART, b"\xc1"), for_traffic(SetAllowance(member(1).node_id, 1)))
    assert [code(script.say(entry)) for entry in entries] == [*["unreadable"] * 4, "not-found"]
    assert code(with_box(TRAFFIC_LEVEL - 1).say(for_traffic(SetAllowance(NODE, 1)))) == "upgrade-needed"


def test_warning_then_pause_which_a_new_month_or_allowance_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    script = with_box(TRAFFIC_LEVEL)
    state = script.state
    monkeypatch.setattr(documents, "wall_ms", lambda: script.time_ms)
    count(script, "2028-04-01", 0)
    assert traffic_fields(documents.traffic_document(state, NODE))["traffic forecast"] == "after an hour"
    count(script, "2028-04-11", 3.99 * GB)
    assert documents.quota_warnings(state) == []
    assert traffic_fields(documents.traffic_document(state, NODE))["traffic forecast"] == "12 GB this month"
    count(script, "2028-04-12", 4 * GB)
    assert [each.split(";")[0] for each in documents.quota_warnings(state)] == [
        "box has sent 4 GB of this month's 5 GB"
    ]
    count(script, "2028-04-13", 4.5 * GB)
    assert "relays no repair" in documents.quota_warnings(state)[0]
    assert [allowances.is_repair_paused(state, NODE, at(day)) for day in ("2028-04-30", "2028-05-01")] == [True, False]
    for allowance, is_paused in ((10 * GB, False), (0, False), (None, True)):
        script.say(for_traffic(SetAllowance(NODE, allowance)))
        assert allowances.is_repair_paused(state, NODE, script.time_ms) is is_paused


def test_a_providers_allowance_covers_its_other_nodes_even_removed_ones() -> None:
    script, other = with_box(TRAFFIC_LEVEL), member(8)
    hosted = replace(script.state.hosted[NODE], url="https://other.example")
    assert code(script.say(for_hosted(AdmitHosted(other, hosted)))) == "done"
    count(script, "2028-04-10", 3 * GB, node=other.node_id)
    script.say(RemoveMember(other.node_id, ""))
    count(script, "2028-04-11", 2 * GB)
    assert allowances.used_bytes(script.state, NODE, script.time_ms) == 5 * GB
    script.say(for_traffic(SetAllowance(NODE, 4 * GB)))
    assert allowances.used_bytes(script.state, NODE, script.time_ms) == 2 * GB


def test_the_forecast_of_hours_never_exceeds_the_rest_of_the_month() -> None:
    now_ms = at("2028-04-01T01:00")
    assert allowances.forecast(1.25 * allowances.HOUR_MS, 0, now_ms, per_ms_max=1) == 720.25 * allowances.HOUR_MS


@pytest.mark.parametrize("text", ["", "0", "-1GB", "5 apples", "2000TB"])
def test_an_invalid_allowance_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="invalid traffic allowance"):
        parse_allowance(text)


def write_counters(table: Path, sent: int) -> None:
    table.write_text(f"Inter-|\n face |\n    lo: {'9999999 ' * 16}\n  eth0: {'7 ' * 8}{sent} {'0 ' * 7}\n")


@pytest.mark.parametrize(("at_start", "sent"), [(500, SentTraffic(4000, True)), (FRESH_BYTES, SentTraffic(10, False))])
def test_the_meter_uses_only_interfaces_that_are_the_containers_own(
    tmp_path: Path, at_start: int, sent: SentTraffic
) -> None:
    write_counters(table := tmp_path / "dev", at_start)
    meter = TrafficMeter(RpcServer(), lambda: 10, bool, table)
    write_counters(table, at_start + 4000)
    assert meter.read() == sent


@pytest.mark.autojump
@pytest.mark.parametrize("cause", ["total", "idle", "stop", "none"])
async def test_the_meter_answers_when_there_is_something_to_record(tmp_path: Path, cause: str) -> None:
    began = trio.current_time()

    def has_happened(what: str) -> bool:
        return cause == what and trio.current_time() > began + 5

    meter = TrafficMeter(RpcServer(), lambda: 99 + has_happened("total"), lambda: has_happened("idle"), tmp_path / "no")

    async def stop() -> None:
        await trio.sleep(5)
        if cause == "stop":
            meter.flush()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stop)
        await meter.answer(None, AwaitTraffic(100))
        waited_s = trio.current_time() - began
    assert waited_s >= HOLD_S if cause == "none" else 5 <= waited_s < 8
