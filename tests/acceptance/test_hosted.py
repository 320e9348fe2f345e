"""Hosted nodes behind nginx, in a mesh whose laptop is behind NAT."""

from __future__ import annotations

import json
import shutil
import socket
import struct
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psycopg
import pytest
from botocore.exceptions import ClientError

from bench.processes import pss_mib
from daemon.sql.untrusted_tunnel import GSS_REQUEST, SESSIONS_MAX, SSL_REQUEST
from mesh.security.tls import join_context
from query.pgwire.requests import startup
from tests.e2e.cluster import Daemon, wait_until
from tests.e2e.hosted import PORT, Service, variables_in
from tests.e2e.internet import Internet, Machine, Node, internet, missing
from tests.e2e.s3 import s3_client
from tests.tools.postgres_mirror import mirror_environment

pytestmark = pytest.mark.skipif(bool(missing()), reason=missing())

APP = """
import json, os
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(dict(os.environ)).encode())

HTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
"""
ON_HOSTED = 'untrusted: hosted\nconstraints: {hosted: "true"}\n'


@contextmanager
def network() -> Iterator[Internet]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    folder.chmod(0o711)
    try:
        with internet(folder) as net:
            yield net
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def ok(node: Daemon, *words: str) -> str:
    done = node.run(*words)
    assert done.status == 0, done.err
    return done.out


def state_of(node: Daemon, name: str) -> str:
    return str(node.client.get(f"/v1/nodes/{name}")["state"])


def deploy(net: Internet, node: Daemon, name: str, more: str = "", database: str = "true") -> None:
    folder = net.folder / f"source-{name}"
    folder.mkdir()
    (folder / "app.py").write_text(APP)
    (folder / "app.yaml").write_text(
        f"name: {name}\ncommand: python3 app.py\npublic: true\ndatabase: {database}\n{more}"
    )
    ok(node, "deploy", "--manifest", str(folder / "app.yaml"))


def environment_of(service: Service, app: str) -> dict[str, str]:
    """Ask an app for its environment, through the service's edge."""

    def ask() -> dict[str, str] | None:
        status, _, body = service.machine.fetch(f"http://127.0.0.1:{PORT}/apps/{app}/")
        return json.loads(body) if status == 200 else None

    return wait_until(f"{app} responds", ask)


def connect(machine: Machine, url: str, **changes: Any) -> psycopg.Connection[Any]:
    return machine.namespace.call(lambda: psycopg.connect(url, autocommit=True, **changes))


def is_closed(connection: psycopg.Connection[Any]) -> bool:
    try:
        connection.execute("SELECT 1")
    except psycopg.OperationalError:
        return True
    return False


class World:
    """A laptop and a hosted node. The app `mine` runs on the hosted node, and `other` on the laptop."""

    def __init__(self, net: Internet) -> None:
        self.net = net
        self.laptop = net.node(net.machine("cone"), "laptop")
        assert self.laptop.up().status == 0
        self.service = Service.add(net, self.laptop, "box")

    def start(self) -> None:
        self.box = self.service.start()
        wait_until("the laptop has dialled", lambda: state_of(self.laptop, "box") == "alive")
        self.idle_mb = pss_mib(self.box.pid or 0) * 1.048576
        self.idle_ports = self.box.listens()
        deploy(self.net, self.laptop, "mine", ON_HOSTED + "bucket: mine\n")
        deploy(self.net, self.laptop, "other", "bucket: other\n")
        self.url = environment_of(self.service, "mine")["DATABASE_URL"]

    def connect(self, **changes: Any) -> psycopg.Connection[Any]:
        return connect(self.service.machine, self.url, **changes)

    def connect_raw(self) -> socket.socket:
        return self.service.machine.connect("127.0.0.1", urlsplit(self.url).port or 0)


def bucket_client(world: World, given: dict[str, str], endpoint: str = "") -> Any:
    """Return a boto3 client with an app's variables. It does not retry."""
    key = {"access_key_id": given["AWS_ACCESS_KEY_ID"], "secret_access_key": given["AWS_SECRET_ACCESS_KEY"]}
    endpoint = endpoint or given["AWS_ENDPOINT_URL"]
    return s3_client(world.laptop, key, endpoint=endpoint, retries={"total_max_attempts": 1})


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    with network() as net:
        made = World(net)
        with closing(made.service):
            made.start()
            yield made


def test_the_node_is_listed_with_its_url_and_exposes_one_port(world: World) -> None:
    node = world.laptop.client.get("/v1/nodes/box")
    assert (node["hosted"], node["trusted"], node["url"]) == (True, False, world.service.url)
    assert node["addresses"]["mesh"] == world.service.url.replace("https", "wss")
    border = world.service.machine.site.border
    for _, port in world.idle_ports - {("tcp", PORT)}:
        with border.call(socket.socket) as probe, pytest.raises(ConnectionRefusedError):
            probe.connect((world.service.machine.address, port))
    assert all(kind == "tcp" for kind, _ in world.idle_ports)
    assert world.idle_mb < 50


def test_the_key_reaches_no_app_and_no_log(world: World) -> None:
    key = world.service.variables["FREECLOUD_IDENTITY"]
    assert not environment_of(world.service, "mine").keys() & world.service.variables.keys()
    texts = [world.service.log(world.box), (world.laptop.home / "daemon.log").read_text()]
    assert not any(key[10:40] in text for text in texts)


def test_a_repeated_add_says_what_to_do(world: World) -> None:
    for url, name in ((world.service.url + "/", "new"), ("https://elsewhere.example", "box")):
        done = world.laptop.run("nodes", "add", "--provider", "manual", "--url", url, "--name", name)
        assert (done.status != 0, done.out) == (True, "")
        assert "freecloud nodes remove box" in done.err


def test_an_app_cannot_use_another_apps_role(world: World) -> None:
    theirs = psycopg.conninfo.conninfo_to_dict(environment_of(world.service, "other")["DATABASE_URL"])
    with connect(world.laptop.machine, "", **theirs) as proof:
        assert proof.execute("SELECT current_user").fetchone() == ("app_other",)
    for user in ("app_other", "freecloud"):
        with pytest.raises(psycopg.OperationalError, match="cannot log in through this hosted node"):
            world.connect(user=user, password=theirs["password"])
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        world.connect(password="wrong")
    for setting in ("role", "session_authorization"):
        with pytest.raises(psycopg.OperationalError, match="permission denied"):
            world.connect(options=f"-c {setting}=app_other")
    with world.connect() as mine:
        for statement in ("SET ROLE app_other", "SET SESSION AUTHORIZATION app_other"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                mine.execute(statement)


def test_the_last_of_two_users_in_a_startup_message_is_checked(world: World) -> None:
    body = struct.pack("!i", 3 << 16) + b"user\0app_mine\0user\0app_other\0database\0freecloud\0\0"
    with world.connect_raw() as raw:
        for request, reply in ((GSS_REQUEST, b"N"), (SSL_REQUEST, b"S")):
            raw.sendall(request)
            assert raw.recv(1) == reply
        with join_context().wrap_socket(raw, suppress_ragged_eofs=False) as encrypted:
            encrypted.sendall(SSL_REQUEST)
            assert encrypted.recv(1) == b"N"
            encrypted.sendall(struct.pack("!i", len(body) + 4) + body)
            answer = encrypted.makefile("rb").read()
    assert answer.startswith(b"E")
    assert b"\0C28000\0Mrole 'app_other'" in answer


@pytest.mark.parametrize("sslmode", ["disable", "prefer", "require"])
def test_the_database_port_has_tls_for_clients_that_ask(world: World, sslmode: str) -> None:
    with world.connect(sslmode=sslmode) as connection:
        assert connection.pgconn.ssl_in_use == (sslmode != "disable")
        assert connection.execute("SELECT %s::text", [text := "ab" * 200_000]).fetchone() == (text,)


def test_an_app_gets_the_parts_of_its_database_url(world: World) -> None:
    given = environment_of(world.service, "mine")
    names = {"host": "HOST", "port": "PORT", "dbname": "NAME", "user": "USER", "password": "PASSWORD"}
    parts = {key: given[f"FREECLOUD_DB_{name}"] for key, name in names.items()}
    assert parts == psycopg.conninfo.conninfo_to_dict(given["DATABASE_URL"])


def test_the_s3_port_admits_only_the_keys_of_the_nodes_own_apps(world: World) -> None:
    mine, other = (environment_of(world.service, app) for app in ("mine", "other"))
    client, inside = bucket_client(world, mine), world.service.machine.namespace.call
    inside(lambda: client.put_object(Bucket="mine", Key="a.txt", Body=b"hello"))
    assert inside(lambda: client.get_object(Bucket="mine", Key="a.txt")["Body"].read()) == b"hello"
    at_home, tunnelled = bucket_client(world, other), bucket_client(world, other, mine["AWS_ENDPOINT_URL"])
    assert world.laptop.machine.namespace.call(lambda: at_home.list_objects_v2(Bucket="other"))["KeyCount"] == 0
    with pytest.raises(ClientError, match="InvalidAccessKeyId"):
        inside(lambda: tunnelled.list_objects_v2(Bucket="other"))


@pytest.mark.parametrize("method", ["cancel", "cancel_safe"])  # only the second uses TLS
def test_a_query_can_be_cancelled(world: World, method: str) -> None:
    finished = threading.Event()

    def cancel() -> None:
        while not finished.wait(0.1):
            world.service.machine.namespace.call(getattr(connection, method))

    with world.connect() as connection:
        thread = threading.Thread(target=cancel)
        thread.start()
        try:
            with pytest.raises(psycopg.errors.QueryCanceled):
                connection.execute("SELECT pg_sleep(60)")
        finally:
            finished.set()
            thread.join()


@pytest.mark.nightly
def test_sessions_are_bounded(world: World) -> None:
    wait_until("earlier sessions have ended", lambda: not world.laptop.status()["database"]["connections"])
    with ExitStack() as held:
        for _ in range(SESSIONS_MAX):  # logins in progress, which the database's limit for a role does not count
            raw = held.enter_context(world.connect_raw())
            raw.sendall(startup("app_mine", "freecloud", {}))
            assert raw.recv(1) == b"R"
        with pytest.raises(psycopg.OperationalError, match="too many connections from this hosted node"):
            world.connect()

    def has_room() -> bool:
        with suppress(psycopg.OperationalError), world.connect():
            return True
        return False

    wait_until("the closed sessions have made room", has_room)


def test_a_wiped_node_returns_as_the_same_member_and_finds_its_rows(world: World) -> None:
    with world.connect() as connection:
        connection.execute("CREATE TABLE notes (body text)")
        connection.execute("INSERT INTO notes VALUES (%s)", ["x" * 300_000])
    before = world.box.status()["node"]["id"]
    world.box.destroy()
    world.box = world.service.start()
    world.url = environment_of(world.service, "mine")["DATABASE_URL"]
    assert world.box.status()["node"]["id"] == before
    with world.connect() as connection:
        assert connection.execute("SELECT body FROM notes").fetchall() == [("x" * 300_000,)]


def test_sessions_end_when_the_app_leaves_the_node(world: World) -> None:
    with world.connect() as connection:
        ok(world.laptop, "apps", "scale", "mine", "--replicas", "0")
        wait_until("the session has ended", lambda: is_closed(connection))
    with pytest.raises(psycopg.OperationalError, match="cannot log in through this hosted node"):
        world.connect()


def test_a_removed_node_stays_up_and_says_why(world: World) -> None:
    done = world.laptop.run("nodes", "remove", "box")
    assert f"delete the service at {world.service.url}" in done.err
    assert "rotate" in done.err
    wait_until("it has said so", lambda: "was removed from its mesh" in world.service.log(world.box))
    assert world.laptop.machine.fetch(f"{world.service.url}/apps/other/")[0] == 410
    assert world.laptop.machine.fetch(f"{world.service.url}/.freecloud/health")[0] == 200


def start_gateway(net: Internet) -> Node:
    machine = net.machine("open")
    gateway = net.node(machine, "gateway")
    assert gateway.up("--public-url", net.edge(machine).url).status == 0
    return gateway


def join_from_home(net: Internet, gateway: Node, name: str) -> Node:
    node = net.node(net.machine("cone"), name)
    done = node.join(ok(gateway, "invite").strip())
    assert done.status == 0, done.err
    return node


@pytest.mark.nightly
def test_the_newer_of_two_starts_wins_and_the_older_stays_up() -> None:
    with network() as net:
        gateway = start_gateway(net)
        with closing(Service.add(net, gateway, "box")) as service:
            old = service.start()
            wait_until("the first start is linked", lambda: old.status()["links"] == 1)
            new = service.start(PORT + 1)  # the edge does not lead to it, so it must dial
            wait_until("the older start has given way", lambda: "stops dialling" in service.log(old))
            wait_until("the newer start is linked", lambda: "connected to the mesh" in service.log(new))
            deploy(net, gateway, "mine", ON_HOSTED)
            assert (old.status()["links"], new.status()["links"]) == (0, 1)
            assert "stops dialling" not in service.log(new)


@pytest.mark.nightly
def test_members_come_and_go_around_a_hosted_node() -> None:
    with network() as net:
        gateway = start_gateway(net)
        first = join_from_home(net, gateway, "first")
        with closing(Service.add(net, gateway, "box")) as service:
            box = service.start()
            late = join_from_home(net, gateway, "late")
            wait_until("the later member is linked", lambda: box.status()["links"] == 3)

            def stale() -> list[str]:
                return [warning for warning in gateway.status()["warnings"] if "hosted node box is stale" in warning]

            assert not stale()
            first_id = first.status()["node"]["id"]
            assert "freecloud nodes refresh box" in gateway.run("nodes", "remove", "first", "--force", first_id).err
            service.variables |= variables_in(ok(late, "nodes", "refresh", "box"))
            assert stale()
            box.destroy()
            service.start()
            wait_until("the warning has gone", lambda: not stale())


@pytest.mark.nightly
def test_the_database_fails_over_to_another_trusted_node() -> None:
    with network() as net:
        machines = [net.machine("open") for _ in range(3)]
        nodes = [net.node(machine, f"n{number}") for number, machine in enumerate(machines)]
        assert nodes[0].up("--listen", f"{machines[0].address}:6700").status == 0
        for node in nodes[1:]:
            assert node.join(ok(nodes[0], "invite").strip(), "--listen", f"{node.machine.address}:6700").status == 0
        net.cluster.wait_voters()
        with closing(Service.add(net, nodes[0], "box")) as service:
            box = service.start()
            wait_until("all are linked", lambda: box.status()["links"] == 3)
            deploy(net, nodes[0], "mine", ON_HOSTED)
            url = environment_of(service, "mine")["DATABASE_URL"]
            with connect(service.machine, url) as connection:
                connection.execute("CREATE TABLE kept AS SELECT 7 AS number")
                serving = wait_until(
                    "a node reports the session",
                    lambda: next((node for node in nodes if node.status()["database"]["connections"]), None),
                )
                serving.machine.block()
                with connect(service.machine, url) as second:
                    assert second.execute("SELECT number FROM kept").fetchone() == (7,)


@contextmanager
def homes_around_a_hosted_node() -> Iterator[tuple[Service, Node, list[Node]]]:
    """Start three homes that reach each other only through `box`. Two of them join after it was added."""
    with network() as net:
        homes = [net.node(net.machine("symmetric"), name) for name in ("laptop", "pi", "nas")]
        assert homes[0].up().status == 0
        with closing(Service.add(net, homes[0], "box")) as service:
            box = service.start()
            wait_until("the laptop has dialled", lambda: state_of(homes[0], "box") == "alive")
            for home in homes[1:]:
                done = home.join(ok(homes[0], "invite").strip())
                assert done.status == 0, done.err
            wait_until("all vote", lambda: all(len(home.status()["quorum"]["voters"]) == 3 for home in homes))
            yield service, box, homes


@pytest.mark.nightly
def test_the_only_relay_is_not_removed_until_there_is_another() -> None:
    with homes_around_a_hosted_node() as (service, _, (laptop, pi, _nas)):
        done = pi.run("nodes", "remove", "box")
        assert (done.status, "reach each other only through it" in done.err) == (4, True), done.err
        with closing(Service.add(service.net, laptop, "second")) as second:
            other = second.start()
            wait_until("all homes are linked to it", lambda: other.status()["links"] == 3)
            ok(pi, "nodes", "remove", "box")
            wait_until("writes go on", lambda: laptop.run("nodes", "label", "pi", "a=b").status == 0)


@pytest.mark.nightly
def test_nodes_that_joined_later_get_back_into_a_wiped_node_without_a_quorum() -> None:
    with homes_around_a_hosted_node() as (service, box, (laptop, pi, _nas)):
        assert [warning for warning in pi.status()["warnings"] if "lacks nas, pi" in warning]
        laptop.destroy()
        box.destroy()
        box = service.start()
        wait_until("the cause is shown", lambda: "nodes refresh box" in ok(pi, "nodes", "why", "box"))
        done = pi.run("nodes", "refresh", "box")
        assert (done.status, "no quorum" in done.err) == (0, True), done.err
        service.variables |= variables_in(done.out)
        box.destroy()
        service.start()
        wait_until("writes go on", lambda: pi.run("nodes", "label", "pi", "a=b").status == 0)
        wait_until("the warning has gone", lambda: "lacks" not in str(pi.status()["warnings"]))


@pytest.mark.nightly
def test_the_file_with_the_key_is_private(tmp_path: Path) -> None:
    with network() as net:
        laptop = net.node(net.machine("cone"), "laptop")
        assert laptop.up().status == 0
        words = ["nodes", "add", "--home", str(laptop.home), "--provider", "manual", "--url", "https://127.0.0.1:9"]
        with (file := tmp_path / "node.env").open("w") as stdout:
            file.chmod(0o644)
            subprocess.run([*laptop.command, *words], stdout=stdout, check=True, timeout=60)
        assert (file.stat().st_mode & 0o777, len(variables_in(file.read_text()))) == (0o600, 2)


@pytest.mark.nightly
def test_an_app_on_a_hosted_node_gets_its_postgres_database() -> None:
    environment = mirror_environment()
    with network() as net:
        laptop = net.node(net.machine("cone"), "laptop")
        laptop.environment = {**laptop.environment, **environment}
        assert laptop.up().status == 0
        with closing(Service.add(net, laptop, "box")) as service:
            service.start()
            wait_until("the laptop has dialled", lambda: state_of(laptop, "box") == "alive")
            deploy(net, laptop, "mine", ON_HOSTED, database="{engine: postgres}")
            with connect(service.machine, environment_of(service, "mine")["DATABASE_URL"]) as session:
                version, database = session.execute("SELECT version(), current_database()").fetchone()
            assert (version.startswith("PostgreSQL 18"), database) == (True, "mine")
