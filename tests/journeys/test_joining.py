"""Forming a mesh, and who is let in: invite tokens for nodes, and API tokens for clients."""

from __future__ import annotations

import time

from tests.e2e.cluster import Cluster, freecloud, wait_until
from tests.e2e.sample_app import worked

REFUSED, UNREACHABLE = 4, 5


def test_three_nodes_list_each_other_and_follow_one_leader(mesh: Cluster) -> None:
    first, _, third = mesh.nodes
    listed = third.run("nodes", "list", "--json").json["nodes"]
    assert sorted((each["name"], each["state"]) for each in listed) == [(name, "alive") for name in ("n1", "n2", "n3")]
    quorum = first.run("status", "--json").json["quorum"]
    assert quorum["has_quorum"] and sorted(quorum["voters"]) == ["n1", "n2", "n3"]
    assert quorum["leader"] in quorum["voters"]
    for node in mesh.nodes:
        assert {port for _, port in node.listens()} == {int(each.split(":")[1]) for each in node.addresses.values()}


def test_an_invite_admits_one_node_and_is_then_used_up(new_mesh: Cluster) -> None:
    first = new_mesh.add()
    token = worked(first.run("invite")).strip()
    worked(new_mesh.new_node("invited").join(token))
    again = new_mesh.new_node("uninvited").join(token)
    assert (again.status, "used up" in again.err) == (REFUSED, True), again.err
    assert sorted(each["name"] for each in first.client.get("/v1/nodes")["nodes"]) == ["invited", "n1"]


def test_an_expired_or_damaged_invite_is_refused(mesh: Cluster) -> None:
    expired = mesh.token(expires="1s")
    past = time.monotonic() + 1.5  # the leader's clock decides, and it is this machine's
    token = mesh.token()
    middle = len(token) // 2
    altered = token[:middle] + ("a" if token[middle] != "a" else "b") + token[middle + 1 :]
    joiner = mesh.new_node("refused")
    assert joiner.join(altered).status == joiner.join(token[:-8]).status == REFUSED
    wait_until("the token has expired", lambda: time.monotonic() > past)
    done = joiner.join(expired)
    assert (done.status, "expired" in done.err) == (REFUSED, True), done.err
    assert len(mesh.nodes[0].client.get("/v1/nodes")["nodes"]) == 3


def test_a_node_cannot_join_a_second_mesh_or_one_that_is_down(mesh: Cluster, new_mesh: Cluster) -> None:
    stranger = new_mesh.add()
    token = new_mesh.token()
    stranger.destroy()
    done = stranger.join(mesh.token())
    assert (done.status, done.err.count("\n"), "another mesh" in done.err) == (REFUSED, 1, True), done.err
    assert new_mesh.new_node("late").join(token).status == UNREACHABLE


def test_an_api_token_works_over_tcp_within_its_scope_until_it_is_revoked(mesh: Cluster) -> None:
    node = mesh.nodes[0]
    token = node.run("auth", "tokens", "create", "laptop", "--scope", "read", "--json").json["token"]
    remote = mesh.environment | {"FREECLOUD_NODE": f"http://{node.addresses['http']}", "FREECLOUD_TOKEN": token}
    assert freecloud("status", "--json", extra=remote).json["node"]["name"] == "n1"
    assert freecloud("invite", extra=remote).status == REFUSED
    worked(node.run("auth", "tokens", "revoke", "laptop"))
    assert freecloud("status", extra=remote).status == REFUSED
