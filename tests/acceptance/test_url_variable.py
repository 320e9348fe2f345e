"""`url_variable` on real nodes: each change of an app's URL restarts it once, and nothing else does."""

from __future__ import annotations

import pytest

from tests.e2e.cluster import cluster, wait_until
from tests.e2e.own_url import deploy, replicas, url_events, wait_for_url
from tests.e2e.pebble import needs_pebble, pebble, wait_for_certificate

pytestmark = [pytest.mark.nightly, pytest.mark.deadline(900), needs_pebble]

WIKI, OTHER = "wiki.example.com", "another.example.com"
COMMANDS = """
build: date +%N > built; test -z "$PUBLIC_URL"
release_command: test -n "$PUBLIC_URL"
"""


@pytest.fixture(scope="module")
def ca(tmp_path_factory):
    with pebble(tmp_path_factory.mktemp("ca")) as authority:
        yield authority


def succeed(node, *words, stdin=""):
    done = node.run(*words, stdin=stdin)
    assert done.status == 0, done.err
    return done


def start_again(node, *flags):
    node.kill_daemon()
    assert (done := node.up(*flags)).status == 0, done.err


def test_an_adopted_replica_follows_the_settings_of_its_node(ca, tmp_path):
    with cluster(tmp_path / "mesh") as mesh:
        mesh.environment.update(ca.environment)
        node = mesh.add(*ca.flags(1, https=False))
        deploy(node, tmp_path, "wiki", COMMANDS)
        deploy(node, tmp_path, "fixed", "env: {PUBLIC_URL: http://from.env}")
        succeed(node, "secrets", "set", "PUBLIC_URL", "--app", "hidden", stdin="http://from.secret")
        deploy(node, tmp_path, "hidden")
        wait_for_url(node, "wiki", f"http://wiki.localhost:{ca.http_port}")
        built = succeed(node, "apps", "exec", "wiki", "--", "cat", "built").out

        start_again(node, "--domain-suffix", "example.com")
        wait_for_url(node, "wiki", f"http://{WIKI}:{ca.http_port}")
        for name in ("wiki", "fixed", "hidden"):
            ca.point(f"{name}.example.com", 1)
        start_again(node, *ca.flags(1))
        url = f"https://{WIKI}:{ca.https_port}"
        assert wait_for_url(node, "wiki", url) == ["wiki-3"]
        assert node.client.get("/v1/apps/wiki")["urls"][0] == f"{url}/"
        seen = succeed(node, "apps", "exec", "wiki", "--", "sh", "-c", "cat built; echo $PUBLIC_URL").out
        assert seen == f"{built}{url}\n"
        assert wait_for_url(node, "fixed", "http://from.env") == ["fixed-1"]
        assert wait_for_url(node, "hidden", "http://from.secret") == ["hidden-1"]

        succeed(node, "apps", "set", "wiki", "url_variable=ROOT_URL", "release_command=true")
        assert succeed(node, "apps", "exec", "wiki", "--", "printenv", "ROOT_URL").out == f"{url}\n"


def test_a_new_domain_restarts_the_replicas_of_three_nodes_once_and_a_new_leader_never(ca, tmp_path):
    with cluster(tmp_path / "mesh") as mesh:
        mesh.environment.update(ca.environment)
        nodes = [mesh.add(*ca.flags(number)) for number in (1, 2, 3)]
        mesh.settle()
        deploy(nodes[0], tmp_path, "wiki", "replicas: 3\nspread: node")
        ca.point(WIKI, 2)
        ca.point(OTHER, 2)
        added = succeed(nodes[0], "domains", "add", WIKI, "--app", "wiki")
        assert "wiki restarts" in added.err
        url = f"https://{WIKI}:{ca.https_port}"
        wait_for_url(nodes[0], "wiki", url, 3)
        wait_until("all replicas are new", lambda: replicas(nodes[0], "wiki") == ["wiki-4", "wiki-5", "wiki-6"])
        assert [each for node in nodes for each in url_events(node, "wiki")] == [url]

        assert f"wiki keeps {url}" in succeed(nodes[0], "domains", "add", OTHER, "--app", "wiki").err
        wait_for_certificate(nodes[0], OTHER)
        start_again(mesh.leader())
        mesh.settle()
        assert "wiki restarts" in succeed(nodes[0], "domains", "remove", WIKI).err
        wait_for_url(nodes[0], "wiki", other := f"https://{OTHER}:{ca.https_port}", 3)
        causes = [each for node in nodes for each in url_events(node, "wiki")]
        assert sorted(causes) in ([other, url], [other])  # the restarted daemon may have had the first event
