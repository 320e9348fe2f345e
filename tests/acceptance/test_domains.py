"""Custom domains and HTTPS on real nodes, with pebble as the certificate authority."""

from __future__ import annotations

import http.client
import json
import re
import socket
import ssl
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import ec

from mesh.errors import UsageError
from tests.e2e.canaries import found_on_disk
from tests.e2e.cluster import Cluster, Daemon, Done, cluster, wait_until
from tests.e2e.opened_home import OpenedHome
from tests.e2e.pebble import Pebble, certificate_of, needs_pebble, pebble, wait_for_certificate

pytestmark = needs_pebble

SHOP = "shop.example.com"

APP = """
import http.server, json, os

class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = json.dumps({"path": self.path, **{key.lower(): value for key, value in self.headers.items()}}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""


def deploy(node: Daemon, name: str, lines: str = "", command: str = "python3 app.py") -> Done:
    folder = node.home.parent / f"source-{name}"
    folder.mkdir(exist_ok=True)
    (folder / "app.py").write_text(APP)
    (folder / "app.yaml").write_text(f"name: {name}\ncommand: {command}\n{lines}\n")
    return node.run("deploy", "--manifest", str(folder / "app.yaml"))


def get(node: Daemon, host: str, path: str = "/") -> tuple[int, str | None, bytes]:
    """Send a plain HTTP request to a node's ingress. Return the status, the Location header and the body."""
    address, _, port = node.addresses["ingress"].rpartition(":")
    with closing(http.client.HTTPConnection(address, int(port), timeout=30)) as connection:
        connection.request("GET", path, headers={"Host": f"{host}:{port}"})
        response = connection.getresponse()
        return response.status, response.getheader("location"), response.read()


def owners(node: Daemon) -> dict[str, str]:
    return {each["name"]: each["app"] for each in node.client.get("/v1/domains")["domains"]}


def events(node: Daemon) -> str:
    return node.run("events").out


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pebble]:
    with pebble(tmp_path_factory.mktemp("ca")) as authority:
        yield authority


@pytest.fixture(scope="module")
def mesh(ca: Pebble, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes that serve HTTPS, and the app `shop` with a certificate for its domain."""
    with cluster(tmp_path_factory.mktemp("mesh")) as made:
        made.environment.update(ca.environment)
        for number in (1, 2, 3):
            made.add(*ca.flags(number), "--acme-email", "admin@example.com")
        ca.point(SHOP, 3)  # not the leader
        done = deploy(made.nodes[1], "shop", f"domains: [{SHOP}]")
        assert done.status == 0, done.err
        assert SHOP in done.out.partition("://")[2].partition("/")[0], done.out
        for node in made.nodes:
            wait_for_certificate(node, SHOP)
        assert ca.orders() == 1
        yield made


def test_one_order_serves_a_domain_on_all_nodes(ca: Pebble, mesh: Cluster) -> None:
    (certificate,) = {ca.served(node, SHOP) for node in mesh.nodes}
    key = certificate.public_key()
    assert isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name == "secp256r1"

    def ask(node: Daemon) -> dict[str, str]:
        with closing(ca.connect(node, SHOP)) as connection:
            connection.request("GET", "/cart?a=1", headers={"X-Forwarded-Proto": "http"})
            response = connection.getresponse()
            assert response.status == 200
            return dict(json.loads(response.read()))

    url = f"https://{SHOP}:{ca.https_port}/"
    for node in mesh.nodes:
        seen = wait_until("the app answers", lambda node=node: ask(node))
        assert (seen["path"], seen["x-forwarded-proto"]) == ("/cart?a=1", "https")
        assert seen["host"] == f"{SHOP}:{ca.https_port}"
        assert get(node, SHOP, "/cart?a=1")[:2] == (308, url + "cart?a=1")
        assert node.client.get("/v1/apps/shop")["urls"][0] == url
    assert "certificate.issued" in events(mesh.nodes[2])


def test_the_listener_speaks_tls_1_2_and_1_3_and_refuses_unknown_names(ca: Pebble, mesh: Cluster) -> None:
    for version, name in ((ssl.TLSVersion.TLSv1_2, "TLSv1.2"), (ssl.TLSVersion.TLSv1_3, "TLSv1.3")):
        context = ca.client_context()
        context.minimum_version = context.maximum_version = version
        with ca.handshake(mesh.nodes[0], SHOP.upper(), context) as connection:
            assert connection.version() == name
    for unknown in ("other.example.com", "127.0.0.1"):  # a client sends no SNI for an address
        with pytest.raises(ssl.SSLError):
            ca.handshake(mesh.nodes[0], unknown)

    hello = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        ca.client_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname=SHOP).do_handshake()
    with socket.create_connection(("127.0.0.1", ca.https_port), timeout=30) as client:
        client.sendall(hello.read().replace(b"shop", "shö".encode()))
        reply = b"".join(iter(lambda: client.recv(100), b""))
        assert reply[:-1] == b"\x15\x03\x03\x00\x02\x02"  # one fatal alert
    assert "UnicodeDecodeError" not in (mesh.nodes[0].home / "daemon.log").read_text()


def test_keys_are_not_listed_and_reach_no_disk_in_clear(ca: Pebble, mesh: Cluster) -> None:
    for node in mesh.nodes:
        ca.served(node, SHOP)
        assert node.client.get("/v1/secrets")["secrets"] == []
        # A PKCS #8 key on the curve P-256 begins like this. The node's own keys are of another type.
        words = {"key": "MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEH", "domain": SHOP}
        assert found_on_disk(node.home, words) == {"domain"}


def test_a_domain_of_another_app_is_refused_with_its_line_and_changes_nothing(mesh: Cluster) -> None:
    node = mesh.nodes[2]
    done = deploy(node, "rival", "database: true\ndomains:\n  - free.example.com\n  - SHOP.example.com")
    assert done.status == 2
    assert f"app.yaml:6:5: domain {SHOP} belongs to app shop" in done.err
    text = f"name: rival\ncommand: run\ndomains: [{SHOP}]"
    for path, body in (("/v1/apps", {"manifest": text, "bundle": "0" * 64}), ("/v1/apps/plan", {"manifest": text})):
        with pytest.raises(UsageError, match="belongs to app shop"):
            node.client.call("POST", path, body=body)
    assert "free.example.com" not in owners(node)
    assert "rival" not in [app["name"] for app in node.client.get("/v1/apps")["apps"]]
    invalid = node.run("domains", "add", "https://a.example.com/", "--app", "shop")
    assert (invalid.status, "without a scheme" in invalid.err) == (2, True)
    assert node.run("domains", "add", "a.example.com", "--app", "nothing").status == 3
    listed = node.run("domains", "remove", SHOP)
    assert (listed.status, "app.yaml" in listed.err) == (4, True)


def test_a_failed_order_names_its_cure_and_succeeds_after_it(ca: Pebble, mesh: Cluster) -> None:
    name, node = "late.example.com", mesh.nodes[1]
    ca.point(name, 9)  # nothing listens there
    assert node.run("domains", "add", name, "--app", "shop").status == 0
    wait_until("the order fails", lambda: certificate_of(node, name)["state"] == "failed")
    listing = node.run("domains", "list")
    assert "port 80" in listing.err and "next attempt" in listing.err
    assert "certificate.failed" in events(node)
    for each in mesh.nodes:
        wait_until("the app answers by plain HTTP", lambda each=each: get(each, name)[0] == 200)
    ca.point(name, 2)
    assert node.run("domains", "retry", name).status == 0
    wait_for_certificate(node, name)
    certificate, orders = ca.served(node, name), ca.orders()

    assert node.run("domains", "remove", name).status == 0
    wait_until("the name is gone", lambda: get(node, name)[0] == 404)

    def is_refused(node: Daemon) -> bool:
        try:
            ca.served(node, name)
        except ssl.SSLError:
            return True
        return False

    for each in mesh.nodes:
        wait_until("its certificate is not served", lambda each=each: is_refused(each))
    assert node.run("domains", "add", name, "--app", "shop").status == 0
    wait_until("the name is served again", lambda: not is_refused(node))
    assert (ca.served(node, name), ca.orders()) == (certificate, orders)
    assert node.run("domains", "remove", name).status == 0


@pytest.mark.nightly
def test_domains_follow_deploys_without_https(ca: Pebble, tmp_path: Path) -> None:
    with cluster(tmp_path) as mesh:
        mesh.environment.update(ca.environment)
        orders = ca.orders()
        node, other = mesh.add("--domain-suffix", "*.apps.example.com"), mesh.add()
        assert deploy(node, "blog", "domains: [old.example.com]").status == 0
        assert other.run("domains", "add", "Kept.Example.com.", "--app", "blog").status == 0
        for name in ("old.example.com", "kept.example.com", "blog.apps.example.com"):
            wait_until(f"{name} answers", lambda name=name: get(other, name)[0] == 200)

        failed = deploy(node, "blog", "domains: [new.example.com]\nrollout: {deadline: 3s}", command="exit 1")
        assert failed.status == 1
        assert get(other, "old.example.com")[0] == 200
        wait_until("the failed release's domain is free", lambda: "new.example.com" not in owners(node))

        moved = deploy(node, "blog", "domains: [new.example.com]")
        assert re.findall(r"//(\w+)\.example", moved.out) == ["new", "kept"], moved.err
        assert set(owners(node)) == {"new.example.com", "kept.example.com", "blog.apps.example.com"}

        assert deploy(node, "mailer", "kind: worker", command="sleep 1000").status == 0
        status, _, body = get(node, "mailer.apps.example.com")
        assert (status, json.loads(body)["code"]) == (404, "ingress.worker")
        assert node.run("domains", "add", "mail.example.com", "--app", "mailer").status == 2

        node.client.delete("/v1/apps/blog")
        assert deploy(other, "wiki", "domains: [kept.example.com]").status == 0
        assert owners(other) == {"kept.example.com": "wiki", "wiki.apps.example.com": "wiki"}
        assert certificate_of(other, "kept.example.com")["state"] == "off"
        assert ca.orders() == orders


@pytest.mark.nightly
def test_renewal_survives_the_death_of_a_leader_that_serves_no_https(tmp_path: Path) -> None:
    with pebble(tmp_path / "ca", lifetime_s=60) as ca, cluster(tmp_path) as mesh:
        mesh.environment.update(ca.environment)
        first = mesh.add(*ca.flags(1, https=False))
        others = [mesh.add(*ca.flags(number)) for number in (2, 3)]
        mesh.wait_voters()
        assert deploy(first, "shop", f"domains: [{SHOP}]\nreplicas: 2").status == 0
        for node in others:
            wait_for_certificate(node, SHOP)
        old = ca.served(others[0], SHOP)
        assert get(first, SHOP)[0] == 200, "a node without HTTPS does not redirect"

        leader = mesh.leader()
        survivors = [node for node in others if node is not leader]
        ca.point(SHOP, int(survivors[0].name[1:]))
        leader.kill_daemon()
        for node in survivors:
            wait_until("a renewed certificate", lambda node=node: ca.served(node, SHOP) != old, limit_s=120)
        (new,) = {ca.served(node, SHOP) for node in survivors}
        assert new.public_key() != old.public_key()
        assert ca.orders() == 2


@pytest.mark.nightly
def test_a_failing_renewal_is_shown_and_opens_an_alert_until_it_succeeds(tmp_path: Path) -> None:
    def alerts() -> list[str]:
        return [each["subject"] for each in node.status()["alerts"] if each["code"].startswith("certificate-")]

    with pebble(tmp_path / "ca", lifetime_s=60) as ca, cluster(tmp_path) as mesh:
        mesh.environment.update(ca.environment)
        mesh.with_quick_alerts(1)
        node = mesh.add(*ca.flags(1))
        ca.point(SHOP, 1)
        assert deploy(node, "shop", f"domains: [{SHOP}]").status == 0
        wait_for_certificate(node, SHOP)
        ca.point(SHOP, 9)  # nothing listens there
        assert set(wait_until("the alert opens", alerts, limit_s=120)) == {SHOP}
        wait_until("the cure is given", lambda: any("port 80" in each for each in node.status()["alerted_warnings"]))
        ca.point(SHOP, 1)
        assert node.run("domains", "retry", SHOP).status == 0
        wait_until("the alerts resolve", lambda: not alerts(), limit_s=120)


@pytest.mark.nightly
def test_certificates_survive_key_rotation_and_a_restart_without_flags(tmp_path: Path) -> None:
    name = "shop.apps.example.com"
    with pebble(tmp_path / "ca") as ca, cluster(tmp_path) as mesh:
        mesh.environment.update(ca.environment)
        node = mesh.add(*ca.flags(1), "--domain-suffix", "apps.example.com")
        assert deploy(node, "shop").status == 0
        wait_for_certificate(node, name)
        certificate = ca.served(node, name)

        leaving = mesh.add()
        removed = node.run("nodes", "remove", leaving.name)
        assert removed.status == 0, removed.err

        def is_encrypted_again() -> bool:
            node.kill_daemon()
            with closing(OpenedHome(node.home)) as opened:
                generations = {opened._state.secrets[each].generation for each in (f"tls:{name}", "acme:account")}
            assert node.up().status == 0
            return generations == {2}

        wait_until("the keys are encrypted under the new data key", is_encrypted_again, poll_s=2)
        assert wait_until("the certificate is served", lambda: ca.served(node, name)) == certificate
        assert node.run("domains", "add", SHOP, "--app", "shop").status == 0
        wait_for_certificate(node, SHOP)
        assert ca.orders() == 2

        node.client.delete("/v1/apps/shop")
        assert deploy(node, "shop").status == 0
        wait_until("the key that the removed node knew is replaced", lambda: ca.served(node, name) != certificate)
