"""Metrics on a real mesh: the query route, Prometheus, `freecloud top`, and nodes that cannot respond."""

from __future__ import annotations

import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest
from prometheus_client.parser import text_string_to_metric_families

from daemon.monitoring.metrics.query import NAMES
from mesh.errors import MissingError, UsageError
from tests.e2e.cluster import Cluster, Daemon, cluster, freecloud, wait_until
from tests.e2e.terminal import in_terminal
from tests.tools.schema_check import misfits_printed

MANIFEST = "name: web\ncommand: python3 -m http.server $PORT\nreplicas: 2\nspread: node\n"
DOCS = Path(__file__).parents[2] / "docs/guides/metrics.md"

needs_prometheus = pytest.mark.skipif(not shutil.which("promtool"), reason="Prometheus is not installed")


@contextmanager
def empty_mesh() -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="fc-", dir="/tmp") as folder, cluster(Path(folder)) as made:
        yield made


def deploy(mesh: Cluster, manifest: str = MANIFEST) -> None:
    source = Path(tempfile.mkdtemp(dir=mesh.folder))
    (source / "app.yaml").write_text(manifest)
    done = mesh.nodes[0].run("deploy", str(source))
    assert done.status == 0, done.err


@pytest.fixture(scope="module")
def mesh() -> Iterator[Cluster]:
    with empty_mesh() as made:
        made.start(2)
        deploy(made)
        wait_until("both nodes serve the app", lambda: all(node.get("web")[0] == 200 for node in made.nodes))
        yield made


@pytest.fixture
def own_mesh() -> Iterator[Cluster]:
    with empty_mesh() as made:
        yield made


@pytest.fixture(scope="module")
def token(mesh: Cluster) -> str:
    made = mesh.nodes[0].client.post("/v1/tokens", {"name": "metrics", "scopes": ["read"], "life_ms": 3_600_000})
    return str(made["token"])


def query(node: Daemon, /, **parameters: object) -> dict[tuple[str, ...], list[float | None]]:
    """Return the values of each series by its name and the labels that it has."""
    found = node.client.get("/v1/metrics", **parameters)["series"]
    labels = ("name", "node", "app", "replica", "code")
    return {tuple(each[label] for label in labels if each[label]): each["values"] for each in found}


def scrape(node: Daemon) -> str:
    return b"".join(node.client.content("GET", "/metrics")).decode()


def total(node: Daemon, name: str, **labels: str) -> float:
    samples = [sample for family in text_string_to_metric_families(scrape(node)) for sample in family.samples]
    return sum(each.value for each in samples if each.name == name and labels.items() <= each.labels.items())


def test_a_query_returns_every_metric_and_groups_by_label(mesh: Cluster) -> None:
    first, second = mesh.nodes
    assert (second.get("web")[0], second.get("web", "/missing")[0]) == (200, 404)

    def all_measured() -> bool:
        return {key for key, values in query(first, since="5m").items() if set(values) != {None}} == {
            (name,)
            for name in NAMES
            if not name.startswith("node_data_disk_")  # these nodes have none
        }

    wait_until("every metric has a value", all_measured)

    def codes() -> set[str]:
        found = query(first, name="requests_per_second", app="web", node="n2", by="code", since="5m")
        return {key[1] for key, values in found.items() if any(values)}

    # A query misses the row that a node is writing at that moment.
    wait_until("both requests are in the history", lambda: codes() >= {"2xx", "4xx"})

    def memory_by_node() -> dict[str, float | None]:
        found = query(first, name="app_memory_bytes", by="node,app,replica", current=1)
        return {key[1]: values[0] for key, values in found.items()}

    wait_until("both replicas are measured", lambda: set(memory_by_node()) == {"n1", "n2"})
    assert all(value and 2 << 20 < value < 100 << 20 for value in memory_by_node().values())
    longest = first.client.get("/v1/metrics", name="has_quorum", since="48h")
    assert longest["step_s"] % 10 == 0
    assert longest["series"][0]["values"][0] is None
    assert longest["series"][0]["values"][-1] > 0


def test_invalid_queries_name_their_cause(mesh: Cluster) -> None:
    client = mesh.nodes[0].client
    with pytest.raises(UsageError, match="unknown metric 'cpu'"):
        client.get("/v1/metrics", name="cpu")
    with pytest.raises(UsageError, match="cannot be combined"):
        client.get("/v1/metrics", current=1, since="1h")
    with pytest.raises(MissingError, match="n9"):
        client.get("/v1/metrics", node="n9")


def test_requests_statements_and_file_bytes_are_counted_exactly(mesh: Cluster, tmp_path: Path) -> None:
    node = mesh.nodes[0]
    counters = ("requests_total", "request_duration_seconds_count", "file_written_bytes_total", "file_read_bytes_total")
    before = [total(node, f"freecloud_{name}") for name in counters]
    for number in range(10):
        assert (node.get("web")[0], node.get(f"unknown{number}")[0]) == (200, 404)
    (tmp_path / "file").write_text(os.urandom(50_000).hex())
    assert node.run("storage", "upload", str(tmp_path / "file")).status == 0
    assert len(node.run("storage", "cat", "file").out) == 100_000
    after = [total(node, f"freecloud_{name}") for name in counters]
    assert [new - old for old, new in zip(before, after, strict=True)] == [20, 20, 100_000, 100_000]
    assert "unknown" not in scrape(node)
    wait_until("the chunk is counted", lambda: total(node, "freecloud_file_stored_bytes") >= 50_000)

    with psycopg.connect(node.run("db", "url").out.strip(), autocommit=True) as connection:
        statements = total(node, "freecloud_sql_statements_total")
        connection.execute("CREATE TABLE counted (id int PRIMARY KEY); SELECT 1")
        for number in range(20):  # often enough to reach the fast path for prepared statements
            connection.execute("INSERT INTO counted VALUES (%s)", (number,), prepare=True)
            connection.execute("SELECT id FROM counted WHERE id = %s", (number,), prepare=True)
        assert total(node, "freecloud_sql_statements_total") == statements + 42


@needs_prometheus
def test_promtool_accepts_a_scrape(mesh: Cluster) -> None:
    text = scrape(mesh.nodes[0])
    assert 'freecloud_app_cpu_seconds_total{app="web",node="n1",replica="web-' in text
    done = subprocess.run(["promtool", "check", "metrics"], input=text, capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


def test_both_routes_need_a_token(mesh: Cluster) -> None:
    for path in ("/metrics", "/v1/metrics"):
        with pytest.raises(urllib.error.HTTPError, match="401") as raised:
            fetch(f"http://{mesh.nodes[0].addresses['http']}{path}")
        raised.value.close()


def fetch(url: str) -> Any:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=10) as response:
        return json.load(response)


@contextmanager
def prometheus(folder: Path, target: str, token: str, more: str = "") -> Iterator[Callable[[str], float]]:
    """Run Prometheus with the manual's configuration until it has scraped; yield a function that evaluates PromQL."""
    documented = DOCS.read_text().partition("```yaml\n")[2].partition("```")[0]
    assert "127.0.0.1:6780" in documented
    config = documented.replace("127.0.0.1:6780", target)
    (folder / "prometheus.yml").write_text("global: {scrape_interval: 1s}\n" + config + more)
    (folder / "freecloud.token").write_text(token + "\n")
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]

    def value(expression: str) -> float:
        results = fetch(f"http://{address}/api/v1/query?{urllib.parse.urlencode({'query': expression})}")
        return sum(float(each["value"][1]) for each in results["data"]["result"])

    with subprocess.Popen(["prometheus", *flags, "--log.level=warn"], cwd=folder) as process:
        try:
            wait_until("Prometheus has scraped the node", lambda: value('up{job="freecloud"}') == 1)
            yield value
        finally:
            process.kill()


@needs_prometheus
def test_prometheus_scrapes_a_node_with_the_documented_configuration(mesh: Cluster, token: str, tmp_path: Path) -> None:
    with prometheus(tmp_path, mesh.nodes[0].addresses["http"], token) as value:
        assert value('freecloud_requests_total{node="n1",app="web",code="2xx"}') >= 1
        assert value("histogram_quantile(0.5, sum by (le) (freecloud_request_duration_seconds_bucket))") > 0


@needs_prometheus
@pytest.mark.nightly
def test_prometheus_scrapes_over_tls_with_the_self_signed_certificate(own_mesh: Cluster, tmp_path: Path) -> None:
    (node,) = own_mesh.start(1, "--http", "0.0.0.0:0", "--names", "cloud.test")
    token = node.run("auth", "tokens", "create", "prometheus", "--scope", "read").out
    shutil.copy(node.home / "api-cert.pem", tmp_path)
    more = "    scheme: https\n    tls_config: {ca_file: api-cert.pem}\n"
    with prometheus(tmp_path, node.addresses["http"].replace("0.0.0.0", "127.0.0.1"), token, more) as value:
        assert value("freecloud_has_quorum") == 1


def test_top_prints_one_snapshot_into_a_pipe_and_works_remotely(mesh: Cluster, token: str) -> None:
    first, second = mesh.nodes
    lines = [line.split() for line in first.run("top", "--sort", "name").out.splitlines() if line]
    assert [line[0] for line in lines] == ["NODE", "n1", "n2", "APP", "web", "web-1", "web-2"]
    assert all(line[2].endswith("%") for line in lines if line[0].islower())

    assert second.get("web")[0] == 200
    remote = {"FREECLOUD_NODE": f"http://{first.addresses['http']}", "FREECLOUD_TOKEN": token}

    def snapshot() -> str:
        printed = freecloud("top", "--json", extra=remote).out
        return printed if json.loads(printed)["has_quorum"] else ""

    printed = wait_until("a snapshot outside an election", snapshot)
    assert not misfits_printed("top", printed)
    top = json.loads(printed)
    (app,) = top["apps"]
    assert app["memory_bytes"] == sum(replica["memory_bytes"] for replica in app["replicas"]) > 0
    assert top["silent"] == []


def test_top_refreshes_on_a_terminal_until_q(mesh: Cluster) -> None:
    shown = in_terminal("top", home=mesh.nodes[0].home, prompt="web-", typed="q")
    assert shown.status == 0
    assert shown.raw.startswith("\x1b[?1049h")
    assert shown.raw.endswith("\x1b[?1049l")
    assert "2 nodes, 1 app" in shown.raw


def test_a_dead_node_is_silent_and_the_others_still_respond(mesh: Cluster) -> None:
    first, second = mesh.nodes
    second.kill_daemon()
    try:
        found = first.client.get("/v1/metrics", name="daemon_memory_bytes", by="node", since="1m")
        assert found["silent"] == ["n2"]
        assert [(each["node"], any(each["values"])) for each in found["series"]] == [("n1", True), ("n2", False)]
    finally:
        assert second.up().status == 0
    wait_until("n2 responds again", lambda: first.client.get("/v1/metrics", current=1)["silent"] == [])
    wait_until("its adopted replica is measured", lambda: total(second, "freecloud_app_memory_bytes", app="web"))


@pytest.mark.nightly
def test_a_node_that_was_down_leaves_a_gap(own_mesh: Cluster) -> None:
    first, second = own_mesh.start(2)
    assert first.run("nodes", "main", "--wait-for-both").status == 0
    wait_until("n2 has written a row", lambda: any(path.stat().st_size for path in second.home.glob("metrics/*")))
    second.kill_daemon()
    killed_s = time.time()
    wait_until("a whole step has passed", lambda: time.time() > killed_s + 25)
    done = first.run("top")
    assert (done.status, "no figures from n2" in done.err, "no quorum" in done.err) == (0, True, True)
    assert second.up().status == 0

    def has_gap() -> bool:
        values = query(first, name="node_cpu_percent", node="n2", since="5m")["node_cpu_percent",]
        return " " in "".join(" " if value is None else "x" for value in values).strip()

    wait_until("there are values before and after a gap", has_gap)


@pytest.mark.nightly
def test_hung_and_untrusted_nodes_do_not_break_a_query(own_mesh: Cluster) -> None:
    _, new, hung = own_mesh.start(3)
    untrusted = Daemon("outside", own_mesh.folder / "outside")
    own_mesh.nodes.append(untrusted)
    assert untrusted.join(new.run("invite", "--untrusted").out.strip()).status == 0
    wait_until("no node is silent", lambda: new.client.get("/v1/metrics")["silent"] == [])
    assert query(new, node="outside", name="has_quorum", current=1) == {("has_quorum",): [None]}

    hung.signal_daemon(signal.SIGSTOP)
    top = new.run("top", "--json", "--sort", "name").json
    assert top["silent"] == ["n3"]
    assert [node["name"] for node in top["nodes"] if node["cpu_percent"] is not None] == ["n1", "n2"]


@pytest.mark.nightly
def test_an_app_has_its_own_statements_and_its_series_go_with_it(own_mesh: Cluster) -> None:
    (own_mesh.folder / "n1").mkdir()
    (own_mesh.folder / "n1" / "freecloud.toml").write_text("[limits]\nsql_idle_s = 1\n")
    (node,) = own_mesh.start(1)
    deploy(own_mesh, "name: web\ncommand: python3 -m http.server $PORT\ndatabase: true\n")
    url = node.run("apps", "exec", "web", "--", "sh", "-c", "echo $DATABASE_URL").out.strip()
    for _ in range(2):
        with psycopg.connect(url, autocommit=True) as connection:
            connection.execute("SELECT 1; SELECT 2; SELECT 3")
        wait_until("the database process has exited", lambda: not node.status()["database"]["running"])
    assert node.get("web")[0] == 200
    assert total(node, "freecloud_sql_statements_total", app="web") == 6
    assert node.run("apps", "remove", "web").status == 0
    wait_until("the app's series are gone", lambda: '"web"' not in scrape(node))
    assert any(query(node, name="requests_per_second", app="web", since="5m")["requests_per_second",])
