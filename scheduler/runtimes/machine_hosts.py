"""Lists this machine's IP addresses in packed form, without the `ctypes` that the daemon's other list needs.

Imported by the shim: small C modules only.

Source: netdevice(7) on SIOCGIFCONF.
"""

from __future__ import annotations

import _socket
import fcntl
from array import array

from scheduler.runtimes.procfs import read_file

SIOCGIFCONF, ENTRY_BYTES, ENTRIES_MAX = 0x8912, 40, 256
GLOBAL_SCOPE = b"00"


def ipv4_hosts() -> list[bytes]:
    """List the addresses of all interfaces but those in 127.0.0.0/8, or raise OSError."""
    return list(dict.fromkeys(host for _, host in ipv4_interfaces()))


def ipv4_interfaces() -> list[tuple[str, bytes]]:
    """List those addresses, each after the name of its interface, or raise OSError."""
    entries = array("B", bytes(ENTRY_BYTES * ENTRIES_MAX))
    request = array("Q", reversed(entries.buffer_info()))
    sock = _socket.socket(_socket.AF_INET, _socket.SOCK_DGRAM)
    try:
        fcntl.ioctl(sock.fileno(), SIOCGIFCONF, request)
    finally:
        sock.close()
    rows = (entries[at : at + ENTRY_BYTES].tobytes() for at in range(0, request[0], ENTRY_BYTES))
    labelled = ((row[:16].partition(b"\0")[0], row[20:24]) for row in rows if row[20] != 127)
    return [(label.partition(b":")[0].decode(errors="surrogateescape"), host) for label, host in labelled]


def ipv6_hosts() -> list[bytes]:
    """List the addresses that are neither loopback nor link-local."""
    rows = (line.split() for line in read_file("/proc/net/if_inet6").splitlines())
    return sorted({bytes.fromhex(row[0].decode()) for row in rows if row[3] == GLOBAL_SCOPE})
