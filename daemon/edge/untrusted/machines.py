"""Lists the addresses of the untrusted nodes' machines, which are outside visitors here, as their apps must be.

The list is a file, so that it holds while the daemon of either node restarts and the apps keep running.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from ipaddress import ip_address
from math import inf

import trio

from daemon.cluster.core import NodeCore
from daemon.config.config import PRIVATE_NETWORKS
from daemon.config.inside_addresses import read_untrusted_hosts, untrusted_hosts_path
from daemon.config.machine_network import read_machine_network
from mesh.http.proxies import Address, plain_address
from mesh.http.visitors import hop_address
from mesh.names import NodeId
from mesh.transports.kinds import Transport

logger = logging.getLogger(__name__)

RETRY_S = 5.0

Hosts = set[tuple[str, Address]]


async def list_untrusted_machines(core: NodeCore) -> None:
    """Keep the file current until cancelled."""
    wait, path = core.change_signal.reader(), untrusted_hosts_path(core.config.home)
    written = read_untrusted_hosts(core.config.home)
    while True:
        if (hosts := _current(core, written)) != written:
            try:
                (draft := path.with_suffix(".new")).write_text("".join(f"{node} {host}\n" for node, host in hosts))
                draft.replace(path)
                written = hosts
            except OSError as error:
                logger.warning("cannot update %s, the addresses of untrusted nodes: %s", path, error.strerror)
        await wait(inf if hosts == written else trio.current_time() + RETRY_S)


def machine_hosts(seen: str, claimed: Sequence[bytes]) -> set[Address]:
    """Return a machine's addresses, given the one that its link comes from and those that it reports.

    Behind a NAT or across the internet, it reports addresses of another network, which other machines may have in this
    one. It could also name the owner's devices to shut them out.
    """
    source, hosts = plain_address(seen), set(map(ip_address, claimed))
    if source not in hosts or not _is_neighbour(source):
        hosts = {source}
    return {host for host in hosts if not host.is_loopback}


def _is_neighbour(source: Address) -> bool:
    """Check whether an address is another machine's on a private network, or in the home network's IPv6 prefixes."""
    if source.is_link_local or any(source in network for network in PRIVATE_NETWORKS):
        return not source.is_loopback  # a local proxy or tunnel may carry a link from anywhere
    try:
        return source.version == 6 and any(source in prefix for prefix in read_machine_network().lan)
    except OSError as error:
        logger.debug("%s counts as a neighbour, because the routes are unknown: %s", source, error)
        return True  # its apps must not become inside visitors


def _current(core: NodeCore, known: Hosts) -> Hosts:
    state = core.ledger.state
    hosts: Hosts = set()
    for node, member in state.active_members().items():
        if member.trusted or node in state.hosted:
            continue
        seen, view = _link_address(core, node), core.views.view().get(node)
        if seen and view is not None and view.record is not None:
            hosts |= {(node, host) for host in machine_hosts(seen, view.record.hosts)}
        else:
            hosts |= {each for each in known if each[0] == node}
    return hosts


def _link_address(core: NodeCore, node: NodeId) -> str:
    """Return the IP address at the other end of a direct link, or ""."""
    link = core.peers.any_link_to(node)
    if link is None or link.transport not in (Transport.TCP, Transport.WEBSOCKET):
        return ""
    return hop_address(link.via.encode())
