"""The nodes and events screens with more than a test can start.

The node is real, but a double in the browser's network layer supplies the nodes, their links and the events.
"""

import json
import re
from itertools import combinations
from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import expect

from tests.e2e.browser import check_screen, sign_in, visit

pytestmark = pytest.mark.nightly

HTML = "<img src=x onerror=alert(1)>"
ZONES = ("amsterdam", "berlin", "home", HTML)


class TopicDouble:
    """Answers subscriptions to the given topics, and passes all other messages to the node."""

    def __init__(self, page, **topics):
        self._topics = topics
        self._subscriptions = {}
        page.route_web_socket("**/v1/live", self._connect)

    def _connect(self, socket):
        server = socket.connect_to_server()

        def receive(text):
            message = json.loads(text)
            if (topic := message.get("topic")) in self._topics:
                self._subscriptions[topic] = (socket, message["id"])
                self.send(topic, self._topics[topic])
            else:
                server.send(text)

        socket.on_message(receive)

    def send(self, topic, data):
        socket, number = self._subscriptions[topic]
        socket.send(json.dumps({"type": "data", "id": number, "data": data}))


UNUSUAL_LINKS = {
    ("worker-1", "worker-3"): {"transport": "websocket"},
    ("worker-1", "worker-4"): {"transport": "webrtc"},
    ("worker-1", "worker-11"): {
        "relayed": True,
        "transport": "relay",
        "via": "worker-3",
        "unused": [{"node": "worker-1", "transport": "webrtc", "why": "<img src=x> did not answer", "hint": None}],
    },
}


def invent_nodes(real, count):
    return [
        real
        | {
            "id": f"id{number}",
            "name": f"worker-{number}",
            "self": number == 1,
            "role": "leader" if number == 2 else "voter" if number <= 5 else "observer",
            "zone": ZONES[number % len(ZONES)],
            "state": {7: "down", 9: "suspect", 10: "draining"}.get(number % 60, "alive"),
            "direct": number != 11,
            "labels": {"rack": str(number % 7)},
        }
        for number in range(1, count + 1)
    ]


def serve_links(page, nodes):
    names = sorted(node["name"] for node in nodes if node["state"] != "down")
    links = [
        {
            "node": one,
            "peer": other,
            "relayed": False,
            "transport": "tcp",
            "via": None,
            "rtt_ms": 0.4 + index % 31,
            "unused": [],
        }
        | UNUSUAL_LINKS.get((one, other), {})
        for index, (one, other) in enumerate(combinations(names, 2))
        if index % 5 != 4
    ]

    def answer(route):
        only = set(parse_qs(urlsplit(route.request.url).query).get("node", ()))
        found = [link for link in links if only <= {link["node"], link["peer"]}]
        route.fulfill(json={"links": found, "reported": names, "silent": [], "outdated": [], "not_asked": []})

    page.route(re.compile("/v1/links"), answer)


@pytest.mark.parametrize("count", [5, 12, 40, 200])
def test_the_map_and_the_list_show_every_node(blank_page, mesh, count):
    page = blank_page
    nodes = invent_nodes(mesh.nodes[0].client.get("/v1/nodes/n1"), count)
    TopicDouble(page, nodes={"nodes": nodes, "index": 1})
    serve_links(page, nodes)
    sign_in(page, mesh.nodes[0])
    visit(page, "/nodes")
    drawing = page.get_by_role("listbox")
    expect(drawing.get_by_role("option")).to_have_count(count)
    expect(page.locator("[data-node]")).to_have_count(count)
    expect(page.get_by_role("list", name="Links of worker-1")).to_contain_text("TCP")
    if count > 10:
        page.get_by_text("relayed", exact=True).click()
        expect(page.get_by_role("list", name="Transports not in use")).to_contain_text("<img src=x> did not answer")
    page.get_by_label("Search nodes").fill("BERLIN rack=5")
    expect(page.locator("[data-node]")).to_have_count(len(range(5, count + 1, 28)))
    check_screen(page, f"nodes-{count}")
    expect(page.locator("main img")).to_have_count(0)
    drawing.get_by_role("option", name="worker-2,").click()
    expect(page.get_by_role("list", name="Links of worker-2")).to_be_visible()


def event(number):
    kind = ("node.down", "app.stable", "replica.placed", "limit.hit")[number % 4]
    text = f"event {number} {HTML}" + " and more" * (number % 7) * 4
    return {"at": "2026-01-02T03:04:05Z", "kind": kind, "text": text, "sequence": number}


def test_a_full_list_of_events_holds_still_while_it_is_read(blank_page, mesh):
    page = blank_page
    double = TopicDouble(page, events={"reset": True, "events": [event(number) for number in range(1, 2049)]})
    sign_in(page, mesh.nodes[0])
    visit(page, "/events")
    events = page.get_by_role("group", name="Events")
    rows = events.get_by_role("listitem")
    expect(rows.first).to_contain_text(f"event 2048 {HTML}")
    assert rows.count() < 60
    check_screen(page, "events-full")

    events.evaluate("list => list.scrollTo(0, 5000)")
    expect(rows.first).not_to_contain_text("event 2048")
    reading = rows.nth(15).inner_text()
    position = events.get_by_text(re.search(r"event \d+ ", reading)[0])
    before = position.bounding_box()
    double.send("events", {"reset": False, "events": [event(2049), event(2050)]})
    notice = page.get_by_role("button", name="2 new events")
    expect(notice).to_be_visible()
    assert position.bounding_box() == before
    notice.click()
    expect(rows.first).to_contain_text("event 2050")

    page.get_by_label("Only problems").check()
    page.get_by_label("Kind").select_option("node")
    expect(page.get_by_text("512 of 2,048 events")).to_be_visible()
    expect(page.locator("main img")).to_have_count(0)
