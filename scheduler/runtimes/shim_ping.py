# ruff: noqa: PTH123
# `pathlib` would double what a shim weighs.
"""Creates the ICMP datagram sockets with which apps and slirp4netns send echo requests.

Linux gives them only to the groups in net.ipv4.ping_group_range, even for root. A root shim joins such a group for the
one call. If the range is empty, as in Debian 12, it admits the app's group, which no user of the machine is in, and
empties the range again after the call. A raw socket would receive the replies to every ping of the machine.

Imported by the shim: small C modules only.

Source: icmp(7).
"""

from __future__ import annotations

import _socket
import fcntl
import os

GROUP_RANGE = "/proc/sys/net/ipv4/ping_group_range"
CURE = "run `sudo sysctl net.ipv4.ping_group_range='0 2147483647'` on the node"


def ping_socket(family: int, kind: int, protocol: int, owner: int | None) -> _socket.socket:
    """Create the socket, or raise OSError. `owner` is the app's uid and gid, if the shim is root."""
    try:
        return _socket.socket(family, kind, protocol)
    except PermissionError:
        if owner is None:
            raise
    with open(GROUP_RANGE, "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another shim may have opened the range for its own call
        first, last = map(int, lock.read().split())
        if first <= last:
            return _socket_of_group(first, family, kind, protocol)
        _set_range(owner, owner)
        try:
            return _socket_of_group(owner, family, kind, protocol)
        finally:
            _set_range(first, last)


def _set_range(first: int, last: int) -> None:
    with open(GROUP_RANGE, "w") as file:
        file.write(f"{first} {last}")


def _socket_of_group(group: int, family: int, kind: int, protocol: int) -> _socket.socket:
    groups = os.getgroups()
    os.setgroups([*groups, group])
    try:
        return _socket.socket(family, kind, protocol)
    finally:
        os.setgroups(groups)
