"""Three nodes at home, set up as the README says, behind a router that forwards every port over IPv4 and IPv6."""

from __future__ import annotations

import json
import shutil
import socket
import ssl
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from urllib.parse import urlsplit

import dns.exception
import dns.message
import dns.query
import psycopg
import pytest

from bench.meshes import scratch
from tests.e2e import images, udp_programs
from tests.e2e.cluster import Done, wait_until
from tests.e2e.front import deploy_app
from tests.e2e.internet import INGRESS_PORT, Internet, Machine, Node, internet, missing
from tests.e2e.ports import deploy_echo

MISSING = missing() or udp_programs.missing()
pytestmark = [pytest.mark.root, pytest.mark.skipif(bool(MISSING), reason=MISSING or "")]

PREFIX, NEXT_PREFIX, FAR_PREFIX = "2a0f:77:1:1::", "2a0f:77:1:2::", "2a0f:77:2:1::"
MESH, API, SQL, S3, DNS = 6700, 6780, 6754, 6790, 53
SHOP_PORT, WIKI_PORT, ECHO_PORT, BOX_PORT = 7001, 7002, 7003, 7004
PRIVATE_WEB_APPS = ("wiki", "notes", "box")  # a process, a static site and a container
SECRET = "a private text"
FORWARDING = """
flush chain ip router through
add rule ip router through accept
add chain ip router in {{ type nat hook prerouting priority -100; }}
add rule ip router in iifname "wan" dnat to ip daddr map {{ {pairs} }}
"""


@dataclass
class Home:
    net: Internet
    nodes: list[Node]
    phone: Machine
    stranger: Machine
    link: str = ""

    def lan_addresses(self, node: Node) -> tuple[str, str]:
        return node.machine.address, PREFIX + number_of(node.machine)

    def public_addresses(self, node: Node) -> tuple[str, str]:
        network = node.machine.site.public_address.rpartition(".")[0]
        return f"{network}.{number_of(node.machine)}", PREFIX + number_of(node.machine)


def number_of(machine: Machine) -> str:
    return machine.address.rpartition(".")[2]


def ok(done: Done) -> Done:
    assert done.status == 0, done.out + done.err
    return done


def ip(machine: Machine, *commands: str, on_router: bool = False) -> None:
    namespace = machine.site.border if on_router else machine.namespace
    namespace.run("ip", "-batch", "-", stdin="\n".join(commands) + "\n")


def add_ipv6(machine: Machine, prefix: str = PREFIX) -> None:
    ip(machine, f"address add {prefix}{number_of(machine)}/64 dev eth0 nodad", f"route replace ::/0 via {prefix}1")


def open_router(home: Home) -> None:
    """Give each node a public IPv4 address at the router, and route IPv6 to the LAN without a firewall."""
    first, core = home.nodes[0].machine, home.net.core
    public = {home.public_addresses(node)[0]: node.machine.address for node in home.nodes}
    pairs = ", ".join(f"{outer} : {inner}" for outer, inner in public.items())
    first.site.border.run("nft", "-f", "-", stdin=FORWARDING.format(pairs=pairs))
    for namespace in (core, first.site.border):
        namespace.call(lambda: Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1"))
    uplinks = f"address add fd77::1/64 dev site1 nodad\naddress add {FAR_PREFIX}1/64 dev site2 nodad\n"
    core.run("ip", "-batch", "-", stdin=f"{uplinks}route add {PREFIX}/64 via fd77::2\n")
    ipv6 = ("address add fd77::2/64 dev wan nodad", f"address add {PREFIX}1/64 dev lan nodad")
    ipv4 = (f"address add {address}/24 dev wan" for address in public)
    ip(first, *ipv4, *ipv6, "route add ::/0 via fd77::1", on_router=True)
    for machine in first.site.machines:
        add_ipv6(machine)
    add_ipv6(home.stranger, FAR_PREFIX)


def deploy_apps(node: Node, folder: Path) -> None:
    """Deploy the public `shop`, and a private app of each kind."""
    deploy_app(node, "shop", public=True, publish=SHOP_PORT)
    deploy_app(node, "wiki", publish=WIKI_PORT, domains=["wiki.home.arpa"])
    ok(deploy_echo(node, folder, "echo", f"publish: {ECHO_PORT}"))
    manifests = {
        "notes": {"runtime": "static"},
        "job": {"kind": "worker", "command": "sleep 3600"},
        "box": {"image": "test/box", "publish": BOX_PORT},
    }
    images.make_image(folder / "layout")
    archive = ("--image-archive", str(images.save_archive(folder / "layout", folder / "box.tar")))
    for name, manifest in manifests.items():
        (source := folder / name).mkdir()
        (source / "index.html").write_text(SECRET)
        (source / "app.yaml").write_text(json.dumps({"name": name, **manifest}))
        ok(node.run("deploy", str(source), *(archive if name == "box" else ())))
    ports = ("--publish", f"{DNS}:53/udp", "--publish", f"{DNS}:53")
    ok(node.run("deploy", "--image-archive", str(udp_programs.dnsmasq_archive(folder)), *ports))


@pytest.fixture(scope="module")
def home() -> Iterator[Home]:
    with scratch() as folder, internet(folder) as net:
        phone, stranger = net.machine("cone"), net.machine("open")
        made = Home(net, [net.node(net.neighbour(phone), name) for name in "abc"], phone, stranger)
        open_router(made)
        for node in made.nodes:
            flags = ["--listen", f"{node.machine.address}:{MESH}", "--ingress", f"[::]:{INGRESS_PORT}"]
            if node.name == "c":  # as the guides say for clients on other machines
                flags += [f"--http=[::]:{API}", f"--sql=[::]:{SQL}", f"--s3=[::]:{S3}"]
            ok(node.up(*flags) if node.name == "a" else node.join(net.cluster.token(), *flags))
        net.cluster.settle()
        last = made.nodes[-1]
        deploy_apps(last, folder)
        (folder / "diary.txt").write_text(SECRET)
        (folder / "photo.txt").write_text("a shared text")
        ok(last.run("storage", "upload", str(folder / "diary.txt")))
        ok(last.run("storage", "upload", str(folder / "photo.txt")))
        link = urlsplit(ok(last.run("storage", "share", "photo.txt")).out.strip())
        made.link = f"{link.path}?{link.query}"
        role = "CREATE ROLE me LOGIN SUPERUSER PASSWORD 'a long password'"
        ok(last.run("db", "query", f"CREATE TABLE diary AS SELECT '{SECRET}' AS text; {role}"))
        net.cluster.wait_applied()
        yield made


def connect(machine: Machine, address: str, port: int) -> socket.socket:
    return machine.namespace.call(lambda: socket.create_connection((address, port), timeout=20))


def get(machine: Machine, address: str, port: int, path: str = "/", host: str = "", **headers: str) -> tuple[int, str]:
    """Return the status and the body; status 0 if the port is closed or does not answer HTTP."""
    with suppress(ConnectionError, HTTPException), closing(HTTPConnection(address, port)) as connection:
        connection.sock = connect(machine, address, port)
        if port in (API, S3):
            context = ssl.create_default_context()
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection.sock = context.wrap_socket(connection.sock)
        connection.request("GET", path, headers={"Host": host, **headers} if host else headers)
        response = connection.getresponse()
        return response.status, response.read().decode(errors="replace")
    return 0, ""


def keeps_connection(machine: Machine, address: str, port: int) -> bool:
    """Check whether a port takes a connection, and does not close it at once."""
    with suppress(ConnectionError), connect(machine, address, port) as connection:
        connection.settimeout(0.5)
        try:
            return bool(connection.recv(1))
        except TimeoutError:
            return True
    return False


def echoes(machine: Machine, address: str) -> bool:
    with suppress(ConnectionError), connect(machine, address, ECHO_PORT) as connection:
        connection.sendall(b"a")
        return connection.recv(1) == b"a"
    return False


def resolves(machine: Machine, address: str, port: int = DNS) -> bool:
    query = dns.message.make_query(f"a.{udp_programs.ZONE}", "A")
    with suppress(dns.exception.Timeout):
        return bool(machine.namespace.call(lambda: dns.query.udp(query, address, 0.5, port)).answer)
    return False


def listening_ports(node: Node, protocol: str) -> set[int]:
    """Return every port that is bound on a node's machine, at any address."""
    rows = node.machine.namespace.run("ss", "--listening", "--numeric", "--no-header", f"--{protocol}").splitlines()
    return {int(row.split()[3].rpartition(":")[2]) for row in rows}


def names_of(app: str) -> list[tuple[str, str]]:
    """Return the paths and hosts under which a visitor may ask for an app."""
    ways = [(f"/apps/{app}/", ""), (f"/apps/{app}/", "localhost"), ("/", f"{app}.localhost:{INGRESS_PORT}")]
    return [*ways, ("/", "wiki.home.arpa")] if app == "wiki" else ways


def read_diary(machine: Machine, address: str, password: str) -> list[tuple[str]]:
    def query() -> list[tuple[str]]:
        with psycopg.connect(host=address, port=SQL, user="me", password=password, dbname="freecloud") as session:
            return session.execute("SELECT text FROM diary").fetchall()

    return machine.namespace.call(query)


def test_a_phone_on_the_lan_gets_everything_over_ipv4_and_ipv6(home: Home) -> None:
    phone, last = home.phone, home.nodes[-1]
    for address in (each for node in home.nodes for each in home.lan_addresses(node)):
        for app in ("shop", *PRIVATE_WEB_APPS):
            for path, host in names_of(app):
                assert get(phone, address, INGRESS_PORT, path, host)[0] == 200, (address, path, host)
        assert [get(phone, address, port)[0] for port in (SHOP_PORT, WIKI_PORT, BOX_PORT)] == [200] * 3, address
        assert echoes(phone, address), address
    (resolver,) = (node for node in home.nodes if DNS in listening_ports(node, "udp"))
    assert all(resolves(phone, address) for address in home.lan_addresses(resolver))
    token = ok(last.run("auth", "tokens", "create", "phone", "--scope", "admin")).out.strip()
    for address in home.lan_addresses(last):
        assert read_diary(phone, address, "a long password") == [(SECRET,)]
        assert get(phone, address, API, home.link) == (200, "a shared text")
        assert get(phone, address, API, "/v1/buckets/files/diary.txt", Authorization=f"Bearer {token}") == (200, SECRET)


def test_a_stranger_tries_every_port_and_every_name_and_gets_only_what_was_published(home: Home) -> None:
    stranger, last = home.stranger, home.nodes[-1]
    for node in home.nodes:
        tcp, udp = listening_ports(node, "tcp"), listening_ports(node, "udp")
        assert {WIKI_PORT, ECHO_PORT, BOX_PORT} < tcp
        for address in home.public_addresses(node):
            expected = {MESH} if "." in address else set()  # it takes only the members' certificates
            expected |= {INGRESS_PORT, SHOP_PORT, API, SQL, S3} if node is last else {INGRESS_PORT, SHOP_PORT}
            assert {port for port in tcp if keeps_connection(stranger, address, port)} == expected, address
            assert not [port for port in udp if resolves(stranger, address, port)], address
            assert get(stranger, address, SHOP_PORT)[0] == 200
            for app in ("shop", *PRIVATE_WEB_APPS, "echo", "job", "dns"):
                for path, host in names_of(app):
                    for claim in ({}, {"X-Forwarded-For": home.phone.address}):
                        status, body = get(stranger, address, INGRESS_PORT, path, host, **claim)
                        assert (status == 200) == (app == "shop") and SECRET not in body, (address, path, host)
    for address in home.public_addresses(last):
        assert get(stranger, address, API, home.link) == (200, "a shared text")
        for path in (home.link.replace("photo", "diary"), "/v1/buckets/files/diary.txt", "/v1/apps", "/v1/status"):
            assert get(stranger, address, API, path)[0] in (401, 403), path
        assert [get(stranger, address, S3, path)[0] for path in ("/", "/files/", "/files/diary.txt")] == [403] * 3
        with pytest.raises(psycopg.OperationalError, match="password"):
            read_diary(stranger, address, "")


def access_of(machine: Machine, address: str) -> tuple[int, int, bool]:
    """Return what a machine gets of the public app, of a private one, and of a private port."""
    shop, wiki = (get(machine, address, INGRESS_PORT, f"/apps/{app}/")[0] for app in ("shop", "wiki"))
    return shop, wiki, echoes(machine, address)


INSIDE, OUTSIDE = (200, 200, True), (200, 404, False)


@pytest.mark.nightly
def test_a_router_that_hides_the_strangers_address_does_not_let_it_in(home: Home) -> None:
    node, router = home.nodes[0], home.phone.site.border
    table = 'table ip hiding { chain out { type nat hook postrouting priority 90; iifname "wan" masquerade; }; }'
    router.run("nft", "-f", "-", stdin=table)
    try:
        assert access_of(home.stranger, home.public_addresses(node)[0]) == OUTSIDE
    finally:
        router.run("nft", "delete", "table", "ip", "hiding")
    assert "visitors from 192.168.1.1 count as outside" in ok(node.run("events")).out


@pytest.mark.nightly
def test_a_new_prefix_is_inside_and_the_nodes_stop_trusting_one_that_has_gone(home: Home) -> None:
    node, phone = home.nodes[0], home.phone
    for machine in (node.machine, phone):
        ip(machine, f"address add {NEXT_PREFIX}{number_of(machine)}/64 dev eth0 nodad")
    address = NEXT_PREFIX + number_of(node.machine)
    wait_until("the new prefix is inside", lambda: access_of(phone, address) == INSIDE)
    ip(phone, f"address add {NEXT_PREFIX}1/64 dev lan nodad", on_router=True)
    ip(node.machine, f"route delete {NEXT_PREFIX}/64 dev eth0")
    wait_until("it is outside behind the router", lambda: access_of(phone, address) == OUTSIDE)


@pytest.mark.nightly
def test_the_machine_of_an_untrusted_node_is_outside_while_it_is_a_member(home: Home) -> None:
    machine = home.net.neighbour(home.phone)
    add_ipv6(machine)
    addresses = [each for node in home.nodes for each in home.lan_addresses(node)]
    assert {access_of(machine, each) for each in addresses} == {INSIDE}
    token = ok(home.nodes[0].run("invite", "--untrusted")).out.strip()
    ok(home.net.node(machine, "guest").join(token, "--listen", f"{machine.address}:{MESH}"))
    wait_until("it is outside", lambda: {access_of(machine, each) for each in addresses} == {OUTSIDE})
    assert {access_of(home.phone, each) for each in addresses} == {INSIDE}
    ok(home.nodes[0].run("nodes", "remove", "guest"))
    wait_until("it is inside again", lambda: {access_of(machine, each) for each in addresses} == {INSIDE})


BUILD = """
import http.client, sys

for address in sys.argv[1:]:
    for app in ("shop", "wiki"):
        connection = http.client.HTTPConnection(address, 6781, timeout=20)
        try:
            connection.request("GET", f"/apps/{app}/")
            print("seen", app, connection.getresponse().status)
        except ConnectionRefusedError:  # its own node
            print("seen", app, "refused")
"""


@pytest.mark.nightly
def test_a_build_is_an_outside_visitor_of_other_nodes(home: Home) -> None:
    (source := home.net.folder / "built").mkdir()
    (source / "visit.py").write_text(BUILD)
    addresses = " ".join(each for node in home.nodes for each in home.lan_addresses(node))
    manifest = {"name": "built", "runtime": "static", "build": f"python3 visit.py {addresses} > index.html"}
    (source / "app.yaml").write_text(json.dumps(manifest))
    ok(home.nodes[0].run("deploy", str(source)))
    seen = set(get(home.phone, home.nodes[0].machine.address, INGRESS_PORT, "/apps/built/")[1].splitlines())
    assert seen == {"seen shop 200", "seen wiki 404", "seen shop refused", "seen wiki refused"}


DOCKERFILE = """\
FROM scratch
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN mkdir /www; for url in {urls}; do wget -SqO /dev/null $url 2>&1 | grep -o '^  HTTP.*'; done > /www/index.html; true
CMD ["httpd", "-f", "-p", "8080", "-h", "/www"]
"""


@pytest.mark.nightly
def test_the_build_of_an_image_is_one_too(home: Home) -> None:
    (source := home.net.folder / "image").mkdir()
    shutil.copy(str(shutil.which("busybox")), source)
    origins = (f"http://{node.machine.address}:{INGRESS_PORT}" for node in home.nodes)
    urls = " ".join(f"{origin}/apps/{app}/" for origin in origins for app in ("shop", "wiki"))
    (source / "Dockerfile").write_text(DOCKERFILE.format(urls=urls))
    (source / "app.yaml").write_text("name: image\ndockerfile: Dockerfile\nport: 8080\n")
    ok(home.nodes[0].run("deploy", str(source)))
    seen = get(home.phone, home.nodes[0].machine.address, INGRESS_PORT, "/apps/image/")[1]
    assert [line.split()[1] for line in seen.splitlines()] == ["200", "404"] * 2  # its own node refuses it
