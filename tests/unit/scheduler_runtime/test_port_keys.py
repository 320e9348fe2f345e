"""Who can connect to the ports of a sandboxed app."""

import random
import socket
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest
import trio

from scheduler import ports
from scheduler.runtimes.process import ProcessRuntime
from scheduler.runtimes.procfs import boottime
from scheduler.runtimes.sandbox import SandboxLevel
from scheduler.runtimes.sandbox_probe import LADDER
from tests.e2e.isolation import ADDRESS
from tests.tiers import missing_in_kernel
from tests.unit.scheduler_runtime.launching import hear, launch_python, soon
from tests.unit.scheduler_runtime.rungs import GROUPS, give, rung
from tests.unit.scheduler_runtime.targets import require_own_network

APP = f"""
import threading
def serve(server):
    while True:
        with server.accept()[0] as client:
            client.sendall(b"hello" + client.getsockopt(socket.IPPROTO_IP, socket.IP_OPTIONS, 40))
given = int(os.environ["PORT"])
for port in (given, 3000):
    server = socket.create_server(("::", port), family=socket.AF_INET6, dualstack_ipv6=True)
    threading.Thread(target=serve, args=(server,), daemon=True).start()
places = [("127.0.0.1", given), ("::1", given), ("{ADDRESS}", given), ("127.0.0.1", 3000)]
tell(own=[socket.create_connection(place, 20).recv(99).decode() for place in places])
time.sleep(600)
"""


@asynccontextmanager
async def running(sandbox, home):
    """Start an app that listens on all addresses and reaches itself. Give its launch, and its two loopback ports."""
    require_own_network()
    port = ports.free_port(random.Random())
    launch = launch_python(home / "apps" / "web-1", APP, spoken=True, environment={"PORT": str(port)})
    launch = replace(give(sandbox, launch, "web-1"), app="web", has_own_ports=True)
    async with hear(launch) as caller:
        run = await ProcessRuntime(sandbox, groups=GROUPS).start(launch, deadline=soon())
        try:
            assert await caller.hear() == {"own": ["hello"] * 4}
            await run.renew(boottime())
            yield launch, (port, run.facts.own_ports[0][1])
        finally:
            await run.stop(5)


def answer(sock, host, port, timeout_s=20.0):
    with sock:
        sock.settimeout(timeout_s)
        try:
            sock.connect((host, port))
        except OSError:
            return None
        sock.settimeout(20)
        return sock.recv(99)


@pytest.mark.nightly_except("bubblewrap")
@pytest.mark.parametrize("which", LADDER, ids=lambda which: which.value)
async def test_only_the_daemon_and_the_app_reach_its_ports_also_after_a_restart(which, home, monkeypatch):
    sandbox = await rung(which, home)
    if not sandbox.has_port_keys:
        missing_in_kernel("this user may not filter TCP sockets")
    async with running(sandbox, home) as (launch, both):
        monkeypatch.setattr(ports, "_keys", {})  # as in a new daemon
        assert await ProcessRuntime(sandbox).adopt(launch.run_folder, launch.run_id, entitled=0.0, deadline=soon())
        for port in both:
            assert answer(ports.loopback_socket(port), "127.0.0.1", port) == b"hello"
            for family, host in ((socket.AF_INET, "127.0.0.1"), (socket.AF_INET, ADDRESS), (socket.AF_INET6, "::1")):
                assert answer(socket.socket(family), host, port, 0.1) is None  # loopback connects within the call


async def test_without_a_filter_the_port_is_at_least_not_on_the_machines_address(home):
    sandbox = await rung(SandboxLevel.BUBBLEWRAP, home)
    if not sandbox.scoped:
        missing_in_kernel("no Landlock in this kernel that bounds ports and scopes")
    async with running(replace(sandbox, supervised=True, own_network=False), home) as (_, (port, _)):
        assert answer(ports.loopback_socket(port), "127.0.0.1", port) == b"hello"
        assert await trio.to_thread.run_sync(answer, socket.socket(), ADDRESS, port) is None
