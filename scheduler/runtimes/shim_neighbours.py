# ruff: noqa: PTH116
# `pathlib` would double what a shim weighs.
"""Gives the other members of a container's `networks` addresses, while the container runs.

The daemon keeps the members of all networks in one file, which stays while it restarts. The shim numbers the apps as it
learns of them, so an address never changes or passes to another app during a run.

Imported by the shim: small C modules only.
"""

from __future__ import annotations

import _socket
import os

from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.shim_wire import decode
from scheduler.runtimes.socket_rules import AF_INET, host_of

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

FIRST_BLOCK, BLOCKS, BLOCK_SIZE = 240, 8, 250
"""Members get addresses from 198.19.240.1 on, in the range that also holds those of `uses`."""

HOSTS_BYTES_MAX = 1 << 18


class Neighbours:
    """The host names that one container can resolve: those of its /etc/hosts, and then those of its networks.

    Args:
        directory: The daemon's file, which maps each network's host names to apps.
        hosts: A descriptor of the container's /etc/hosts. This object closes it.
        own: The container's app and its own address.
    """

    def __init__(
        self, directory: str, networks: Sequence[str], hosts: int, own: tuple[str, str], note: Callable[[str], None]
    ) -> None:
        self._directory, self._networks, self._hosts, self._own, self._note = directory, networks, hosts, own, note
        content = os.pread(hosts, HOSTS_BYTES_MAX, 0)
        self._fixed, self._fixed_bytes = _ipv4_hosts(content), len(content)
        self._version: tuple[int, int, int] | None = None
        self._members: dict[str, str] = {}  # apps by host name
        self._addresses: dict[str, str] = {}  # by app; it only grows
        self._apps: dict[str, str] = {}  # the reverse
        self._written = b""

    def address_of(self, name: str) -> str:
        """Return the address of a host name, or "" if it is not one of these."""
        self._refresh()
        return self._fixed.get(name) or (self._address(self._members[name]) if name in self._members else "")

    def app_at(self, address: bytes) -> str:
        """Return the app that was given the address of a sockaddr, or ""."""
        return self._apps.get(host_of(address), "")

    def is_member(self, app: str) -> bool:
        self._refresh()
        return app in self._members.values()

    def write_hosts(self) -> None:
        """Keep the members at the end of /etc/hosts, for a container that has no resolver of the shim."""
        self._refresh()
        lines = [(self._address(app), name) for name, app in self._members.items() if name not in self._fixed]
        content = "".join(f"{address} {name}\n" for address, name in lines if address).encode()
        if content != self._written:
            try:
                os.pwrite(self._hosts, content, self._fixed_bytes)
                os.ftruncate(self._hosts, self._fixed_bytes + len(content))
                self._written = content
            except OSError as error:
                self._note(f"cannot update the container's /etc/hosts: {error.strerror}")

    def close(self) -> None:
        os.close(self._hosts)

    def _address(self, app: str) -> str:
        if app == self._own[0]:
            return self._own[1]
        if app not in self._addresses:
            block, number = divmod(len(self._addresses), BLOCK_SIZE)
            if block >= BLOCKS:
                self._note(f"cannot resolve {app}: a run knows at most {BLOCKS * BLOCK_SIZE} apps; restart this one")
                return ""
            address = self._addresses[app] = f"198.19.{FIRST_BLOCK + block}.{number + 1}"
            self._apps[address] = app
        return self._addresses[app]

    def _refresh(self) -> None:
        """Read the file if it has changed. The members stay as they are while it is missing or unreadable."""
        try:
            status = os.stat(self._directory)
        except OSError:
            return  # the daemon has not written it yet
        if (version := (status.st_ino, status.st_mtime_ns, status.st_size)) == self._version:
            return
        try:
            listed = decode(read_file(self._directory).decode())
        except ValueError as error:
            self._note(f"cannot read the members of networks from {self._directory}: {error}")
            return
        self._version = version
        self._members = {name: app for each in reversed(self._networks) for name, app in listed.get(each, {}).items()}


def _ipv4_hosts(content: bytes) -> dict[str, str]:
    found: dict[str, str] = {}
    for line in content.decode("latin-1").lower().splitlines():
        address, *names = line.split() or [""]
        try:
            _socket.inet_pton(AF_INET, address)
        except OSError, ValueError:
            continue  # an IPv6 address
        found |= {name: address for name in names if name not in found}
    return found
