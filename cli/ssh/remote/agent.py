"""Runs on a machine that is added over SSH, and performs the installation steps that the CLI requests on stdin."""

from __future__ import annotations

import errno
import ipaddress
import json
import os
import platform
import socket
import sys
import sysconfig
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from cli.ssh.remote.installation import Installation
from cli.ssh.remote.node import Node, default_home
from cli.ssh.remote.processes import Failure
from cli.ssh.remote.rollback import Rollback

MESH_PORTS = range(6700, 6780)
NARROW_ARCHITECTURES = {"aarch64": "armv7l", "armv8l": "armv7l", "x86_64": "i686"}
"""The architecture of a 32-bit Python on a 64-bit kernel, as on Raspberry Pi OS."""

Answer = dict[str, Any]


class Agent:
    """The installation steps that run on the remote machine, one method each, in the order in which they are called."""

    _node: Node

    def __init__(self) -> None:
        self.installation = Installation()

    def inspect(self, home: str | None, mesh_id: str) -> Answer:
        self.installation.lock()
        self.installation.clean()
        self._node = Node(self.installation, home)
        return {
            "platform": describe_platform(),
            "is_member": self._node.is_member(mesh_id),
            "fingerprint": self.installation.fingerprint(),
        }

    def choose_address(self, peers: Sequence[tuple[str, int]]) -> Answer:
        return {"listen": listen_address(peers, os.environ.get("SSH_CONNECTION", ""))}

    def begin(self, size: int) -> None:
        self.installation.begin(size)

    def add_wheel(self, size: int) -> None:
        self.installation.add_wheel(sys.stdin.buffer, size)

    def complete_with_pip(self, requirements: Sequence[str], pins: Sequence[str]) -> Answer:
        return {"problem": self.installation.complete_with_pip(requirements, pins)}

    def verify(self, fingerprint: str, packages: Sequence[str]) -> None:
        self.installation.verify(fingerprint, packages)

    def start(self, flags: Mapping[str, str], token: str, service: bool) -> Answer:
        """Switch to the new code in one step, so that a lost session does not leave the node stopped."""
        previous = self._node.stop()
        rollback = Rollback(self.installation, self._node, previous) if previous else None
        try:
            of_activation = self.installation.activate(self._node.home, default_home())
            of_path = self.installation.put_on_path()
            is_service, notices = self._node.start(flags, token, service=service)
        except (Failure, OSError) as error:
            if rollback is None:
                raise
            failure = error if isinstance(error, Failure) else failure_of(error, str(self.installation.folder))
            raise rollback.after(failure) from error
        self.installation.clean()
        return {
            "id": self._node.status()["id"],
            "home": str(self._node.home),
            "command": str(self.installation.command),
            "service": is_service,
            "notices": [*notices, *of_activation, *of_path],
        }


def describe_platform() -> Answer:
    """Return the fields of `cli.ssh.platforms.Platform` for this Python."""
    machine, minor, glibc = platform.machine(), sys.version_info.minor, 0
    with suppress(ValueError, OSError):  # musl
        glibc = int((os.confstr("CS_GNU_LIBC_VERSION") or "").partition(".")[2].partition(".")[0])
    return {
        "minor": minor,
        "abi": f"cp3{minor}{'t' if sysconfig.get_config_var('Py_GIL_DISABLED') else ''}",
        "architecture": machine if sys.maxsize > 1 << 32 else NARROW_ARCHITECTURES.get(machine, machine),
        "glibc": glibc,
    }


def listen_address(peers: Sequence[tuple[str, int]], ssh_connection: str) -> str:
    """Choose the address on the route to the mesh, or else the one that SSH reached. Nothing is sent."""
    hosts = []
    for peer_host, peer_port in peers:
        with suppress(OSError):  # no route, or an unknown name
            family, kind, _, _, place = socket.getaddrinfo(peer_host, peer_port, type=socket.SOCK_DGRAM)[0]
            with socket.socket(family, kind) as probe:
                probe.connect(place)
                hosts.append(str(probe.getsockname()[0]))
    for host in [*hosts, *ssh_connection.split()[2:3]]:
        address = ipaddress.ip_address(host)
        if not address.is_loopback and not (address.version == 6 and address.is_link_local):
            for port in MESH_PORTS:
                if _is_free(host, port):
                    return f"[{host}]:{port}" if address.version == 6 else f"{host}:{port}"
    raise Failure("cannot find an address that the other nodes can reach", hint="give one with --listen HOST:PORT")


def _is_free(host: str, port: int) -> bool:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family) as stream, socket.socket(family, socket.SOCK_DGRAM) as datagrams:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            stream.bind((host, port))
            datagrams.bind((host, port))
        except OSError:
            return False
    return True


def serve(marker: str) -> None:
    """Answer requests until the input ends or a step fails."""

    def send(answer: Answer | None) -> None:
        os.write(1, f"\n{marker} {json.dumps(answer or {})}\n".encode())

    os.umask(0o022)  # apps that run as other users read the code
    agent = Agent()
    with suppress(BrokenPipeError, EOFError):  # the session was lost
        try:
            send(None)
            for line in sys.stdin.buffer:
                step, arguments = json.loads(line)
                send(getattr(agent, step)(**arguments))
        except Failure as error:
            send({"error": error.fields})
        except OSError as error:
            send({"error": failure_of(error, str(agent.installation.folder)).fields})
        finally:
            agent.installation.clean()


def failure_of(error: OSError, folder: str) -> Failure:
    if error.errno in (errno.ENOSPC, errno.EDQUOT):
        why = f"cannot write {error.filename or folder}: {error.strerror}"
        return Failure("the disk is full", why=why, hint="free some space there", code="ssh.disk-full")
    return Failure(f"cannot use {error.filename or folder}", why=error.strerror or str(error))
