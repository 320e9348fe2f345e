"""What a sandboxed app reaches through `uses`: real sandboxes, shims and the daemon's socket, with given routes."""

import errno
import os
import random
import select
import shutil
import socket
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path

import pytest
import trio
import trio.testing

from consensus.ledger.ledger_state import LedgerState
from daemon.apps.ports.app_access import AppAccess
from daemon.apps.ports.other_nodes import OtherNodes
from scheduler.ingress.context import IngressConfig
from scheduler.ingress.ingress import Ingress
from scheduler.ingress.local import LocalReplicas
from scheduler.ingress.routes import AppRoute, Endpoint, RouteTable, Scaling, Target
from scheduler.ingress.upstreams import MeshUpstreams
from scheduler.ports import assign_key
from scheduler.runtimes.etc_files import hosts_file
from scheduler.runtimes.logs import read_tail
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.runtimes.sandbox_probe import LADDER
from scheduler.runtimes.shim_ping import GROUP_RANGE
from scheduler.runtimes.socket_rules import UDP_PORTS_FILE
from scheduler.services.connector import ServiceConnector
from scheduler.services.shim_server import ShimServer
from scheduler.services.tunnels import ServiceTunnels
from tests.e2e.isolation import ADDRESS
from tests.tiers import missing_in_kernel
from tests.unit.scheduler_runtime.launching import hear, launch_python, soon
from tests.unit.scheduler_runtime.rungs import GROUPS, give, rung
from tests.unit.scheduler_runtime.targets import FAR, remote_machine, require_own_network

USES = (("cache", "redis"), ("counted", "scaled"), ("down", "stopped"), ("nothing", "missing"), ("stale", "stale"))

HELPERS = """
import ctypes, errno, select, subprocess
def talk(sock):
    with sock:
        sock.settimeout(20)
        sock.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
        return sock.makefile().read().split()[-1]
def ask(host, port, family=socket.AF_INET):
    try:
        sock = socket.socket(family)
        sock.connect((host, port))
        return talk(sock)
    except OSError as error:
        return errno.errorcode[error.errno]
"""

BOTH_MODES = pytest.mark.parametrize("supervised", [False, True], ids=["filtered", "supervised"])


@asynccontextmanager
async def services(home, listed=()):
    """Serve `redis` and `secret` directly, and `scaled` through the daemon. Give the replicas' ports."""

    def answering(name):
        async def serve(stream):
            with suppress(trio.BrokenResourceError):
                await stream.receive_some()
                await stream.send_all(f"HTTP/1.0 200 OK\r\n\r\n{name}".encode())

        return serve

    async with trio.open_nursery() as nursery:
        ports, endpoints = {}, {"stopped": Endpoint(AppRoute("stopped", (), (), 0), (6379,))}
        for app in ("redis", "secret", "scaled", "stale"):
            listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
            await nursery.start(trio.serve_listeners, answering(app), listeners)
            ports[app] = listeners[0].socket.getsockname()[1]
            route = AppRoute(app, (Target(app, app, 1, "me"),), (), 0, scaling=Scaling(1, 1))
            endpoints[app] = Endpoint(route, (6379,), is_service=True, is_metered=app == "scaled")
        del ports["stale"]
        upstreams = MeshUpstreams("me", None, LocalReplicas(lambda replica, index: None))
        ingress = Ingress(IngressConfig(), upstreams, random.Random())
        ingress.set_routes(RouteTable(endpoints=endpoints))
        tunnels = ServiceTunnels("me", None, lambda replica, index: ports.get(replica), lambda _: None, lambda _: True)
        connector = ServiceConnector(ingress, tunnels, random.Random())
        others = OtherNodes("me", listed, home / "run", LedgerState, dict)
        access = AppAccess({"ingress": "127.0.0.1:1"}, listed, LedgerState, connector, ports.values, others, tunnels)
        nursery.start_soon(ShimServer(home / "run" / "services.sock", connector, access, lambda kind, text: None).run)
        yield ports
        nursery.cancel_scope.cancel()


async def sandbox_for(which, supervised, home):
    require_own_network()
    sandbox = await rung(which, home)
    if sandbox.why_no_services or (supervised and not sandbox.scoped):
        missing_in_kernel(sandbox.why_no_services or "no Landlock in this kernel that bounds ports and scopes")
    return replace(sandbox, supervised=True, own_network=False) if supervised else sandbox


async def run_app(sandbox, home, code, uses=USES, **changes):
    """Return what the app tells, and the notes in its log."""
    launch = launch_python(home / "apps" / "web-1", HELPERS + code, spoken=True, **changes)
    launch = replace(
        give(sandbox, launch, "web-1"), app="web", uses=uses, services_socket=home / "run" / "services.sock"
    )
    async with hear(launch) as caller:
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
        try:
            told = await caller.hear()
        finally:
            await run.stop(5)
            lines, _ = read_tail(launch.log, 100, 64 * 1024)
            print(*(line.text for line in lines), sep="\n")
    return told, [line.text for line in lines if line.text.startswith(("cannot connect", "dropped"))]


@pytest.mark.nightly_except("bubblewrap")
@BOTH_MODES
@pytest.mark.parametrize("which", LADDER, ids=lambda which: which.value)
async def test_an_app_reaches_the_services_that_it_names_and_no_other(which, supervised, home):
    sandbox = await sandbox_for(which, supervised, home)
    code = """
def registered_first(host):
    sock, poll = socket.socket(), select.epoll()
    sock.setblocking(False)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    poll.register(sock, select.EPOLLIN | select.EPOLLET)
    assert sock.connect_ex((host, 6379)) in (0, errno.EINPROGRESS)
    assert sock.connect_ex((host, 6379)) in (0, errno.EISCONN)
    sock.send(b"?")
    assert poll.poll(20) and sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    return sock.getpeername()[1] == ports["redis"], sock.recv(100).split()[-1].decode()
def removes_filter(option):
    try:
        socket.socket().setsockopt(socket.SOL_SOCKET, option, 0)
    except PermissionError:
        return False
    return True
def reaches_daemon():
    try:
        socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET).connect(daemon)
    except OSError:
        return False
    return True
def reuses(port):
    sock = socket.create_connection(("cache", 6379))
    ctypes.CDLL(None).connect(sock.fileno(), ctypes.create_string_buffer(16), 16)  # disconnects
    sock.setblocking(False)
    try:
        sock.sendto(b"?", socket.MSG_FASTOPEN, ("127.0.0.1", port))  # the shim does not see this call
    except BlockingIOError:
        return bool(select.select([], [sock], [], 0.2)[1])
    except PermissionError:
        return False
tell(
    direct=[ask("cache", 6379), ask("::ffff:198.19.255.1", 6379, socket.AF_INET6), *registered_first("cache")],
    relayed=[ask("counted", 6379), ask("::ffff:198.19.255.2", 6379, socket.AF_INET6), *registered_first("counted")],
    refused=sorted({ask(*where) for where in [
        ("cache", 80), ("cache", 80), ("down", 6379), ("nothing", 6379), ("198.19.255.6", 6379),
        ("127.0.0.1", ports["redis"]), ("127.0.0.1", ports["secret"]),
    ]}),
    stale=ask("stale", 6379) in ("ECONNRESET", "EPIPE"),
    escapes=any([*map(removes_filter, (26, 27, 44, 50)), reaches_daemon(), reuses(ports["redis"])]),
)
"""
    async with services(home) as ports:
        told, notes = await run_app(sandbox, home, f"ports, daemon = {ports}, '{home}/run/services.sock'\n{code}")
    assert told == {
        "direct": ["redis", "redis", True, "redis"],
        "relayed": ["scaled", "scaled", False, "scaled"],
        "refused": ["ECONNREFUSED"],
        "stale": True,
        "escapes": False,
    }
    assert [note.partition(";")[0] for note in notes] == [
        "cannot connect to cache:80: app redis has no port 80",
        "cannot connect to down:6379: stopped has no healthy replica",
        "cannot connect to nothing:6379: app missing not found",
        "cannot connect to 198.19.255.6: this address belongs to no name in `uses`",
        *(
            f"cannot connect to port {ports[app]} of the node: another app's replica uses it"
            for app in ("redis", "secret")
        ),
    ]
    assert "its port is 6379" in notes[0]


@pytest.mark.nightly_except("bubblewrap")
@BOTH_MODES
@pytest.mark.parametrize("which", LADDER, ids=lambda which: which.value)
async def test_an_app_without_uses_reaches_no_service(which, supervised, home):
    sandbox = await sandbox_for(which, supervised, home)
    async with services(home) as ports:
        code = f"""
asked = [ask("198.19.255.1", 6379), ask("127.0.0.1", {ports["redis"]})]
tell(asked=asked, named="198.19" in open("/etc/hosts").read())
"""
        told, _ = await run_app(sandbox, home, code, uses=())
    assert told == {"asked": ["ECONNREFUSED"] * 2, "named": False}


@pytest.mark.nightly
@BOTH_MODES
@pytest.mark.parametrize("which", LADDER, ids=lambda which: which.value)
async def test_curl_asyncio_node_and_many_threads_connect(which, supervised, home):
    if not (shutil.which("curl", path="/usr/bin") and shutil.which("node", path="/usr/bin")):
        pytest.skip("needs curl and node")
    sandbox = await sandbox_for(which, supervised, home)
    code = """
import asyncio
from concurrent.futures import ThreadPoolExecutor
async def with_asyncio(host):
    reader, writer = await asyncio.open_connection(host, 6379)
    writer.write(b"?")
    return (await reader.read()).split()[-1].decode()
def answers(host):
    url = f"http://{host}:6379/"
    script = f"require('http').get('{url}', answer => answer.pipe(process.stdout))"
    programs = [subprocess.check_output(words, text=True) for words in (["curl", "-sS", url], ["node", "-e", script])]
    many = ThreadPoolExecutor(20).map(ask, [host] * 200, [6379] * 200)
    return sorted({*programs, asyncio.run(with_asyncio(host)), *many})
tell(direct=answers("cache"), relayed=answers("counted"))
"""
    async with services(home):
        told, _ = await run_app(sandbox, home, code)
    assert told == {"direct": ["redis"], "relayed": ["scaled"]}


async def test_a_daemon_that_is_gone_refuses_and_one_that_is_slow_gets_the_connection_later(home):
    sandbox = await sandbox_for(SandboxLevel.BUBBLEWRAP, False, home)
    code = "tell(result=socket.socket().connect_ex(('cache', 6379)))"
    told, notes = await run_app(sandbox, home, code)
    assert told == {"result": errno.ECONNREFUSED}
    assert "daemon is not answering" in notes[0]
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as silent:
        silent.bind(str(home / "run" / "services.sock"))
        silent.listen()
        told, _ = await run_app(sandbox, home, code)
        assert told == {"result": 0}
        requests = []
        for _ in range(2):
            with silent.accept()[0] as channel:
                request, descriptors, _, _ = socket.recv_fds(channel, 100, 1)
            requests.append((request, len([os.close(fd) for fd in descriptors])))
    assert requests == [(b"1 find redis 6379 keys", 0), (b"1 carry redis 6379", 1)]


@pytest.mark.nightly
@BOTH_MODES
async def test_a_replica_that_has_died_refuses_and_one_that_accepts_nothing_times_out(supervised, home):
    sandbox = await sandbox_for(SandboxLevel.BUBBLEWRAP, supervised, home)
    code = "tell(result=ask('cache', 6379), next=ask('counted', 6379))"
    async with services(home) as ports:
        with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
            ports["redis"] = full.getsockname()[1]
            told, notes = await run_app(sandbox, home, code)
        assert told == {"result": "ETIMEDOUT", "next": "scaled"}
        assert "did not accept the connection" in notes[0]
        told, _ = await run_app(sandbox, home, code)
        assert told == {"result": "ECONNREFUSED", "next": "scaled"}


def test_a_name_in_uses_has_only_its_own_address():
    hosts = hosts_file(b"10.0.0.5 Cache\n10.0.0.6 db db.example\n", "web-1", ["cache", "db", "web-1"])
    assert hosts.decode().splitlines() == [
        "127.0.0.1 localhost",
        "198.19.255.1 cache",
        "198.19.255.2 db",
        "198.19.255.3 web-1",
        "10.0.0.6 db.example",
    ]


@pytest.mark.integration
@BOTH_MODES
async def test_an_app_reaches_only_the_listed_ports_of_its_node_and_is_refused_at_once(supervised, home):
    sandbox = await sandbox_for(SandboxLevel.BUBBLEWRAP, supervised, home)

    async def greet(stream):
        await stream.receive_some()
        await stream.send_all(b"hello")

    async with trio.open_nursery() as nursery:
        listeners = [(await trio.open_tcp_listeners(0, host=host))[0] for host in ("0.0.0.0", ADDRESS, "0.0.0.0")]
        await nursery.start(trio.serve_listeners, greet, listeners)
        anywhere, on_lan, closed = (each.socket.getsockname()[1] for each in listeners)
        goals = [("127.0.0.1", anywhere), (ADDRESS, anywhere), (ADDRESS, on_lan)]
        goals += [("127.0.0.1", closed), (ADDRESS, closed), (ADDRESS, 1)]
        async with services(home, (anywhere, on_lan)):
            told, notes = await run_app(sandbox, home, f"tell(got=[ask(*each) for each in {goals}])", uses=())
        nursery.cancel_scope.cancel()
    assert told["got"] == ["hello"] * 3 + ["ECONNREFUSED"] * 3
    cure = f"the node's owner can open it with `freecloud up --local-ports {anywhere},{on_lan},"
    assert notes == [
        f"cannot connect to port {closed} of the node: it is closed to apps; {cure}{closed}`",
        f"cannot connect to port 1 of the node: the ingress port is open only at 127.0.0.1:1; {cure}1`",
    ]


@pytest.mark.integration
@BOTH_MODES
async def test_an_app_pings_and_connects_where_any_address_can_be_bound_and_no_group_may_ping(supervised, home):
    sandbox = await sandbox_for(SandboxLevel.BUBBLEWRAP, supervised, home)
    code = f"""
def ping(host):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP) as sock:
        sock.settimeout(20)
        sock.sendto(bytes([8, 0, 0, 0, 0, 0, 0, 1]) + b"echo", (host, 0))
        return sock.recv(100)[8:].decode()
far = socket.create_connection(("{FAR}", 80)).recv(4).decode()
tell(pings=[ping("{FAR}"), ping("{ADDRESS}")], got=[far, ask("{ADDRESS}", 2)])
"""
    binds_any = Path("/proc/sys/net/ipv4/ip_nonlocal_bind")  # like the range, it belongs to this test's network
    Path(GROUP_RANGE).write_text("1 0")
    binds_any.write_text("1")
    try:
        with remote_machine():
            async with services(home):
                told, _ = await run_app(sandbox, home, code, uses=())
    finally:
        binds_any.write_text("0")
    assert told == {"pings": ["echo", "echo"], "got": ["HTTP", "ECONNREFUSED"]}
    assert Path(GROUP_RANGE).read_text().split() == ["1", "0"]


@pytest.mark.nightly
@BOTH_MODES
async def test_an_app_uses_only_the_udp_ports_that_the_daemon_has_listed(supervised, home):
    sandbox = await sandbox_for(SandboxLevel.BUBBLEWRAP, supervised, home)

    async def answer():
        client = (await public.recvfrom(10))[1]
        await closed.sendto(b"closed", client)
        await public.sendto(b"public", client)

    with trio.socket.socket(type=socket.SOCK_DGRAM) as public, trio.socket.socket(type=socket.SOCK_DGRAM) as closed:
        for each in (public, closed):
            await each.bind(("127.0.0.1", 0))
        code = f"""
sock = socket.socket(type=socket.SOCK_DGRAM)
sock.settimeout(20)
sock.sendto(b"?", {closed.getsockname()})
sock.sendto(b"?", {public.getsockname()})
first = sock.recv(10).decode()
connects = [sock.connect_ex(each) for each in ({public.getsockname()}, {closed.getsockname()})]
tell(got=[first, *connects, ask(*{public.getsockname()})])
"""
        async with services(home), trio.open_nursery() as nursery:
            (home / "run" / UDP_PORTS_FILE).write_text(" ".join(map(str, (*range(1, 256), public.getsockname()[1]))))
            nursery.start_soon(answer)
            told, notes = await run_app(sandbox, home, code, uses=())
        assert not select.select([closed], [], [], 0)[0]
        assert notes[0].startswith(f"dropped a datagram to port {closed.getsockname()[1]} of the node: it is closed")
    assert told["got"] == ["public", 0, errno.ECONNREFUSED, "ECONNREFUSED"]


@pytest.mark.parametrize("can_send_keys", [True, False], ids=["this shim", "an older shim"])
async def test_a_port_with_a_key_is_direct_only_for_a_shim_that_can_send_it(can_send_keys, home, monkeypatch):
    monkeypatch.setattr("scheduler.ports._keys", {})
    async with services(home) as ports:
        key = assign_key(ports["redis"])
        await trio.testing.wait_all_tasks_blocked()
        with trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as channel:
            await channel.connect(str(home / "run" / "services.sock"))
            await channel.send(b"1 find redis 6379 keys" if can_send_keys else b"1 find redis 6379")
            answer = (await channel.recv(200)).decode()
    assert answer == (f"direct {ports['redis']} {key.hex()}" if can_send_keys else "relay")
