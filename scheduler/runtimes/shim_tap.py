"""Drops a container's datagrams to closed ports before slirp4netns reads them, and explains that in its log.

slirp4netns names the destination in each `sendto()`. A check of those calls would slow all UDP tenfold, so the shim
keeps a packet filter on the container's TAP device instead. The container cannot get around it with raw sockets. A
packet socket with the opposite filter wakes the shim only for frames that are dropped.

Imported by the shim, and only for containers and image builds: small C modules only.

Source: `linux/if_tun.h`, packet(7); libslirp's `sotranslate_out4` for the addresses that stand for loopback.
"""

from __future__ import annotations

import _socket
import fcntl
import os
import time

from mesh.loop.linux_calls import filter_argument
from scheduler.runtimes.machine_hosts import ipv4_hosts
from scheduler.runtimes.socket_rules import (
    AF_INET,
    FRAME_HEADER,
    SLIRP_HOSTS,
    SO_ATTACH_FILTER,
    SOCK_DGRAM,
    frame_filter,
)

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from collections.abc import Callable

    from scheduler.runtimes.shim_ports import PortLists

TUNATTACHFILTER, ALL_PROTOCOLS = 0x401054D5, 3
CHECK_EVERY_S, FRAMES_MAX, HEADERS_BYTES = 1.0, 16, 80


class TapGuard:
    """Keeps the filter in step with the machine's addresses and the daemon's lists.

    Args:
        descriptors: The TAP device, and if the kernel has those, a packet socket on it that receives nothing yet.
            This object closes them.
    """

    def __init__(
        self,
        descriptors: list[int],
        lists: PortLists,
        note: Callable[[str], None],
        *,
        watch: Callable[..., None],
        unwatch: Callable[[int], None],
    ) -> None:
        self._tap, self._lists, self._note, self._watch, self._unwatch = descriptors[0], lists, note, watch, unwatch
        self._dropped = _socket.socket(fileno=descriptors[1]) if descriptors[1:] else None
        self._rules: object = None
        self._due, self._is_paused = 0.0, True
        self.check_time()
        if self._dropped:
            self._dropped.bind((self._dropped.getsockname()[0], ALL_PROTOCOLS))

    def wait_s(self) -> float | None:
        return self._due - time.monotonic() if self._is_paused else None

    def check_time(self) -> None:
        if time.monotonic() >= self._due:
            self._update()
            if self._is_paused and self._dropped:
                self._watch(self._dropped.fileno(), self._explain)
            self._is_paused = False

    def close(self) -> None:
        os.close(self._tap)
        if self._dropped:
            self._unwatch(self._dropped.fileno())
            self._dropped.close()

    def _update(self) -> None:
        self._due = time.monotonic() + CHECK_EVERY_S
        try:
            rules = ipv4_hosts(), self._lists.open_udp(), self._lists.of_other_nodes(SOCK_DGRAM)
            if rules != self._rules:
                steps = bytearray(frame_filter(*rules))
                fcntl.ioctl(self._tap, TUNATTACHFILTER, filter_argument(steps))
                if self._dropped:
                    steps = bytearray(frame_filter(*rules, is_opposite=True))
                    self._dropped.setsockopt(_socket.SOL_SOCKET, SO_ATTACH_FILTER, filter_argument(steps))
                self._rules = rules
        except OSError as error:
            self._note(f"cannot update the filter for the container's datagrams: {error.strerror}")

    def _explain(self) -> None:
        """Read a few frames, and then none for a while, because the shim is in none of the container's cgroups."""
        assert self._dropped is not None
        self._update()
        self._is_paused = True
        self._unwatch(self._dropped.fileno())
        for _ in range(FRAMES_MAX):
            try:
                packet = self._dropped.recv(HEADERS_BYTES, _socket.MSG_DONTWAIT)[FRAME_HEADER:]
            except OSError:
                return  # there is no more
            host, port = packet[16:20], packet[(packet[0] & 0xF) * 4 + 2 :][:2]
            address = AF_INET.to_bytes(2, "little") + port + (bytes(4) if host in SLIRP_HOSTS else host) + bytes(8)
            if host != b"\xff" * 4 and (text := self._lists.datagram_refusal(address)):  # many programs broadcast
                self._note(text)
