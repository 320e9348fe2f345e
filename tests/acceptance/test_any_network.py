"""One mesh across every kind of network, with a single gateway behind nginx."""

from __future__ import annotations

import random
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from itertools import combinations
from pathlib import Path

import pytest

from tests.e2e.cluster import wait_until
from tests.e2e.edges import Edge
from tests.e2e.internet import Internet, Node, internet, missing

MISSING = missing()
pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(MISSING), reason=f"the test internet: {MISSING}")]

SITES = {"home-a": "cone", "home-b": "cone", "mobile": "symmetric", "no-udp": "no-udp", "office": "proxy-only"}

MANIFEST = """
name: web
command: sh -c 'echo started on $FREECLOUD_NODE; exec python3 -m http.server $PORT --bind 127.0.0.1'
public: true
constraints: {{site: {site}}}
"""


@dataclass
class Mesh:
    net: Internet
    edge: Edge
    nodes: dict[str, Node]

    def transports(self) -> dict[tuple[str, str], str]:
        links = self.nodes["gateway"].client.get("/v1/links")["links"]
        return {(link["node"], link["peer"]): link["transport"] for link in links}

    def run(self, name: str, *words: str) -> str:
        done = self.nodes[name].run(*words)
        assert done.status == 0, done.err
        return done.out


@pytest.fixture(scope="module")
def mesh() -> Iterator[Mesh]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    try:
        with internet(folder) as net:
            gateway = net.node(net.machine("open"), "gateway")
            edge = net.edge(gateway.machine)
            done = gateway.up("--public-url", edge.url, "--listen", f"{gateway.machine.address}:6700")
            assert done.status == 0, done.err
            nodes, token = {"gateway": gateway}, net.cluster.token(uses=len(SITES))
            for name, kind in SITES.items():
                node = nodes[name] = net.node(net.machine(kind), name)
                listen = ("--listen", f"{node.machine.address}:6700") if kind == "no-udp" else ()
                done = node.join(token, "--stun", net.stun, "--label", f"site={name}", *listen)
                assert done.status == 0, done.err
            wait_until("all see all", lambda: all(net.cluster.alive(node) == len(nodes) for node in nodes.values()))
            yield Mesh(net, edge, nodes)
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def test_every_pair_connects_by_the_best_transport(mesh):
    expected = dict.fromkeys(combinations(sorted(mesh.nodes), 2), "relay")
    for pair in expected:
        if {"gateway", "no-udp"} & set(pair) and "office" not in pair:
            expected[pair] = "tcp"
    expected |= {("gateway", "office"): "websocket", ("home-a", "home-b"): "webrtc"}

    def settled():
        assert mesh.transports() == expected
        return True

    wait_until("the expected transports", settled)


def test_the_commands_show_the_transport_and_why_it_is_not_better(mesh):
    def lists_the_links():
        rows = {line.split()[0]: line for line in mesh.run("office", "nodes", "list").splitlines()}
        assert mesh.edge.url in rows["gateway"] and "websocket, " in rows["gateway"], rows
        assert "relay via gateway, " in rows["home-a"] and rows["home-a"].endswith(" ms"), rows
        assert "indirect" not in "".join(rows.values()), rows
        return True

    wait_until("a relayed link", lambda: mesh.transports().get(("home-a", "office")) == "relay")
    wait_until("the links are listed with their first round-trip times", lists_the_links)
    why = mesh.run("office", "nodes", "why", "home-a")
    assert "relay via gateway" in why and "no tcp from office" in why and "no webrtc from" in why
    unused = mesh.nodes["office"].client.get("/v1/nodes/gateway/why")["unused"]
    assert [(reason["transport"], reason["node"]) for reason in unused] == [("tcp", "office"), ("tcp", "gateway")]


@pytest.mark.parametrize("site", ["home-a", pytest.param("office", marks=pytest.mark.nightly)])
def test_a_node_with_only_https_deploys_and_reads_logs_and_runs_commands(mesh, site, tmp_path):
    (tmp_path / "app.yaml").write_text(MANIFEST.format(site=site))
    (tmp_path / "index.html").write_text(f"hello from {site}")
    mesh.run("office", "deploy", "--manifest", str(tmp_path / "app.yaml"))
    page = f"hello from {site}".encode()
    wait_until("the office's ingress serves it", lambda: mesh.nodes["office"].get("web")[2] == page)
    visitor = mesh.nodes["mobile"].machine
    wait_until("the gateway serves it", lambda: visitor.fetch(f"{mesh.edge.url}/apps/web/")[2] == page)
    assert f"started on {site}" in mesh.run("office", "apps", "logs", "web")
    assert mesh.run("office", "apps", "exec", "web", "-n", "--", "printenv", "FREECLOUD_NODE") == f"{site}\n"


def test_a_node_with_only_https_writes_rows_and_files(mesh, tmp_path):
    mesh.run("office", "db", "query", "CREATE TABLE notes (text text); INSERT INTO notes VALUES ('from the office')")
    assert "from the office" in mesh.run("mobile", "db", "query", "SELECT text FROM notes")
    content = random.Random(1).randbytes(3 << 20)
    (tmp_path / "photo.bin").write_bytes(content)
    mesh.run("office", "storage", "upload", str(tmp_path / "photo.bin"))
    mesh.run("home-b", "storage", "download", "photo.bin", "--to", str(tmp_path / "copy"))
    assert (tmp_path / "copy" / "photo.bin").read_bytes() == content


@pytest.mark.nightly
def test_following_logs_resumes_after_the_edge_restarts(mesh, tmp_path):
    command = "sh -c 'i=0; while :; do i=$((i+1)); echo count $i; sleep 0.1; done'"
    (tmp_path / "app.yaml").write_text(
        f"name: counter\nkind: worker\ncommand: {command}\nconstraints: {{site: office}}\n"
    )
    mesh.run("gateway", "deploy", "--manifest", str(tmp_path / "app.yaml"))
    counts, notices = [], []
    with closing(mesh.nodes["gateway"].client.lines("GET", "/v1/apps/counter/logs?follow=true&lines=1")) as lines:
        for line in lines:
            if line["text"].startswith("count "):
                counts.append(int(line["text"].split()[1]))
            elif "cannot get logs" in line["text"]:
                notices.append(line["node"])
                mesh.edge.start()
            if len(counts) == 5 and not notices:
                mesh.edge.stop()
            if notices and len(counts) >= 100:
                break
    assert (notices, counts) == (["office"], list(range(counts[0], counts[0] + 100)))
