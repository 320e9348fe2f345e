"""The dashboard's WebSocket, /v1/live, on real nodes."""

import shutil
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from daemon.dashboard.live import MESSAGE_BYTES_MAX, UNAUTHENTICATED_MAX
from daemon.dashboard.live_subscriptions import SUBSCRIPTIONS_MAX, TOPIC_SUBSCRIPTIONS_MAX
from mesh.errors import UnreachableError
from tests.e2e.cluster import cluster, wait_until
from tests.e2e.live import Live, deploy_talker, new_token, say


@pytest.fixture(scope="module")
def mesh():
    folder = Path(tempfile.mkdtemp(prefix="fc-"))
    with cluster(folder) as made:
        made.start(1)
        yield made
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
def node(mesh):
    return mesh.nodes[0]


@pytest.fixture
def live(node):
    with Live(node, new_token(node, "admin")["token"]) as opened:
        yield opened


def assert_closed(live):
    with pytest.raises(UnreachableError):
        live.socket.receive()


def texts(lines):
    return [line["text"] for line in lines if line["stream"] == "stdout"]


def test_state_topics_send_the_documents_of_their_routes(node, live):
    assert (live.ready["node"], live.ready["has_quorum"]) == ("n1", True)
    for topic in ("apps", "domains", "secrets", "tokens"):
        assert live.data(live.subscribe(topic)) == node.client.get(f"/v1/{topic}")
    assert live.data(live.subscribe("status")).keys() == node.status().keys()


@pytest.mark.nightly
def test_a_change_sends_the_document_and_an_age_sends_only_gauges(node, live):
    nodes, status = live.subscribe("nodes"), live.subscribe("status")
    assert live.data(nodes)["nodes"][0]["labels"] == {}
    uptime_s = live.data(status)["node"]["uptime_s"]
    node.client.post("/v1/nodes/n1/labels", {"labels": ["rack=7"]})
    live.data(nodes, lambda data: data["nodes"][0]["labels"] == {"rack": "7"})
    gauges = live.until(status, lambda message: message["type"] == "gauges")
    assert gauges["values"]["node.uptime_s"] > uptime_s
    assert live.next() == {"type": "heartbeat", "has_quorum": True}


def test_subscriptions_to_a_missing_app_recover_when_it_is_deployed(node, live):
    app, logs, events = live.subscribe("app", name="late"), live.subscribe("logs", app="late"), live.subscribe("events")
    assert live.problem(app)["title"] == live.problem(logs)["title"] == "app 'late' not found"
    past = live.data(events)
    assert past["reset"] and past["events"]

    deploy_talker(node, "late")
    live.data(app, lambda data: data["healthy"] == 1)
    news = live.data(events)
    assert (news["reset"], news["events"][0]["sequence"]) == (False, past["events"][-1]["sequence"] + 1)
    say(node, "late", "<b>\x1b[31m")
    assert texts(live.lines(logs, lambda lines: len(texts(lines)) == 2)) == ["listening", "<b>\\x1b[31m 0"]

    tail = live.data(live.subscribe("logs", app="late", lines=1))
    assert (tail["reset"], texts(tail["lines"]), tail["dropped"]) == (True, ["<b>\\x1b[31m 0"], 0)
    assert "has no replica" in live.problem(live.subscribe("logs", app="late", replica="late-99"))["title"]

    node.client.delete("/v1/apps/late")
    assert live.problem(app)["status"] == live.problem(logs)["status"] == 404


def test_metrics_stream_one_value_per_series(live):
    metrics = live.subscribe("metrics", name="daemon_memory_bytes", by="node")
    first, second = live.data(metrics), live.data(metrics)
    assert second["start_s"] > first["start_s"]
    assert [len(series["values"]) for series in second["series"]] == [1]


def test_a_bad_subscription_fails_alone(node):
    with Live(node, new_token(node, "read")["token"]) as live:
        for topic, params, expected in [
            ("tokens", {}, "permission denied"),
            ("weather", {}, "unknown topic 'weather'"),
            ("app", {}, "required field 'name' is missing"),
            ("app", {"name": ["web"]}, "must be of type string"),
            ("nodes", {"colour": "red"}, "unknown field 'colour'"),
            ("metrics", {"name": "weather"}, "weather"),
            ("metrics", {"name": "daemon_memory_bytes", "node": "n9"}, "node 'n9' not found"),
            ("logs", {"app": "../web"}, "not found"),
            ("logs", {"app": "web", "lines": 10_001}, "lines must be a number from 1 to 10000"),
        ]:
            assert expected in live.problem(live.subscribe(topic, **params))["title"]
        assert live.data(live.subscribe("nodes"))["nodes"][0]["name"] == "n1"


def test_subscriptions_are_limited_and_unsubscribing_makes_room(live):
    for _ in range(TOPIC_SUBSCRIPTIONS_MAX["logs"]):
        assert live.problem(live.subscribe("logs", app="absent"))["status"] == 404
    assert live.problem(live.subscribe("logs", app="absent"))["code"] == "limit.streams"
    for _ in range(SUBSCRIPTIONS_MAX - TOPIC_SUBSCRIPTIONS_MAX["logs"]):
        live.data(last := live.subscribe("tokens"))
    assert live.problem(live.subscribe("tokens"))["code"] == "limit.streams"
    live.send(type="unsubscribe", id=last)
    assert live.data(live.subscribe("tokens"))["tokens"]


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ('{"type": "auth", "token": "fct_wrong"}', "token"),
        ('{"type": "subscribe", "id": 1, "topic": "status"}', "the first message must be of type auth"),
        ('{"type": "auth"}', "required field 'token' is missing"),
        ('{"type": []}', "must be a JSON object with a type"),
        ("[" * 4000, "not valid JSON"),
        (b"\x00", "must be text"),
        (" " * (MESSAGE_BYTES_MAX + 1), "too large"),
    ],
    ids=["wrong-token", "no-auth", "no-token", "no-type", "nested", "binary", "large"],
)
def test_a_bad_first_message_closes_the_socket(node, message, expected):
    with Live(node) as live:
        live.socket.send(message)
        assert expected in live.next()["problem"]["title"]
        assert_closed(live)


def test_silent_sockets_are_limited_and_lock_nobody_out(node):
    token = new_token(node, "read")["token"]
    with ExitStack() as stack:
        silent = [stack.enter_context(Live(node)) for _ in range(UNAUTHENTICATED_MAX)]
        with Live(node, token) as live:
            assert live.data(live.subscribe("nodes"))
        assert silent[0].problem()["code"] == "limit.streams"


@pytest.mark.nightly
def test_a_socket_without_a_token_is_closed(node):
    with Live(node) as live:
        assert "arrive within 5 s" in live.problem()["title"]
        assert_closed(live)


def test_a_new_token_takes_over_and_its_revocation_closes_the_idle_socket(node):
    first, second = new_token(node, "admin"), new_token(node, "read")
    with Live(node, first["token"]) as live:
        tokens, nodes = live.subscribe("tokens"), live.subscribe("nodes")
        live.data(tokens)
        live.send(type="auth", token=second["token"])
        assert live.problem(tokens)["code"] == "scope"
        node.client.delete(f"/v1/tokens/{first['id']}")
        node.client.post("/v1/nodes/n1/labels", {"labels": ["rack=8"]})
        live.data(nodes, lambda data: data["nodes"][0]["labels"] == {"rack": "8"})

        live.send(type="unsubscribe", id=nodes)
        node.client.delete(f"/v1/tokens/{second['id']}")
        assert live.problem()["code"] == "token"
        assert_closed(live)


@pytest.mark.nightly
def test_an_expired_token_closes_the_idle_socket(node):
    with Live(node, new_token(node, "read", life_ms=5_000)["token"]) as live:
        assert live.problem()["code"] == "token"
        assert_closed(live)


@pytest.mark.nightly
def test_a_long_tail_arrives_whole_and_a_slow_client_loses_counted_lines(node, live):
    deploy_talker(node, "flood")
    say(node, "flood", "x" * 120, 10_000)
    wait_until("all is logged", lambda: "9999" in node.run("apps", "logs", "flood", "--lines", "1").out)
    logs = live.subscribe("logs", app="flood", lines=10_000)
    tail = live.lines(logs, lambda lines: len(lines) >= 10_000)
    assert texts(tail) == [f"{'x' * 120} {number}" for number in range(10_000)]

    with Live(node, new_token(node, "read")["token"]) as fast:
        fast_logs = fast.subscribe("logs", app="flood", lines=1)
        fast.data(fast_logs)
        say(node, "flood", "y" * 1000, 16_000)
        fast.data(fast_logs, lambda batch: batch["lines"][-1]["text"].endswith(" 15999"))
    batches = []
    live.data(logs, lambda batch: batches.append(batch) or batch["lines"][-1]["text"].endswith(" 15999"))
    dropped = sum(batch["dropped"] for batch in batches)
    assert dropped > 0
    assert dropped + sum(len(batch["lines"]) for batch in batches) == 16_000


@pytest.mark.nightly
def test_logs_include_nodes_that_join_or_return_and_repeat_no_line(mesh, node, live):
    def listening(lines):
        return {line["node"] for line in lines if line["text"] == "listening"}

    deploy_talker(node, "wide")
    logs = live.subscribe("logs", app="wide")
    seen = live.lines(logs, listening)
    second, _ = mesh.add(), mesh.add()
    mesh.wait_voters()
    wait_until("the leader knows that all take apps", lambda: mesh.alive(mesh.leader()) == 3)
    node.client.post("/v1/apps/wide/scale", {"replicas": 3})
    wait_until("each has a replica", lambda: all(each["replicas"] for each in node.client.get("/v1/nodes")["nodes"]))
    seen += live.lines(logs, lambda lines: listening(lines) == {"n2", "n3"})

    wait_until("all are healthy", lambda: node.client.get("/v1/apps/wide")["healthy"] == 3)
    for number in range(20):
        say(mesh.nodes[number % 3], "wide", f"before-{number}")
        seen += live.lines(logs, texts)  # a line gets its time when the node reads it
    merged = live.data(live.subscribe("logs", app="wide", lines=20))["lines"]
    assert texts(merged) == [f"before-{number} 0" for number in range(20)]
    assert len({line["node"] for line in merged}) > 1

    second.kill_daemon()
    assert second.up().status == 0
    after = []
    while "n2" not in {line["node"] for line in after if line["text"].startswith("after")}:
        say(second, "wide", marker := f"after-{len(after)}")
        after += live.lines(logs, lambda lines: f"{marker} 0" in texts(lines))
    logged = [(line["replica"], line["text"]) for line in seen + after if line["stream"] == "stdout"]
    assert len(logged) == len(set(logged))
