"""Starts slirp4netns, which carries a container's outgoing connections, and configures the container's interfaces.

slirp4netns runs inside the container's namespaces. It reaches the machine's network only through the sockets that the
shim's broker makes for it, so the guard of process apps applies.

Source: netdevice(7), `linux/route.h`, slirp4netns(1).
"""

from __future__ import annotations

import _socket
import fcntl
import os
import struct

from scheduler.containers import launcher_calls as calls
from scheduler.containers.launcher_calls import LaunchError
from scheduler.containers.launcher_paths import CONTAINER_ETC
from scheduler.runtimes.shim_wire import SOCKETS_FD

TYPE_CHECKING = False  # what `typing` calls it, without importing `typing`
if TYPE_CHECKING:
    from typing import Any

TAP, MTU, TAP_DEVICE = "tap0", 65520, os.makedev(10, 200)
SIOCADDRT, SIOCSIFFLAGS, SIOCSIFADDR, SIOCSIFNETMASK, SIOCSIFMTU = 0x890B, 0x8914, 0x8916, 0x891C, 0x8922
IFF_UP, RTF_UP, RTF_GATEWAY = 1, 1, 2
READY_FD = 3
MESSAGE_BYTES_MAX = 1024


class Slirp:
    """A running slirp4netns process."""

    def __init__(self, network: dict[str, Any]) -> None:
        self._network = network
        self._ready, ready = os.pipe()
        self._messages, messages = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self.pid = calls.fork(lambda: self._become(ready, messages))
        os.close(ready)
        os.close(messages)

    def _become(self, ready: int, messages: int) -> None:
        null = os.open("/dev/null", os.O_RDWR)
        for place, fd in enumerate((null, null, messages, ready)):
            os.dup2(fd, place)
        os.setsid()
        calls.unshare(calls.NEW_MOUNT, "a mount namespace")
        if "name_server" in self._network:
            _give_names_to_shim(self._network["name_server"])
        calls.mount("tmpfs", "/run", "tmpfs")  # its sandbox keeps /etc and /run
        calls.apply_guard(self._network["guard"], b"s")  # the shim then waits for `_give_tap_to_shim`
        calls.close_from(READY_FD + 1)
        options = [f"--mtu={MTU}", f"--ready-fd={READY_FD}", "--enable-sandbox", "--enable-seccomp"]
        calls.execute([self._network["program"], *options, "--netns-type=path", "/proc/self/ns/net", TAP], {})

    def configure(self) -> None:
        """Wait until the interface exists, and give it its address and route."""
        if not os.read(self._ready, 1):
            raise LaunchError(f"slirp4netns did not start: {self.last_words()}")
        os.close(self._ready)
        bring_up(TAP)
        _give_tap_to_shim(self.pid)
        _control(SIOCSIFMTU, _request(TAP, struct.pack("i", MTU)))
        _control(SIOCSIFADDR, _request(TAP, _address(self._network["address"])))
        _control(SIOCSIFNETMASK, _request(TAP, _address("255.255.255.0")))
        anywhere, gateway = _address("0.0.0.0"), _address(self._network["gateway"])  # noqa: S104
        _control(SIOCADDRT, struct.pack("L16s16s16sH62x", 0, anywhere, gateway, anywhere, RTF_UP | RTF_GATEWAY))

    def last_words(self) -> str:
        try:
            return " ".join(os.read(self._messages, MESSAGE_BYTES_MAX).decode(errors="replace").split())
        except BlockingIOError:
            return ""


def _give_names_to_shim(name_server: str) -> None:
    """Send the shim the container's /etc/hosts, and sockets at this address if there is one; see `shim_networks.py`."""
    writable = calls.MS_BIND | calls.MS_REMOUNT | calls.MS_NOSUID | calls.MS_NODEV
    calls.mount("none", CONTAINER_ETC, flags=writable)  # only in this process's mount namespace
    given = [os.open(f"{CONTAINER_ETC}/hosts", os.O_RDWR)]
    for kind in (_socket.SOCK_DGRAM, _socket.SOCK_STREAM) if name_server else ():
        sock = _socket.socket(_socket.AF_INET, kind)
        sock.bind((name_server, 53))
        if kind == _socket.SOCK_STREAM:
            sock.listen()
        given.append(sock.detach())
    channel = _socket.socket(fileno=SOCKETS_FD)
    calls.send_descriptors(channel, b"n", given)
    channel.detach()


def _give_tap_to_shim(slirp: int) -> None:
    """Send the shim the descriptors that `shim_tap.py` needs, and wait until it has set its filter."""
    given, folder = [], f"/proc/{slirp}/fd"
    try:
        fd = next(int(name) for name in os.listdir(folder) if _is_tap(f"{folder}/{name}"))  # noqa: PTH208
        given.append(calls.copy_descriptor(slirp, fd))
        packets = _socket.socket(_socket.AF_PACKET, _socket.SOCK_RAW, 0)
        packets.bind((TAP, 0))
        given.append(packets.detach())
    except OSError as error:
        loss = "logged" if given else "dropped"
        os.write(2, f"freecloud: datagrams to closed ports of the node will not be {loss}: {error.strerror}\n".encode())
    channel = _socket.socket(fileno=SOCKETS_FD)
    calls.send_descriptors(channel, b"t", given)
    channel.recv(1)
    channel.detach()
    for fd in given:
        os.close(fd)


def _is_tap(path: str) -> bool:
    try:
        return os.stat(path).st_rdev == TAP_DEVICE  # noqa: PTH116
    except FileNotFoundError:
        return False  # it was closed meanwhile


def bring_up(interface: str) -> None:
    _control(SIOCSIFFLAGS, _request(interface, struct.pack("H", IFF_UP)))


def _request(interface: str, value: bytes) -> bytes:
    return struct.pack("16s24s", interface.encode(), value)


def _address(host: str) -> bytes:
    return struct.pack("HH4s8x", _socket.AF_INET, 0, _socket.inet_aton(host))


def _control(request: int, argument: bytes) -> None:
    sock = _socket.socket(_socket.AF_INET, _socket.SOCK_DGRAM)
    try:
        fcntl.ioctl(sock.fileno(), request, argument)
    except OSError as error:
        raise LaunchError(f"cannot configure the container's network: {error.strerror}") from error
    finally:
        sock.close()
