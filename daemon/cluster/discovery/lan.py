"""Looks for missing members on the LAN by mDNS, in a child process that runs only while one is missing.

A member is missing when it has no link and gossip does not see it alive. That holds on both sides of a partition, so
both search. It includes members that have left, which may return and know only this node's old address. A discovered
address is only a hint for the dialer: the TLS handshake verifies the node.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Sequence

import trio

from daemon.base.children import Message, spawn
from daemon.cluster.discovery.announcements import NONCE_BYTES, announced_name, announcer_of
from daemon.cluster.discovery.interfaces import Interface, ip_of, join_host_port, list_interfaces
from daemon.config.config import split_address
from gossip.events import HeardAt, RecordChanged
from gossip.members import MemberState
from gossip.service import Gossip
from mesh.backoff import Backoff
from mesh.errors import FailedError
from mesh.names import MeshId, NodeId
from mesh.peers.peers import Peers

PROGRAM = (sys.executable, "-P", "-m", "daemon.cluster.discovery.mdns_process")

START_AFTER_S = 10.0
"""The time for which a member must be missing before the search starts. It is long enough for a restart."""

START_AFTER_MOVING_S = 2.0
"""The shorter search delay after this node's own address has changed, because the others' have likely changed too."""

CHECK_S = 2.0
RETRY_S_MIN, RETRY_S_MAX = 5.0, 600.0
INTERFACES_MAX = 8
REPORT_PAUSE_S = 0.002
"""The pause after each report of the mDNS process, so that a flood of announcements cannot occupy the daemon."""


def lan_interfaces(listen: str, present: Sequence[Interface]) -> list[Interface]:
    """Return the interfaces with a private address at which a node that listens on `listen` accepts links."""
    ip = ip_of(listen)
    matching = [
        each
        for each in present
        if ip is not None and (each.address.ip == ip or (ip.is_unspecified and each.address.version == ip.version))
    ]
    return [each for each in matching if not each.address.ip.is_global][:INTERFACES_MAX]


class LanDiscovery:
    """Runs the mDNS process while a member is missing, and reports the addresses that it finds.

    Args:
        listen: The address of the mesh port.
        hint: Called with a member and the address at which it was found.
        has_moved: Returns whether this node's address differs from the one in the cluster state.
        log: Adds an event.
    """

    def __init__(
        self,
        me: NodeId,
        mesh_id: MeshId,
        listen: str,
        peers: Peers,
        gossip: Gossip,
        *,
        hint: Callable[[NodeId, str], None],
        has_moved: Callable[[], bool],
        log: Callable[[str], object],
    ) -> None:
        self._me = me
        self._mesh_id = mesh_id
        self._listen = listen
        self._peers = peers
        self._gossip = gossip
        self._hint = hint
        self._has_moved = has_moved
        self._log = log

    async def run(self) -> None:
        """Search whenever a member is missing."""
        backoff = Backoff(RETRY_S_MIN, RETRY_S_MAX)
        while True:
            await self._wait_until_missing()
            try:
                await self._search()
                backoff.reset()
            except (FailedError, OSError) as error:
                retry_s = backoff.failed()
                self._log(f"cannot search the LAN for missing nodes: {error}; retrying in {retry_s:.0f} s")
                await trio.sleep(retry_s)

    def _not_alive(self) -> list[NodeId]:
        views = self._gossip.view().values()
        return [view.node_id for view in views if view.state is not MemberState.ALIVE and view.node_id != self._me]

    def _missing(self) -> set[NodeId]:
        return set(self._not_alive()) - self._peers.linked()

    async def _wait_until_missing(self) -> None:
        """Return when a member has been missing for a while. Set no timer while all are alive."""
        while True:
            with self._gossip.watch() as events:
                while not self._not_alive():
                    while isinstance(await events.receive(), RecordChanged | HeardAt):
                        pass
            missing = self._missing()
            await trio.sleep(START_AFTER_MOVING_S if self._has_moved() else START_AFTER_S)
            if missing & self._missing():
                return

    async def _search(self) -> None:
        """Run the child until no member is missing or the interfaces change."""
        interfaces = lan_interfaces(self._listen, list_interfaces())
        if not interfaces:
            return
        async with spawn(PROGRAM, "the mDNS process") as child:
            self._log(f"searching for missing nodes by mDNS on {', '.join(each.name for each in interfaces)}")
            await child.send({"announcements": self._announcements(interfaces)})
            while self._missing() and lan_interfaces(self._listen, list_interfaces()) == interfaces:
                with trio.move_on_after(CHECK_S):
                    while True:
                        self._handle_report(**await child.receive())
                        await trio.sleep(REPORT_PAUSE_S)

    def _announcements(self, interfaces: Sequence[Interface]) -> list[Message]:
        port = split_address(self._listen)[1]
        announcements = []
        for interface in interfaces:
            ip = interface.address.ip
            name = announced_name(self._mesh_id, self._me, join_host_port(ip, port), os.urandom(NONCE_BYTES))
            announcements.append({"name": name, "interface": interface.name, "host": str(ip), "port": port})
        return announcements

    def _handle_report(self, name: str, address: str) -> None:
        node_id = announcer_of(name, address, self._mesh_id, self._not_alive())
        if node_id is not None:
            self._hint(node_id, address)
