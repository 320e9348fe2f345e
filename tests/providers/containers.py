"""The containers of the provider doubles. Each start runs the real `freecloud up` with an empty state directory.

    visitor -> nginx (TLS) -> Container (counts bytes, wakes) -> the daemon's one HTTP port

On the test internet each start has a machine of its own, which has no UDP and no other way in. No image is built.
"""

from __future__ import annotations

import os
import select
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Literal

from mesh.transports.address import HEALTH_PATH
from scheduler.agent.closed_folders import remove_tree
from tests.e2e.cluster import WAIT_S, Daemon
from tests.e2e.edges import Authority, Edge
from tests.e2e.free_ports import reserve_ports
from tests.e2e.internet import Internet, Machine

LOOPBACK = "127.0.0.1"


class Containers:
    """`environment` is added to every start, for a setting that a test must shorten."""

    def __init__(self, folder: Path, net: Internet | None, command: Sequence[str], run_nodes: bool) -> None:
        self.net, self.command, self.run_nodes = net, command, run_nodes
        self.folder = folder / f"containers.{len(list(folder.glob('containers.*')))}"
        self.folder.mkdir(mode=0o711)
        self.authority = net.authority if net else Authority(self.folder)
        self.environment: dict[str, str] = {}
        self.prefix: tuple[str, ...] = ()  # runs each daemon, for example under a quota
        self.fixed_url = ""  # without `run_nodes`: every service's URL, for a test in which a real node dials it
        self.all: list[Container] = []
        self.numbers = count(1)

    def add(self, name: str) -> Container:
        """Reserve a URL for a service. Nothing runs until `deploy`."""
        self.all.append(Container(self, name))
        return self.all[-1]

    def log_ends(self) -> Iterator[str]:
        for container in self.all:
            yield f"the log of {container.name} ends:\n" + "\n".join(text for _, text in container.logs[-25:])

    def close(self) -> None:
        for container in self.all:
            container.close()


@dataclass
class Start:
    node: Daemon
    process: subprocess.Popen[bytes]
    address: tuple[str, int]

    def stop(self) -> None:
        self.node.destroy()
        self.process.kill()
        self.process.wait()


class Container:
    """One service. With `sleep_after_s` it stops when no byte has come for that long, and a connection starts it."""

    def __init__(self, owner: Containers, name: str) -> None:
        self.name = name
        self.build: Callable[[], Sequence[str]] = lambda: owner.command  # gives each start its `freecloud` command
        self.state: Literal["none", "starting", "live", "failed"] = "none"  # of the newest deployment
        self.variables: dict[str, str] = {}
        self.logs: list[tuple[float, str]] = []  # with the wall time in seconds
        self.starts = self.inbound_bytes = self.connections = 0
        self.sleep_after_s: float | None = None
        self.can_start = True
        self.running: Start | None = None
        self._owner, self._port = owner, 0
        self._ports = ExitStack()  # the reservations of its ports on loopback
        self._wiped: Path | None = None  # the next start's state directory, because an image always has the same path
        self._lock, self._closed = threading.RLock(), threading.Event()
        self._cancelled = threading.Event()  # of the newest deployment
        self._threads: list[threading.Thread] = []
        self._last_byte_at = time.monotonic()
        self._machine = owner.net.machine("hosted") if owner.net and owner.run_nodes else None
        self.url = owner.fixed_url or f"https://{name}.invalid"
        if owner.run_nodes:
            self._open_edge()
        self.host = self.url.removeprefix("https://")

    def deploy(self, variables: Mapping[str, str], port: int) -> None:
        """Begin a deployment. The previous start keeps running until the new one passes its health check.

        `port` is where the provider sends traffic. On loopback a free port replaces it, and is set as PORT.
        """
        self.variables, self._port = dict(variables), port
        self.state = "starting" if self._owner.run_nodes else "live"
        if self._owner.run_nodes:
            self._cancelled = threading.Event()
            self._spawn(self._replace, self._cancelled)

    def cancel(self) -> None:
        """Abandon the deployment that is starting."""
        self._cancelled.set()

    def sleep(self, *, keeps_path: bool = True) -> None:
        """Stop the node and discard its disk. The next connection starts it again.

        Args:
            keeps_path: False gives the next start another state directory, which no saved build fits.
        """
        with self._lock:
            old, self.running = self.running, None
            if old:
                old.stop()
                remove_tree(old.node.home)
                self._wiped = old.node.home if keeps_path else None

    def close(self) -> None:
        if self._closed.is_set() or not self._owner.run_nodes:
            return
        self._closed.set()
        self._edge.stop()
        for thread in self._threads:
            thread.join(WAIT_S)
        self.sleep()
        self._listener.close()
        self._ports.close()

    def _open_edge(self) -> None:
        self._listener = self._socket()
        self._listener.bind((LOOPBACK, 0))
        self._listener.listen(64)
        site = self._machine.site if self._machine else None
        listen = (site.public_address, 443) if site else (LOOPBACK, reserve_ports(self._ports)[0])
        pem, upstream = self._owner.authority.issue(listen[0]), f"{LOOPBACK}:{self._listener.getsockname()[1]}"
        self._edge = Edge(site.border if site else None, self._folder("edge"), pem, listen, upstream)
        self.url = self._edge.url
        self._spawn(self._accept)

    def _folder(self, role: str) -> Path:
        folder = self._owner.folder / f"{role}.{next(self._owner.numbers)}"
        folder.mkdir(mode=0o711)
        return folder

    def _socket(self) -> socket.socket:
        return self._machine.site.border.call(socket.socket) if self._machine else socket.socket()

    def _spawn(self, target: object, *arguments: object) -> None:
        thread = threading.Thread(target=target, args=arguments, daemon=True)  # type: ignore[arg-type]
        thread.start()
        self._threads.append(thread)

    def _replace(self, cancelled: threading.Event) -> None:
        with self._lock:
            new = None if cancelled.is_set() else self._start()
            if cancelled.is_set():
                if new:
                    new.stop()
                return
            if new:
                old, self.running = self.running, new
                if old:
                    old.stop()
            self.state = "live" if new else "failed"

    def _start(self) -> Start | None:
        """Start a daemon, and return it once it is healthy."""
        if self._closed.is_set() or not self.can_start:
            return None
        owner, home, self._wiped = self._owner, self._wiped or self._folder("disk") / "node", None
        command = self.build()
        machine: Machine | None = owner.net.neighbour(self._machine) if owner.net and self._machine else None
        address = (machine.address, self._port) if machine else (LOOPBACK, reserve_ports(self._ports)[0])
        environment = {name: value for name, value in os.environ.items() if name.startswith(("PATH", "PYTHON"))}
        environment |= {"FREECLOUD_HOME": str(home), "SSL_CERT_FILE": str(owner.authority.path), **self.variables}
        environment |= owner.environment | ({} if machine else {"PORT": str(address[1])})
        prefix = machine.prefix if machine else ()
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        words = [*prefix, *owner.prefix, *command, "up"]
        process = subprocess.Popen(words, env=environment, start_new_session=True, **streams)
        threading.Thread(target=self._read_log, args=(process,), daemon=True).start()
        start = Start(Daemon(self.name, home, prefix=prefix, command=command), process, address)
        self.starts += 1
        deadline = time.monotonic() + WAIT_S
        while process.poll() is None and time.monotonic() < deadline and not self._closed.wait(0.05):
            if self._is_healthy(address):
                self._last_byte_at = time.monotonic()
                return start
        start.stop()
        shutil.rmtree(home, ignore_errors=True)
        return None

    def _read_log(self, process: subprocess.Popen[bytes]) -> None:
        with process.stdout as stream:
            for line in stream:
                self.logs.append((time.time(), line.decode(errors="replace").rstrip("\n")))

    def _is_healthy(self, address: tuple[str, int]) -> bool:
        with suppress(OSError), self._socket() as probe:
            probe.settimeout(5)
            probe.connect(address)
            probe.sendall(f"GET {HEALTH_PATH} HTTP/1.1\r\nHost: health.invalid\r\nConnection: close\r\n\r\n".encode())
            return probe.recv(12).endswith(b" 200")
        return False

    def _accept(self) -> None:
        while not self._closed.is_set():
            if select.select([self._listener], [], [], 0.05)[0]:
                self.connections += 1
                self._last_byte_at = time.monotonic()
                self._spawn(self._serve, self._listener.accept()[0])
            elif self.running and self.sleep_after_s and time.monotonic() > self._last_byte_at + self.sleep_after_s:
                self.sleep()

    def _serve(self, client: socket.socket) -> None:
        """Pass one connection to the node, after waking it. nginx answers 502 if there is no node."""
        if self.running is None and self.state == "live":
            with self._lock:
                self.running = self.running or self._start()
        with client, suppress(OSError), self._socket() as node:
            if (start := self.running) is None:
                return
            node.connect(start.address)
            while not self._closed.is_set():
                for source in select.select([client, node], [], [], 0.2)[0]:
                    if not (data := source.recv(65536)):
                        return
                    if source is client:
                        self.inbound_bytes += len(data)
                        self._last_byte_at = time.monotonic()
                    (node if source is client else client).sendall(data)
