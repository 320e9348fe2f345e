# ruff: noqa: PTH116, PTH208
# `pathlib` would double what a launcher weighs.
"""The keeper's loop: waits for a run's first process, passes it the stop signal, and serves the container's socket."""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]
import _socket
import os
import select

from scheduler.containers import launcher_calls as calls
from scheduler.containers.launcher_calls import LaunchError
from scheduler.containers.launcher_paths import (
    CLOSE_FLOW,
    GET_NAMESPACES,
    GET_SOCKETS,
    GET_TABLES,
    GET_UDP_TABLES,
    OPEN_FLOW,
    SOCKETS_PER_ANSWER,
)
from scheduler.runtimes.procfs import kill

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from scheduler.containers.launcher_clients import ClientSockets
    from scheduler.containers.launcher_network import Slirp
    from scheduler.shares.setgid_folders import HeldCalls

SIGNALS = (_signal.SIGCHLD, _signal.SIGTERM)
NAMESPACES = ("user", "mnt", "net", "pid")
CLIENTS_MAX = 256
SWEEP_AGAIN_MS = 20


class Keeper:
    """Supervises one process. `SIGNALS` must have been blocked since before it started.

    Args:
        first: The process; a child of this one.
        stop_signal: The signal that the process gets when this one gets SIGTERM.
        listener: The container's socket, or None for a tool or a command in a container.
    """

    def __init__(
        self, first: int, stop_signal: int, slirp: Slirp | None, listener: _socket.socket | None, sockets: ClientSockets
    ) -> None:
        self._sockets = sockets
        self._flows: dict[int, set[bytes]] = {}  # by client; a daemon that is killed must leave no routing rules
        self._first = first
        self._stop_signal = stop_signal
        self._slirp = slirp
        self._listener = listener
        self._poll = select.poll()
        self._clients: dict[int, _socket.socket] = {}
        self._commands: dict[int, int] = {}  # by client, the cgroup namespace of the command that it started
        self._ended: list[int] = []  # the namespaces of commands that may still have processes

    def wait(self, held_calls: HeldCalls | None) -> int:
        """Return the wait status of the process. A container with a writable shared folder has `held_calls`."""
        signals, writer = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        _signal.set_wakeup_fd(writer, warn_on_full_buffer=False)
        for number in SIGNALS:
            _signal.signal(number, lambda *_: None)
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, SIGNALS)
        self._poll.register(signals, select.POLLIN)
        if self._listener is not None:
            self._poll.register(self._listener, select.POLLIN)
        if held_calls is not None:
            self._poll.register(held_calls.fileno(), select.POLLIN)
        while (status := self._reap()) is None:
            for fd, _ in self._poll.poll(SWEEP_AGAIN_MS if self._ended else None):
                if fd in self._clients:
                    self._serve(fd)
                elif held_calls is not None and fd == held_calls.fileno():
                    held_calls.serve()
                elif fd != signals:
                    self._accept()
                elif _signal.SIGTERM in os.read(signals, 512):
                    kill(self._first, self._stop_signal)
            self._sweep()
        return status

    def _reap(self) -> int | None:
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if pid in (0, self._first):
                return status if pid else None
            if self._slirp is not None and pid == self._slirp.pid:
                how = os.waitstatus_to_exitcode(status)
                ended = f"was killed by signal {-how}" if how < 0 else f"exited with status {how}"
                raise LaunchError(f"the container lost its network: slirp4netns {ended}")

    def _accept(self) -> None:
        assert self._listener is not None
        client = _socket.socket(fileno=self._listener._accept()[0])  # type: ignore[attr-defined]
        if len(self._clients) >= CLIENTS_MAX:
            client.close()
            return
        client.setblocking(False)
        self._clients[client.fileno()] = client
        self._poll.register(client, select.POLLIN)

    def _serve(self, fd: int) -> None:
        """Answer one request. A client whose request fails is dropped, and reports that itself."""
        given: list[int] = []
        try:
            request, received = calls.receive_descriptors(self._clients[fd])
            if received:
                self._commands[fd] = received[0]
            if request:
                calls.send_descriptors(self._clients[fd], self._answer(fd, request, given), given)
        except OSError:
            request = b""
        for each in given:
            os.close(each)
        if not request:
            self._poll.unregister(fd)
            self._clients.pop(fd).close()
            if fd in self._commands:
                self._ended.append(self._commands.pop(fd))
            for flow in self._flows.pop(fd, ()):
                self._close_flow(flow)

    def _answer(self, fd: int, request: bytes, given: list[int]) -> bytes:
        """Return the answer to a request, and add its descriptors to `given`."""
        kind, flow = request[:1], request[1:]
        if kind == GET_SOCKETS:
            for _ in range(SOCKETS_PER_ANSWER):
                given.append(self._sockets.stream())  # noqa: PERF401 - the caller closes them after an error too
        elif kind == OPEN_FLOW:
            try:
                sock, flow = self._sockets.open_flow(flow)
            except OSError:
                return kind  # the daemon reports the missing socket, and its other flows go on
            given.append(sock)
            self._flows.setdefault(fd, set()).add(flow)
        elif kind == CLOSE_FLOW and flow in self._flows.get(fd, ()):
            self._flows[fd].remove(flow)
            self._close_flow(flow)
        for path in _paths(kind):
            given.append(os.open(path, os.O_RDONLY))  # noqa: PERF401
        return kind + flow

    def _close_flow(self, flow: bytes) -> None:
        try:
            self._sockets.close_flow(flow)
        except OSError as error:
            os.write(2, f"freecloud: cannot remove the route to a UDP client: {error.strerror}\n".encode())

    def _sweep(self) -> None:
        """Kill the processes of commands whose launcher is gone. They all have that launcher's cgroup namespace."""
        for namespace in list(self._ended):
            inode = os.fstat(namespace).st_ino
            pids = [int(name) for name in os.listdir("/proc") if name.isdigit() and _cgroup_namespace(name) == inode]
            for pid in pids:
                kill(pid, _signal.SIGKILL)
            if not pids:
                self._ended.remove(namespace)
                os.close(namespace)


def _paths(request: bytes) -> list[str]:
    """Return the files whose descriptors answer a request."""
    if request == GET_NAMESPACES:
        return [f"/proc/self/ns/{name}" for name in NAMESPACES]
    tables = {GET_TABLES: ("tcp", "tcp6"), GET_UDP_TABLES: ("udp", "udp6")}.get(request, ())
    return [path for name in tables if os.access(path := f"/proc/self/net/{name}", os.F_OK)]


def _cgroup_namespace(pid: str) -> int:
    try:
        return os.stat(f"/proc/{pid}/ns/cgroup").st_ino
    except OSError:
        return 0  # it has exited
