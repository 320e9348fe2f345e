"""Collecting and merging the nodes' reports of their links."""

from types import SimpleNamespace

import trio

from daemon.api.cluster import links
from daemon.api.cluster.link_views import keeps_quorum_without, merge_reports
from daemon.api.cluster.links import ASKED_MAX
from mesh.errors import UnreachableError
from mesh.peers.link_report import CODEC, LINKS_MAX, LinkReport, OpenLink, PathReport
from mesh.peers.path_status import Obstacle, PeerPath
from mesh.transports.kinds import Transport

MEMBERS = {f"id-{name}": SimpleNamespace(name=name) for name in "abc"}


def report_of(*links):
    return PathReport(
        tuple(PeerPath(peer, transport, None, "", False, rtt_us, ()) for peer, transport, rtt_us in links)
    )


def test_both_ends_of_a_link_give_one_entry_with_the_shorter_round_trip():
    reports = {
        "id-c": report_of(("id-a", Transport.RELAY, None)),
        "id-b": report_of(("id-a", Transport.TCP, 1500)),
        "id-a": report_of(("id-b", Transport.TCP, 2500), ("id-c", Transport.TCP, None)),
    }
    assert merge_reports(reports, MEMBERS) == [
        {"node": "a", "peer": "b", "relayed": False, "transport": "tcp", "via": None, "rtt_ms": 1.5, "unused": []},
        {"node": "a", "peer": "c", "relayed": True, "transport": "relay", "via": None, "rtt_ms": None, "unused": []},
    ]


def test_a_relayed_link_has_both_reasons_for_tcp_and_the_tried_one_for_webrtc():
    def relayed(peer, tcp, webrtc, was_tried):
        obstacles = (Obstacle(Transport.TCP, tcp, "", True), Obstacle(Transport.WEBRTC, webrtc, "", was_tried))
        return PathReport((PeerPath(peer, Transport.RELAY, "id-c", "", True, 1, obstacles),))

    reports = {"id-a": relayed("id-b", "refused", "waits", False), "id-b": relayed("id-a", "silent", "no STUN", True)}
    [link] = merge_reports(reports, MEMBERS)
    assert link["via"] == "c"
    assert [(each["node"], each["why"]) for each in link["unused"]] == [
        ("a", "refused"),
        ("b", "silent"),
        ("b", "no STUN"),
    ]


def test_links_of_unknown_nodes_and_loops_and_unlinked_peers_are_omitted():
    reports = {
        "id-a": report_of(("id-removed", Transport.TCP, 1), ("id-a", Transport.TCP, 1)),
        "id-b": PathReport((PeerPath("id-c", None, None, "", False, None, ()),)),
        "id-removed": report_of(("id-b", Transport.TCP, 1)),
    }
    assert merge_reports(reports, MEMBERS) == []


def test_voters_behind_nat_keep_their_quorum_only_with_another_relay():
    def linked(transport, *pairs):
        return [{"node": node, "peer": peer, "transport": transport} for node, peer in pairs]

    homes = linked("websocket", "ag", "bg", "cg") + linked("webrtc", "ab") + linked("relay", "ac", "bc")
    assert not keeps_quorum_without("g", "abc", homes)
    assert not keeps_quorum_without("g", "abc", homes + linked("websocket", "ah"))
    assert keeps_quorum_without("g", "abc", homes + linked("websocket", "ah", "bh"))
    assert keeps_quorum_without("g", "abc", linked("tcp", "ab") + linked("relay", "ac", "bc"))


def test_the_largest_report_fits_into_one_message():
    report = LinkReport((OpenLink("a" * 26, True, 60_000_000),) * LINKS_MAX)
    assert CODEC.decode(CODEC.encode(report), LinkReport) == report


def test_a_large_mesh_is_asked_in_part_with_its_voters_first(monkeypatch):
    names = [f"n{number:03}" for number in range(200)]
    members = {name: SimpleNamespace(node_id=name, name=name, trusted=True) for name in names}
    asked = []

    async def call(node_id, method, request, *, deadline):
        asked.append(node_id)
        if node_id == "n001":
            raise UnreachableError("no route")
        return PathReport(())

    services_double = SimpleNamespace(
        identity=SimpleNamespace(node_id="n150"),
        ledger=SimpleNamespace(
            state=SimpleNamespace(active_members=lambda: members), quorum=lambda: SimpleNamespace(voters=("n199",))
        ),
        peers=SimpleNamespace(call=call, linked=frozenset),
    )
    monkeypatch.setattr(links, "live_members", lambda services: set(names) - {"n000"})
    answer = trio.run(links.list_links, SimpleNamespace(services=services_double, query=lambda name: ""))
    assert len(asked) == ASKED_MAX
    assert {"n150", "n199"} <= set(answer["reported"])
    assert answer["silent"] == ["n000", "n001"]
    assert sorted(answer["reported"] + answer["silent"] + answer["not_asked"]) == names
