"""How a trusted node checks and follows an untrusted node's reports. The links are a double."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from math import inf, nan
from types import SimpleNamespace

import pytest
import trio

from consensus.ledger.leader_duties import GossipStatus, MemberObservation
from daemon.base.changes import ChangeSignal
from daemon.cluster.views import HOSTED_GRACE_S, MemberViews
from daemon.edge.untrusted.following import REPORT_EVERY_S, REPORTS_BURST, Follower
from daemon.edge.untrusted.order_sender import OrderSender
from daemon.edge.untrusted.orders import OFFER_ORDERS, OrdersVersion
from daemon.edge.untrusted.own_report import OwnReport
from daemon.edge.untrusted.reports import (
    AWAY_S,
    HOLD_S,
    SUSPECT_S,
    AwaitReport,
    Liveness,
    Presence,
    check_report,
    record_of,
)
from daemon.version import FEATURE_LEVEL
from gossip.members import MemberState
from gossip.record import ReplicaStage
from gossip.view import MemberView
from mesh.errors import ProtocolError, RefusedError, UnavailableError, UnreachableError
from scheduler.manifest.manifest import Manifest
from tests.unit.daemon.untrusted_mesh import HOSTED, PLAIN, REPORT, TRUSTED, assign, claim, decrypt, three_members

OPEN = Manifest("open", "serve", untrusted=True)


@pytest.mark.parametrize(
    "change",
    [
        {"cpus": nan},
        {"cpus": inf},
        {"cpus": 0.0},
        {"memory_bytes": -1},
        {"disk_free_bytes": 1 << 63},
        {"load_percent": 101},
        {"sandbox": "uid\x1b[2J"},
        {"program_version": "1\n"},
        {"programs": ("python\r",)},
    ],
)
def test_an_impossible_report_is_refused(change):
    check_report(replace(REPORT, sandbox="uid, open network", programs=("python", "node")))
    with pytest.raises(ProtocolError, match="its report has an invalid"):
        check_report(replace(REPORT, **change))


def test_a_report_counts_only_for_the_replicas_assigned_to_its_node():
    state = three_members()
    own, other, stale = (assign(state, OPEN, node) for node in (PLAIN, TRUSTED, PLAIN))
    claims = (
        claim(other),
        claim(stale, assignment_index=1),
        claim(own, replica_id="made-up"),
        claim(own, app="bank", release=9, detail="\x1b]52;c;x\x07" + "!" * 400),
    )
    record = record_of(replace(REPORT, replicas=claims), state.members[PLAIN], state.assignments)
    (kept,) = record.replicas
    assert replace(kept, detail="") == claim(own)
    assert (kept.detail.isprintable(), len(kept.detail), record.bundles) == (True, 120, ())


def test_a_report_names_the_debug_pages_of_its_own_apps_only():
    state = three_members()
    own = assign(state, OPEN, PLAIN)
    named = (f"debug-page:{own.app}:django", "debug-page:bank:django", "battery")
    record = record_of(
        replace(REPORT, replicas=(claim(own),), debug_pages=named), state.members[PLAIN], state.assignments
    )
    assert record.conditions == named[:1]


@pytest.mark.parametrize(("level", "stage"), [(0, ReplicaStage.NONE), (30, ReplicaStage.PREPARING)])
async def test_a_report_has_only_the_fields_that_the_mesh_can_read(tmp_path, level, stage):
    replica = claim(assign(three_members(), OPEN, PLAIN), stage=ReplicaStage.PREPARING)
    own = OwnReport(
        tmp_path, "none", takes_apps=True, changes=ChangeSignal(), orders=OrdersVersion, replicas=lambda: (replica,)
    )
    report = await own.answer(None, AwaitReport(PLAIN, b"", level))
    assert [each.stage for each in report.replicas] == [stage]


def test_a_lost_node_is_suspect_and_then_down():
    liveness = Liveness(0.0)
    liveness.heard(1.0, Presence.RUNNING)
    liveness.lost(10.0)
    liveness.tick(9.9 + SUSPECT_S)
    assert liveness.state is MemberState.SUSPECT
    liveness.tick(10.0 + SUSPECT_S)
    assert liveness.state is MemberState.DOWN


def test_a_node_cannot_stay_away_by_repeating_it():
    liveness = Liveness(0.0)
    for now in (0.0, AWAY_S - 1):
        liveness.heard(now, Presence.RESTARTING)
        liveness.lost(now)
        assert liveness.state is MemberState.AWAY
    liveness.tick(AWAY_S)
    liveness.heard(AWAY_S, Presence.RESTARTING)
    assert liveness.state is MemberState.DOWN


def test_the_leader_marks_out_only_untrusted_nodes_that_have_replicas():
    state, views = three_members(), MemberViews(SimpleNamespace(view=dict))
    assign(state, OPEN, HOSTED)
    for node in (PLAIN, HOSTED):
        assert views.set_untrusted(MemberView(node, MemberState.DOWN, 0, 7.0, None, 0.0, ""))
        assert not views.set_untrusted(MemberView(node, MemberState.DOWN, 0, 7.0, None, 1.0, ""))
    assert views.view().keys() == {PLAIN, HOSTED}
    assert views.observations(state) == {HOSTED: MemberObservation(GossipStatus.DOWN, 7.0 + HOSTED_GRACE_S)}


class Links:
    """A double of `Peers`, with an untrusted node and a forwarding trusted node at the far ends."""

    def __init__(self) -> None:
        self._changes = ChangeSignal()
        self.up = {PLAIN, TRUSTED}
        self.report = REPORT
        self.chatters = False
        self.calls = 0
        self.offers: list[OrdersVersion] = []
        self.warnings: list[str] = []
        self.state = three_members()

    def change(self, **values) -> None:
        vars(self).update(values)
        self._changes.notify()

    def linked(self):
        return frozenset(self.up)

    async def call(self, node_id, method, request, *, deadline):
        self.calls += 1
        await trio.lowlevel.checkpoint()
        if method is OFFER_ORDERS:
            self.offers.append(request)
            self.change(report=replace(self.report, serial=b"%d" % self.calls, orders=request))
            return request
        assert request.level == FEATURE_LEVEL
        with trio.move_on_after(HOLD_S):
            while node_id in self.up and request.after == self.report.serial and not self.chatters:
                await self._changes.wait_after(self._changes.count)
        if node_id not in self.up:
            raise UnreachableError("no link")
        return self.report


@asynccontextmanager
async def following(links: Links) -> AsyncIterator[Follower]:
    sender = OrderSender(PLAIN, SimpleNamespace(state=links.state), links, decrypt)
    follower = Follower(
        PLAIN,
        links,
        sender,
        forwarders=lambda: [TRUSTED],
        level=lambda: FEATURE_LEVEL,
        on_change=lambda: None,
        warn=links.warnings.append,
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(follower.run)
        await trio.sleep(1)
        yield follower
        follower.stop()


@pytest.mark.autojump
async def test_orders_are_offered_when_they_change_and_again_to_a_wiped_node():
    links = Links()
    async with following(links) as follower:
        for node, offers in ((TRUSTED, 1), (PLAIN, 2)):
            assign(links.state, OPEN, node)
            follower.ledger_changed()
            await trio.sleep(2 * HOLD_S)
            assert len(links.offers) == offers
        links.change(report=REPORT)
        await trio.sleep(1)
        assert links.offers[2:] == [links.offers[1]]


@pytest.mark.autojump
async def test_a_node_that_is_behind_offers_nothing_and_serves_no_orders_unasked():
    links = Links()
    links.report = replace(REPORT, orders=OrdersVersion(1, 1000, b"newer"))
    async with following(links) as follower:
        assert links.offers == []
        with pytest.raises(RefusedError):
            follower._sender.take(links.report.orders)


@pytest.mark.autojump
async def test_reports_come_through_another_trusted_node_while_there_is_no_link():
    links = Links()
    async with following(links) as follower:
        assert await follower.next_report(b"") == links.report
        links.change(up={TRUSTED})
        await trio.sleep(SUSPECT_S - 1)
        assert (follower.liveness.state, follower.source) == (MemberState.ALIVE, TRUSTED)
        with pytest.raises(UnavailableError):  # or two such nodes would keep each other's report alive
            await follower.next_report(b"")
        links.change(up=set())
        await trio.sleep(SUSPECT_S + 1)
        assert follower.liveness.state is MemberState.DOWN
        links.change(up={PLAIN})
        follower.link_opened()
        await trio.sleep(0.01)
        assert (follower.liveness.state, follower.source) == (MemberState.ALIVE, PLAIN)


@pytest.mark.autojump
async def test_a_node_that_answers_without_pause_is_read_at_a_bounded_rate():
    links = Links()
    links.chatters = True
    async with following(links):
        await trio.sleep(20)
    assert links.calls <= REPORTS_BURST + 25 / REPORT_EVERY_S


@pytest.mark.autojump
async def test_invalid_reports_make_a_node_down_and_one_event():
    links = Links()
    async with following(links) as follower:
        links.change(report=replace(REPORT, serial=b"bad", cpus=nan))
        await trio.sleep(100)
        assert (follower.liveness.state, follower.report.cpus, len(links.warnings)) == (MemberState.DOWN, 1.0, 1)
