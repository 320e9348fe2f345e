"""Namespaces for a test process, so that the daemons of two such processes never meet.

Daemons on one machine share its ports and the in-memory folder for secrets. Each process therefore gets a network with
an ordinary address and no way out, and its own in-memory folders. Both end with the process and its children. Only root
can create them.
"""

from __future__ import annotations

import os
import subprocess
import sys
from functools import cache
from pathlib import Path

from scheduler.agent.replica_files import MEMORY_FOLDERS

ADDRESS, ROUTER = "10.76.0.2", "10.76.0.1"
NETWORK = (
    "link set lo up",
    "link add eth0 type veth peer name wall",
    f"address add {ADDRESS}/24 dev eth0",
    "link set wall up",
    "link set eth0 up",
    f"route add default via {ROUTER}",
)

_created: set[tuple[int, int]] = set()
_networks_left: list[int] = []


def is_apart() -> bool:
    """Return whether the calling thread is in network and UTS namespaces that `move_apart` created in this process."""
    return _current_namespaces() in _created


def machine_network() -> int | None:
    """Return a descriptor of the network that this process had before `move_apart`; None if it has not moved."""
    return _networks_left[0] if _networks_left else None


def _current_namespaces() -> tuple[int, int]:
    return Path("/proc/thread-self/ns/net").stat().st_ino, Path("/proc/thread-self/ns/uts").stat().st_ino


@cache
def can_be_apart() -> bool:
    """Whether `move_apart` works here; tried in another process."""
    code = "from tests.e2e.isolation import move_apart; move_apart()"
    return os.geteuid() == 0 and subprocess.run([sys.executable, "-c", code], capture_output=True).returncode == 0


def move_apart() -> None:
    """Move the thread that calls, and all that it starts from now on.

    Raises:
        OSError: This user, or this kernel, may not.
        subprocess.CalledProcessError: The kernel makes no such network.
    """
    with Path("/proc/thread-self/ns/net").open() as network:
        os.unshare(os.CLONE_NEWNS | os.CLONE_NEWNET | os.CLONE_NEWUTS)
        _networks_left.append(os.dup(network.fileno()))
    _created.add(_current_namespaces())
    mounts = [["mount", "--make-rprivate", "/"]]
    mounts += [["mount", "-t", "tmpfs", "tmpfs", place] for place in MEMORY_FOLDERS if os.path.ismount(place)]
    for command in [*mounts, *(["ip", *words.split()] for words in NETWORK)]:
        subprocess.run(command, check=True, capture_output=True, timeout=30)
