"""The child process that runs zeroconf, which is too large for the daemon.

It gets no ids and no keys, and uses the messages of `daemon.base.child_job`:

    daemon   {"announcements": [{"name", "interface", "host", "port"}, ...]}
    child    {"name", "address"}       for each announcement that it hears
"""

from __future__ import annotations

import asyncio
import logging
import re
import resource
import socket
from contextlib import suppress
from itertools import count
from typing import Any

from zeroconf import ServiceStateChange
from zeroconf.asyncio import AsyncServiceBrowser, AsyncServiceInfo, AsyncZeroconf

from daemon.base.child_job import run_job, send
from daemon.cluster.discovery.announcements import HASH_BYTES, NONCE_BYTES, SERVICE_TYPE
from mesh.backoff import delay_s
from mesh.errors import FailedError

NAME = re.compile(rf"([0-9a-f]{{{2 * (NONCE_BYTES + HASH_BYTES)}}})\.{re.escape(SERVICE_TYPE)}")

MEMORY_BYTES_MAX = 256 << 20
"""The memory limit of this process, because zeroconf's cache of LAN announcements is unbounded."""

LOOKUPS_MAX = 64
LOOKUP_MS = 3000
ADDRESSES_MAX = 4
REPEAT_S_MIN, REPEAT_S_MAX = 2.0, 30.0
"""Announcements are repeated, because the LAN may have been down when the first ones were sent."""

TTL_S = 120


async def serve(name: str, interface: str, host: str, port: int) -> None:
    """Announce this node on one interface, and report the nodes that are heard there."""
    mdns = AsyncZeroconf(interfaces=[host])
    await mdns.zeroconf.async_wait_for_start()
    for reader in mdns.zeroconf.engine.readers:
        # zeroconf listens on the wildcard address, and would answer queries from other networks.
        with suppress(PermissionError):  # needs root before Linux 5.7
            reader.sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, interface.partition(":")[0].encode())
    own = AsyncServiceInfo(
        SERVICE_TYPE,
        f"{name}.{SERVICE_TYPE}",
        port=port,
        parsed_addresses=[host],
        server=f"{name}.local.",
        other_ttl=TTL_S,
    )
    lookups: set[asyncio.Task[None]] = set()

    def on_change(name: str, state_change: ServiceStateChange, **_: Any) -> None:
        if state_change is not ServiceStateChange.Removed and name != own.name and len(lookups) < LOOKUPS_MAX:
            task = asyncio.create_task(report(mdns, name))
            lookups.add(task)
            task.add_done_callback(lookups.discard)

    browser = AsyncServiceBrowser(mdns.zeroconf, SERVICE_TYPE, handlers=[on_change])
    try:
        await (await mdns.async_register_service(own, cooperating_responders=True))  # a random name needs no probing
        for repeats in count():
            await asyncio.sleep(delay_s(REPEAT_S_MIN, repeats, REPEAT_S_MAX))
            await (await mdns.async_update_service(own))
    finally:
        await browser.async_cancel()
        await mdns.async_close()


async def report(mdns: AsyncZeroconf, service: str) -> None:
    found = NAME.fullmatch(service)
    if found is None:
        return
    info = AsyncServiceInfo(SERVICE_TYPE, service)
    if await info.async_request(mdns.zeroconf, LOOKUP_MS):
        for host in info.parsed_addresses()[:ADDRESSES_MAX]:
            send(name=found[1], address=f"[{host}]:{info.port}" if ":" in host else f"{host}:{info.port}")


async def serve_all(announcements: list[dict[str, Any]]) -> str:
    """Serve until no interface is left that can be used, and return why the first has failed."""
    errors = await asyncio.gather(*(serve(**each) for each in announcements), return_exceptions=True)
    return str(errors[0])


def run(job: dict[str, Any]) -> dict[str, Any]:
    logging.disable()  # zeroconf logs malformed packets, whose text comes from the LAN
    _, hard = resource.getrlimit(resource.RLIMIT_DATA)
    if hard == resource.RLIM_INFINITY or hard > MEMORY_BYTES_MAX:
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, hard))
    raise FailedError("the mDNS process ended", why=asyncio.run(serve_all(job["announcements"])))


if __name__ == "__main__":
    run_job(run, "the mDNS process")
