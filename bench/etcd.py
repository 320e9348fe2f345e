"""A local cluster of Debian's etcd-server for comparison, with default settings, accessed through its JSON gateway."""

from __future__ import annotations

import base64
import http.client
import json
import socket
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType
from typing import Any

from bench.etcd_certificates import Authority
from bench.installed import missing_program
from bench.samples import NotMeasuredError
from tests.e2e.namespaces import Host

PACKAGES = ("etcd-server", "etcd-client")
READY_S = 30.0
POLL_S = 0.01
CALL_TIMEOUT_S = 5.0


def missing_etcd() -> str:
    """Why there is no etcd to compare with; "" if there is one."""
    return missing_program("etcd", *PACKAGES)


@dataclass(slots=True)
class Member:
    """One etcd process."""

    name: str
    folder: Path
    client_port: int
    peer_port: int
    scheme: str = "http"
    process: subprocess.Popen[bytes] | None = None
    host: Host | None = None

    @property
    def pid(self) -> int:
        if self.process is None:
            raise NotMeasuredError(f"etcd member {self.name} does not run")
        return self.process.pid

    @property
    def address(self) -> str:
        """Where other members reach it."""
        return self.host.address if self.host else "127.0.0.1"

    @property
    def peer_url(self) -> str:
        return f"{self.scheme}://{self.address}:{self.peer_port}"

    def call(self, path: str, body: dict[str, Any], timeout: float = CALL_TIMEOUT_S) -> dict[str, Any] | None:
        """One call of the JSON gateway; None if it was refused or not answered."""
        connection = http.client.HTTPConnection("127.0.0.1", self.client_port, timeout=timeout)
        try:
            if self.host is not None:
                connection.sock = self.host.connect(self.client_port, timeout)
                connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            answer: dict[str, Any] = json.loads(response.read())
            return answer if response.status == 200 else None
        except OSError, http.client.HTTPException, ValueError:
            return None
        finally:
            connection.close()

    def put(self, key: str, value: str, timeout: float) -> bool:
        body = {"key": base64.b64encode(key.encode()).decode(), "value": base64.b64encode(value.encode()).decode()}
        return self.call("/v3/kv/put", body, timeout) is not None

    def leads(self) -> bool:
        answer = self.call("/v3/maintenance/status", {})
        return answer is not None and answer.get("leader") == answer["header"]["member_id"]


@dataclass(slots=True)
class EtcdCluster:
    """Some members; ended and forgotten on leaving the `with`.

    Args:
        secure: Members speak mutual TLS with each other.
        hosts: A network namespace for each member; without, all are on the loopback.
    """

    folder: Path
    count: int = 3
    secure: bool = False
    hosts: Sequence[Host] = ()
    members: list[Member] = field(default_factory=list)
    _authority: Authority = field(default_factory=Authority)

    def __enter__(self) -> EtcdCluster:
        for number in range(self.count):
            self.members.append(self._member(f"e{number}"))
        with ExitStack() as on_failure:
            on_failure.push(self)
            for member in self.members:
                self._start(member, "new")
            self.wait_for_leader()
            on_failure.pop_all()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for member in self.members:
            self.kill(member)

    def wait_for_leader(self) -> Member:
        """The one that leads, once one does and all members answer a write."""
        limit = time.monotonic() + READY_S
        while time.monotonic() < limit:
            if all(member.put("ready", "", 1.0) for member in self.members):
                for member in self.members:
                    if member.leads():
                        return member
            time.sleep(POLL_S)
        raise NotMeasuredError("etcd did not become ready")

    def kill(self, member: Member) -> None:
        """kill -9."""
        if member.process is not None:
            member.process.kill()
            member.process.wait()
            member.process = None

    def restart(self, member: Member) -> None:
        self._start(member, "existing")

    def _member(self, name: str) -> Member:
        host = self.hosts[len(self.members)] if self.hosts else None
        return Member(name, self.folder / name, free_port(), free_port(), "https" if self.secure else "http", host=host)

    def _start(self, member: Member, state: str) -> None:
        client = f"http://127.0.0.1:{member.client_port}"
        options = {
            "name": member.name,
            "data-dir": str(member.folder),
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": member.peer_url,
            "initial-advertise-peer-urls": member.peer_url,
            "initial-cluster": ",".join(f"{other.name}={other.peer_url}" for other in self.members),
            "initial-cluster-state": state,
            "log-level": "error",
        }
        if self.secure:
            options |= self._authority.peer_options(self.folder, member.name, address=member.address)
        prefix = member.host.prefix if member.host else ()
        command = [*prefix, "etcd", *(f"--{name}={value}" for name, value in options.items())]
        member.process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )


def free_port() -> int:
    """A port that nobody has at this moment."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        port: int = listener.getsockname()[1]
        return port
