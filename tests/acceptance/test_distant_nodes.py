"""Three nodes without UDP, 150 ms apart, linked through a TLS edge and HTTP proxies: none is declared dead."""

from __future__ import annotations

import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.e2e.cluster import wait_until
from tests.e2e.internet import INGRESS_PORT, Internet, Node, internet, missing
from tests.tiers import sized

MISSING = missing()
pytestmark = [
    pytest.mark.root,
    pytest.mark.default_timing,
    pytest.mark.skipif(bool(MISSING), reason=f"the test internet: {MISSING}"),
]

UPLINK_MS = 75
WATCH_S = sized(60, full=600)


@pytest.fixture
def net() -> Iterator[Internet]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with internet(folder) as made:
            yield made
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def start_mesh(net: Internet) -> list[Node]:
    """Start a gateway that only its edge reaches, and two nodes that reach only their proxies."""
    machine = net.machine("hosted", delay_ms=UPLINK_MS)
    gateway = net.node(machine, "gateway")
    done = gateway.up("--ingress", f"0.0.0.0:{INGRESS_PORT}", "--public-url", net.edge(machine).url)
    assert done.status == 0, done.err
    nodes = [gateway]
    for name in ("office1", "office2"):
        nodes.append(net.node(net.machine("proxy-only", delay_ms=UPLINK_MS), name))
        done = nodes[-1].join(net.cluster.token())
        assert done.status == 0, done.err
    net.cluster.wait_voters()
    wait_until("all are linked and alive", lambda: all(map(sees_both_others, nodes)))
    return nodes


def sees_both_others(node: Node) -> bool:
    status = node.status()
    return (
        status["links"] == 2 and [(peer["state"], peer["direct"]) for peer in status["sees"]] == [("alive", True)] * 2
    )


def count_events(nodes: list[Node]) -> Counter[str]:
    lines = (node.client.lines("GET", "/v1/events", query={"follow": 0}, timeout=10.0) for node in nodes)
    return Counter(event["kind"] for events in lines for event in events)


@pytest.mark.nightly
@pytest.mark.deadline(WATCH_S + 300)
def test_a_long_round_trip_through_edge_and_proxy_brings_no_false_death(
    net: Internet, record_property: Callable[[str, object], None]
) -> None:
    nodes = start_mesh(net)
    before, term = count_events(nodes), nodes[0].status()["quorum"]["term"]
    end, writes = time.monotonic() + WATCH_S, 0
    while time.monotonic() < end:
        writes += 1
        done = nodes[writes % 3].run("nodes", "label", "gateway", f"write={writes}")
        assert done.status == 0, done.err
        time.sleep(10)  # the links are idle in between, as they are most of the time
    events = count_events(nodes)
    figures = {
        "seconds": WATCH_S,
        "deaths": events["node.down"],
        "suspicions": (events - before)["node.suspected"],
        "elections": nodes[0].status()["quorum"]["term"] - term,
    }
    record_property("gossip", figures)
    print(figures)
    assert figures["deaths"] == 0, figures
    wait_until("all are linked and alive", lambda: all(map(sees_both_others, nodes)))
    for node in nodes:
        status = node.status()
        assert [warning for warning in status["warnings"] if any(each.name in warning for each in nodes)] == []
        assert not status["refused"].get("stranger") and not status["refused"].get("datagram")
