"""Makes a daemon under a service manager wait for a listening address that appears late, as with a VPN or Wi-Fi.

The daemon cannot leave the retries to systemd, which does not restart it after a usage error and limits its starts.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Callable

import trio

from daemon.cluster.placeholder_api import placeholder_api
from daemon.config.config import WAIT_VARIABLE, Config
from daemon.config.home import Home
from daemon.config.listeners import AddressMissing
from daemon.local.ready import say
from mesh.errors import UnavailableError

RETRY_S = 1.0


def should_wait(config: Config) -> bool:
    """Return whether to wait for a missing address, which the daemon does under a service manager.

    Unit files from earlier versions do not set `WAIT_VARIABLE`, so systemd is also detected directly.
    """
    if config.ready_descriptor is not None:
        return False
    if chosen := os.environ.get(WAIT_VARIABLE):
        return chosen.lower() in ("1", "true", "yes", "on")
    return os.environ.get("SYSTEMD_EXEC_PID") == str(os.getpid())


async def wait_for_address(home: Home, cause: AddressMissing, may_exist: Callable[[], bool]) -> None:
    """Wait until `may_exist` returns True. Meanwhile every local request gets the cause as its error."""
    error = UnavailableError(
        "the daemon is waiting for its address",
        why=f"{cause.what}: {cause.why}",
        hint=f"bring up that network, or {cause.hint}",
        code="daemon.no-address",
    )

    async with placeholder_api(home, lambda: error, can_stop=False):
        say(str(error))
        while True:
            await trio.sleep(RETRY_S)
            if await trio.to_thread.run_sync(may_exist):  # it may resolve a name
                break


def can_bind(host: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.bind((host, 0))
    except OSError:
        return False
    return True
