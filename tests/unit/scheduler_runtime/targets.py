"""Targets for the hostile app: listeners and files that the test creates, inside its own network namespace.

A second namespace behind a veth pair plays a remote machine, so that its addresses are not reached over loopback. Its
link-local address stands in for a metadata service: the sandbox denies the whole link-local range. The addresses of
real services are checked in test_socket_rules.py, which sends no packets.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import selectors
import socket
import stat
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.e2e.isolation import ADDRESS, is_apart
from tests.e2e.namespaces import Namespace

DEVICE = "to-remote"
NEAR_END = "169.254.77.1"
MOCK_METADATA = "169.254.77.2"
FAR = "198.51.100.7"
REMOTE_PORT = 80
ANSWER = b"HTTP/1.1 200 OK\r\n\r\n"


def require_own_network() -> None:
    """Skip the test unless it runs in a network namespace that its own process created."""
    if not is_apart():
        pytest.skip("needs a network namespace of its own: run as root, with `pytest -n 1` or `make integration`")


@contextmanager
def targets() -> Iterator[dict[str, str]]:
    """Create the hostile app's network and system targets, and yield the variables that name them."""
    require_own_network()
    with contextlib.ExitStack() as stack:
        hosts = dict.fromkeys(("neighbour_tcp", "api", "ingress", "mesh"), "127.0.0.1") | {"outside": ADDRESS}
        listeners = {name: stack.enter_context(socket.create_server((host, 0))) for name, host in hosts.items()}
        abstract = f"freecloud-test-{secrets.token_hex(4)}"
        unix = stack.enter_context(socket.socket(socket.AF_UNIX))
        unix.bind("\0" + abstract)
        unix.listen()
        datagrams = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        datagrams.bind(("127.0.0.1", 0))
        with socket.create_server(("127.0.0.1", 0)) as freed:
            freed_port = freed.getsockname()[1]
        stack.enter_context(_answering([*listeners.values(), unix], datagrams, freed_port))
        stack.enter_context(remote_machine())
        sockets = {**listeners, "neighbour_udp": datagrams}
        named = {
            **{name: "{}:{}".format(*each.getsockname()) for name, each in sockets.items()},
            **stack.enter_context(_system_files()),
            "freed_port": f"127.0.0.1:{freed_port}",
            "metadata": f"{MOCK_METADATA}:{REMOTE_PORT}",
            "abstract_socket": abstract,
            "network_device": "lo",
            "kernel_parameter": "/proc/sys/net/ipv4/ip_default_ttl",
            "hostname": socket.gethostname(),
        }
        yield {f"HOSTILE_{name.upper()}": target for name, target in named.items()}


@contextmanager
def _system_files() -> Iterator[dict[str, str]]:
    """Create stand-ins for a password file, a system folder and a memory device, with the usual owners and modes."""
    with tempfile.TemporaryDirectory(prefix="fc-system-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        (folder / "lib").mkdir(mode=0o755)
        (folder / "passwords").touch(mode=0o600)
        (folder / "passwords").write_text("not a password")
        with contextlib.suppress(PermissionError):  # the tests allow for machines on which no device can be made
            os.mknod(folder / "zero", stat.S_IFCHR | 0o600, os.makedev(1, 5))
        yield {"password_file": f"{name}/passwords", "system_folder": f"{name}/lib", "device_file": f"{name}/zero"}


@contextmanager
def remote_machine() -> Iterator[None]:
    """Serve ANSWER on MOCK_METADATA and FAR from a second network namespace."""
    require_own_network()
    with contextlib.ExitStack() as stack:
        remote = stack.enter_context(contextlib.closing(Namespace()))
        _ip("link", "add", DEVICE, "type", "veth", "peer", "name", "eth0", "netns", str(remote.pid))
        stack.callback(_ip, "link", "delete", DEVICE)
        _ip("address", "add", f"{NEAR_END}/32", "dev", DEVICE)
        _ip("link", "set", DEVICE, "up")
        for address in (MOCK_METADATA, FAR):
            _ip("route", "add", address, "dev", DEVICE)
            remote.run("ip", "address", "add", f"{address}/32", "dev", "eth0")
        remote.run("ip", "link", "set", "eth0", "up")
        remote.run("ip", "route", "add", NEAR_END, "dev", "eth0")
        listener = stack.enter_context(remote.call(lambda: socket.create_server(("", REMOTE_PORT))))
        stack.enter_context(_answering([listener], None, 0))
        yield


def _ip(*words: str) -> None:
    assert is_apart(), "only a network namespace that this process created may be changed"
    subprocess.run(["ip", *words], check=True, capture_output=True, timeout=30)


@contextmanager
def _answering(listeners: list[socket.socket], datagrams: socket.socket | None, freed_port: int) -> Iterator[None]:
    """Answer all that come, and visit the freed port again and again, as its old visitors do."""
    over = threading.Event()

    def answer() -> None:
        with selectors.DefaultSelector() as selector:
            for each in (*listeners, *([datagrams] if datagrams else [])):
                selector.register(each, selectors.EVENT_READ)
            while not over.is_set():
                for key, _ in selector.select(0.05):
                    here = key.fileobj
                    assert isinstance(here, socket.socket)
                    with contextlib.suppress(OSError):
                        if here is datagrams:
                            here.sendto(b"!", here.recvfrom(100)[1])
                            continue
                        visitor, _ = here.accept()
                        with visitor:
                            visitor.sendall(ANSWER)

    def visit() -> None:
        while freed_port and not over.wait(0.05):
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", freed_port), 0.5) as talk:
                talk.sendall(b"who are you?")

    threads = [threading.Thread(target=answer), threading.Thread(target=visit)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        over.set()
        for thread in threads:
            thread.join(10)
