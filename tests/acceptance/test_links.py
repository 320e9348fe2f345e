"""`freecloud nodes links`: each node's links, collected through any node."""

import shutil
import signal
import tempfile
from pathlib import Path

import pytest

from tests.e2e.cluster import cluster, wait_until
from tests.e2e.namespaces import missing, network_cluster

pytestmark = pytest.mark.nightly

ALL_DIRECT = {("n1", "n2"): False, ("n1", "n3"): False, ("n2", "n3"): False}


@pytest.fixture
def folder():
    made = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    yield made
    shutil.rmtree(made, ignore_errors=True)


def links(node, **query):
    return node.client.get("/v1/links", **query)


def relayed(answer):
    return {(link["node"], link["peer"]): link["relayed"] for link in answer["links"]}


def test_links_of_other_nodes_are_listed_and_a_stalled_node_is_named(folder):
    with cluster(folder) as mesh:
        first, second, third = mesh.start(3)
        links(second)  # asking opens a link to each node
        wait_until("all pairs are linked", lambda: relayed(links(first)) == ALL_DIRECT)
        wait_until("all links are measured", lambda: all(link["rtt_ms"] for link in links(first)["links"]))
        of_third = first.run("nodes", "links", "n3", "--json").json
        assert (list(relayed(of_third)), of_third["reported"]) == ([("n1", "n3"), ("n2", "n3")], ["n3"])
        assert "node 'absent' not found" in first.run("nodes", "links", "absent").err

        third.signal_daemon(signal.SIGSTOP)
        done = first.run("nodes", "links")
        assert done.out.splitlines()[1].split()[:3] == ["n1", "n2", "direct"]
        assert "no response from n3" in done.err


@pytest.mark.root
@pytest.mark.skipif(bool(missing()), reason=f"needs network namespaces: {missing()}")
def test_a_link_across_a_cut_is_relayed(folder):
    with network_cluster(folder) as mesh:
        first, second, third = mesh.start(3)
        mesh.cut([second], [third])

        def is_relayed():
            links(second)  # a link is reopened only when it is needed
            return relayed(links(first)) == ALL_DIRECT | {("n2", "n3"): True}

        wait_until("n1 reports the relayed link", is_relayed)
