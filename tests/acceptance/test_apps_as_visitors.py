"""A process app at the ports of its own node, with the real Caddy and pebble."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.e2e.cluster import Daemon, cluster
from tests.e2e.front import FRONT, SHOP, deploy_app, deploy_shop, wait_for_front
from tests.e2e.isolation import ADDRESS
from tests.e2e.pebble import needs_pebble, pebble
from tests.tools.caddy import with_caddy
from tests.unit.scheduler_runtime.targets import require_own_network

pytestmark = [pytest.mark.nightly, needs_pebble]

CLIENT = f"""
import http.client, json, socket, ssl, sys

def get(port, host, is_secure):
    connection = http.client.HTTPConnection(host)
    try:
        connection.sock = socket.create_connection(("{ADDRESS}", port), 20)
    except ConnectionRefusedError:
        return "refused"
    if is_secure:
        connection.sock = ssl._create_unverified_context().wrap_socket(connection.sock, server_hostname="{SHOP}")
    connection.request("GET", "/x", headers={{"X-Forwarded-For": "192.168.1.2"}})
    response = connection.getresponse()
    seen = json.load(response)
    return seen.get("x-forwarded-for", "")[:7] if response.status == 200 else response.status

print(json.dumps([get(*each) for each in json.loads(sys.argv[1])]))
"""


def visit(node: Daemon, *goals: tuple[int, str, bool]) -> list[object]:
    done = node.run("apps", "exec", "shop", "-n", "--", "python3", "-c", CLIENT, json.dumps(goals))
    assert done.status == 0, done.err
    return list(json.loads(done.out))


@pytest.mark.parametrize("front", [(), FRONT], ids=["built-in", "caddy"])
def test_an_app_is_an_outside_visitor_of_its_node(tmp_path: Path, front: tuple[str, ...]) -> None:
    require_own_network()
    with pebble(tmp_path / "ca") as ca, cluster(tmp_path) as mesh:
        mesh.environment |= ca.environment | (with_caddy() if front else {})
        opened = ("--ingress", f"0.0.0.0:{ca.http_port}", "--https", f"[::]:{ca.https_port}")
        node = mesh.add(*ca.flags(1), *opened, *front, "--expose", "all", "--trusted-proxies", "127.0.0.0/8")
        node.addresses["https"] = f"127.0.0.1:{ca.https_port}"
        deploy_shop(ca, node, publish=18081)
        deploy_app(node, "open", public=True, publish=18082)
        deploy_app(node, "guarded", public=True, http={"allow": ["inside"]})
        deploy_app(node, "login", domains=["login.lan"])
        deploy_app(node, "vault", domains=["vault.lan"])
        assert node.run("apps", "set", "vault", "public=false").status == 0
        if front:
            wait_for_front(node)

        hosts = ("open.localhost", "shop.localhost", "guarded.localhost")
        assert visit(node, *((ca.http_port, host, False) for host in hosts)) == ["198.18.", 404, 403]
        assert visit(node, *((ca.https_port, host, True) for host in (SHOP, *hosts))) == ["198.18."] * 2 + [404, 403]
        assert visit(node, *((ca.https_port, host, True) for host in ("login.lan", "vault.lan"))) == ["198.18.", 404]
        api = int(node.addresses["http"].rpartition(":")[2])
        assert visit(node, *((port, "any", False) for port in (18082, 18081, api))) == ["", "refused", "refused"]
        assert [node.get(app)[0] for app in ("shop", "guarded")] == [200, 200]
