"""Sign-in, origins and `freecloud dashboard` against real daemons. Most tests use the browser tests' shared mesh."""

import http.client
import json
import sys
import time
from contextlib import closing

import pytest

from daemon.config.home import Home
from daemon.web.sign_ins import CODE_LIFE_S
from tests.e2e.cluster import WAIT_S, freecloud, wait_until
from tests.e2e.signing_client import SigningClient, new_code, origin_of, request, signed_in

BAD_PROOF = (403, "sign-in.proof")
ENDED = (403, "sign-in.ended")


def test_a_code_works_once_at_its_own_node_and_stays_out_of_logs(mesh):
    first, second, _ = mesh.nodes
    code, client = new_code(first), SigningClient(first)
    assert SigningClient(second).redeem(code, source="127.3.0.1").refusal == (403, "sign-in.code")
    granted = client.redeem(code).json
    assert (granted["temporary"], granted["expires_in_s"]) == (False, 900)
    assert granted["sign_in"] in first.client.get("/v1/tokens")["tokens"]
    assert (granted["sign_in"]["kind"], granted["sign_in"]["name"]) == ("browser", "Chrome on Linux")
    again = SigningClient(first).redeem(code, source="127.3.0.1").json
    assert again["title"] == "this sign-in link was already used"
    assert "freecloud dashboard" in again["hint"]
    written = Home(first.home).daemon_log.read_text() + json.dumps(list(first.client.lines("GET", "/v1/events")))
    assert code not in written
    assert client.token not in written


def test_an_access_token_and_a_signature_are_valid_at_one_node_only(mesh):
    first, second, third = mesh.nodes
    client = signed_in(first)
    assert request(first, "GET", "/v1/status", token=client.token).status == 200
    assert request(second, "GET", "/v1/status", token=client.token).refusal == (401, "token")

    proof = client.proof(second)
    assert client.renew(third, proof).refusal == BAD_PROOF
    token = client.renew(second, proof).json["access_token"]
    assert request(second, "GET", "/v1/session", token=token).json["id"] == client.id
    assert client.renew(second, proof).refusal == BAD_PROOF

    # The browser was given the third node's nonce by whatever answers at another address.
    for elsewhere in (first, second):
        relayed, host = client.proof(third, origin_of(elsewhere)), {"Host": elsewhere.addresses["http"]}
        assert client.renew(third, relayed, headers=host).refusal == BAD_PROOF
        assert client.renew(third, relayed | {"origin": origin_of(third)}).refusal == BAD_PROOF
        assert client.renew(third, relayed | {"home_node": third.status()["node"]["id"]}).refusal == ENDED


def test_only_the_registered_key_renews(mesh):
    node = mesh.nodes[0]
    client, other = signed_in(node), signed_in(node, "read")
    other.id = client.id
    assert other.renew(node).refusal == ENDED
    as_api_token = f"fct_{client.id}_{bytes(client.key.verify_key).hex()}_0"
    assert request(node, "GET", "/v1/status", token=as_api_token, source="127.3.0.2").status == 401
    other.id, other.home_node = "browser-00000000", "a-node-of-another-mesh"
    assert other.renew(node).refusal == (403, "sign-in.foreign")


def test_a_tunnels_address_is_accepted_by_the_node_behind_it_only(mesh):
    first, second, _ = mesh.nodes
    client = signed_in(first, origin="http://localhost:8000")
    assert client.renew(first, client.proof(first, client.origin)).status == 200
    assert client.renew(second, client.proof(second, client.origin)).refusal == BAD_PROOF


def test_scopes_are_enforced_and_any_browser_can_sign_itself_out(mesh):
    node = mesh.nodes[0]
    client = signed_in(node, "data")
    token = client.renew(node).json["access_token"]
    assert request(node, "GET", "/v1/nodes", token=token).status == 200
    for method, path in (("POST", "/v1/sign-in-links"), ("GET", "/v1/tokens"), ("DELETE", "/v1/apps/x")):
        assert request(node, method, path, token=token).refusal == (403, "scope")
    assert request(node, "DELETE", "/v1/session", token=token).json == {"id": client.id}
    assert request(node, "GET", "/v1/nodes", token=client.token).refusal == (401, "token")
    assert client.renew(node).refusal == ENDED


def test_revoking_ends_access_tokens_and_streams_at_other_nodes(mesh):
    first, second, _ = mesh.nodes
    client = signed_in(first)
    token = client.renew(second).json["access_token"]
    with closing(http.client.HTTPConnection(second.addresses["http"], timeout=WAIT_S)) as connection:
        connection.request("GET", "/v1/events?follow=1", headers={"Authorization": f"Bearer {token}"})
        stream = connection.getresponse()
        assert json.loads(stream.readline())["kind"]
        first.client.delete(f"/v1/tokens/{client.id}")
        wait_until("the token is refused", lambda: request(second, "GET", "/v1/nodes", token=token).status == 401)
        for on in (True, False):
            first.client.post("/v1/nodes/n3/drain", {"on": on})
        assert json.loads(stream.readlines()[-1])["problem"]["code"] == "token"
    assert client.renew(second).refusal == ENDED


def test_wrong_codes_are_throttled_and_lock_nobody_out(mesh):
    node, source = mesh.nodes[0], "127.3.0.3"
    client = SigningClient(node)
    refusals = [client.redeem("wrong", source=source).refusal for _ in range(12)]
    assert refusals[0] == (403, "sign-in.code")
    assert (429, "limit.auth-failures") in refusals
    assert client.redeem(new_code(node), source=source).status == 200
    assert request(node, "GET", "/v1/nodes", token=client.token + "0", source=source).status == 401
    assert client.renew(node, source=source).status == 200


def test_bad_input_is_refused_and_leaves_the_code_usable(mesh):
    node = mesh.nodes[0]
    code, client = new_code(node), SigningClient(node)
    for key in ("", "zz" * 32, "é" * 64, "00" * 15 + "  " + "00" * 16):
        body = {"code": code, "public_key": key, "origin": client.origin}
        assert request(node, "POST", "/v1/sign-in/redeem", body).refusal == (400, "usage")
    assert request(node, "POST", "/v1/sign-in/redeem", b" " * 4097).refusal == (413, "limit.body")
    assert client.redeem(code, headers={"Origin": "http://other.test"}).refusal == (403, "origin")
    assert client.redeem(code, headers={"Host": "other.test"}).refusal == (403, "host")
    assert client.redeem(code).status == 200
    for field in ("nonce", "signature", "public_key", "origin"):
        assert client.renew(node, client.proof(node) | {field: "é.1"}).status in (400, 403)
    for scopes in ([], ["root"]):
        assert request(node, "POST", "/v1/sign-in-links", {"scopes": scopes}, token=client.token).status == 400


def test_members_get_cors_and_apps_do_not(mesh):
    first, second, _ = mesh.nodes
    asking = {"Access-Control-Request-Method": "PUT", "Access-Control-Request-Headers": "authorization,if-match"}
    for origin in (origin_of(first), origin_of(first).replace("127.0.0.1", "localhost")):
        preflight = request(second, "OPTIONS", "/v1/buckets/a/b", headers={"Origin": origin, **asking})
        assert (preflight.status, preflight.headers["access-control-allow-origin"]) == (204, origin)
        assert preflight.headers["access-control-allow-headers"] == "authorization,if-match"
        refused = request(second, "GET", "/v1/status", headers={"Origin": origin})
        assert (refused.status, refused.headers["access-control-allow-origin"]) == (401, origin)
        assert refused.headers["access-control-expose-headers"] == "*"
        assert "access-control-allow-credentials" not in refused.headers
    ingress = first.addresses["ingress"]
    for origin in (f"http://{ingress}", f"http://web.localhost:{ingress.partition(':')[2]}", "null"):
        refused = request(second, "OPTIONS", "/v1/status", headers={"Origin": origin, **asking})
        assert refused.refusal == (403, "origin")
        assert "access-control-allow-origin" not in refused.headers


def test_only_the_page_is_served_without_a_token(mesh):
    node = mesh.nodes[0]
    assert b"/assets/dashboard.js" in request(node, "GET", "/").content
    assert request(node, "GET", "/", headers={"Host": "other.test"}).refusal == (403, "host")
    for method, path in (("POST", "/"), ("GET", "/index.html"), ("GET", "/assets"), ("OPTIONS", "/v1/status")):
        assert request(node, method, path).refusal == (401, "token")
    assert request(node, "GET", "/v1/sign-in/../status").status == 404


def test_the_command_works_through_a_remote_node(mesh, command):
    node = mesh.nodes[1]
    token = node.client.post("/v1/tokens", {"name": "signin-remote", "scopes": ["admin"], "life_ms": 600_000})["token"]
    url = origin_of(node).replace("127.0.0.1", "localhost")
    remote = {"FREECLOUD_NODE": url, "FREECLOUD_TOKEN": token}
    link = freecloud("dashboard", "--json", "--scope", "deploy", extra=remote, command=command).json
    origin, _, code = link["url"].partition("/#code=")
    assert (origin, link["scopes"], link["expires_in_s"]) == (url, ["deploy"], 60)
    assert SigningClient(node).redeem(code).json["sign_in"]["scopes"] == ["deploy"]


def test_over_ssh_the_command_prints_the_link_and_a_tunnel(mesh, command):
    node = mesh.nodes[0]
    ssh = {"SSH_CONNECTION": "192.0.2.1 50000 192.0.2.2 2222", "LOGNAME": "ada"}
    done = freecloud("dashboard", home=node.home, extra=ssh, command=command)
    port = node.addresses["http"].partition(":")[2]
    assert done.out.startswith(f"{origin_of(node)}/#code=")
    assert f"ssh -N -L {port}:127.0.0.1:{port} -p 2222 ada@192.0.2.2" in done.err


BROWSER_DOUBLE = """
import http.client, json, os, pathlib, sys, urllib.parse
url = urllib.parse.urlsplit(sys.argv[1])
connection = http.client.HTTPConnection(url.netloc)
connection.request("GET", url.path)
print(json.dumps([sys.argv[1], connection.getresponse().headers["Location"]]))
"""


def test_the_browsers_arguments_do_not_hold_the_code(mesh, command, tmp_path):
    node, script = mesh.nodes[0], tmp_path / "browser.py"
    script.write_text(BROWSER_DOUBLE)
    desktop = {"BROWSER": f"{sys.executable} {script} %s", "SSH_CONNECTION": "", "SSH_TTY": ""}
    done = freecloud("dashboard", home=node.home, extra=desktop, command=command)
    argument, link = json.loads(done.out)
    code = link.partition("#code=")[2]
    assert code not in argument + done.err
    assert SigningClient(node).redeem(code).status == 200


@pytest.mark.nightly
def test_an_expired_code_is_refused(mesh):
    code = new_code(mesh.nodes[0])
    time.sleep(CODE_LIFE_S)
    assert SigningClient(mesh.nodes[0]).redeem(code).json["title"] == "this sign-in link has expired"


@pytest.mark.nightly
def test_without_a_quorum_a_code_signs_in_at_one_node_until_it_can_be_stored(own_mesh):
    first, second, third = own_mesh.start(3)
    earlier = signed_in(first)
    second.kill_daemon()
    third.kill_daemon()
    wait_until("no quorum", lambda: not first.status()["quorum"]["has_quorum"])
    assert earlier.renew(first).status == 200

    client, revoked = signed_in(first), signed_in(first)
    assert client.renew(first).json["temporary"]
    assert client.id in [each["id"] for each in request(first, "GET", "/v1/tokens", token=client.token).json["tokens"]]
    first.client.delete(f"/v1/tokens/{revoked.id}")
    assert request(first, "GET", "/v1/status", token=revoked.token).status == 401
    assert revoked.renew(first).status == 503  # this node cannot tell that from a sign-in that it has missed

    assert second.up().status == 0
    wait_until("the sign-in is stored", lambda: not client.renew(first).json["temporary"])
    assert client.renew(second).status == 200
    assert revoked.renew(first).refusal == ENDED


@pytest.mark.nightly
def test_a_nodes_origin_is_admitted_while_it_is_down_and_after_its_removal(own_mesh):
    first, second, third = own_mesh.start(3)
    client, page = signed_in(third), {"Origin": origin_of(third)}
    third.kill_daemon()
    second.kill_daemon()
    assert second.up().status == 0
    wait_until("a restarted node admits it", lambda: client.renew(second, headers=page).status == 200)
    wait_until("it is down", lambda: first.client.get("/v1/nodes/n3")["state"] == "down")
    first.client.delete("/v1/nodes/n3", force=1)
    assert client.renew(first, headers=page).status == 200
