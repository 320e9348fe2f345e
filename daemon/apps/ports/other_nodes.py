"""Finds the ports at which other nodes would take this node's apps for inside visitors, and lists them for the shims.

An app's own connection would arrive there from this machine's address, as the owner's browser does. The shims therefore
pass it to the daemon, and `app_access.py` carries it over the mesh.
"""

from __future__ import annotations

import ipaddress
import logging
from collections.abc import Callable, Mapping
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from daemon.config.config import is_unspecified, split_address
from mesh.names import NodeId
from mesh.port_keys import is_udp, port_number
from scheduler.runtimes.procfs import read_file
from scheduler.runtimes.socket_rules import NODES_FILE, RESOLVER, SOCK_DGRAM, SOCK_STREAM, parse_nodes, show_nodes

if TYPE_CHECKING:
    from consensus.ledger.ledger_state import LedgerState
    from daemon.apps.ports.publications import Publication
    from daemon.base.changes import ChangeSignal
    from gossip.record import NodeRecord
    from gossip.view import MemberView
    from scheduler.runtimes.socket_rules import NodeEntry

logger = logging.getLogger(__name__)

RETRY_S = 5.0


class OtherNodes:
    """The listeners and published ports of the other trusted nodes.

    Args:
        listed: This node's `local_ports` setting.
        folder: That of the daemon's socket for shims.
    """

    def __init__(
        self,
        me: NodeId,
        listed: tuple[int, ...],
        folder: Path,
        state: Callable[[], LedgerState],
        views: Callable[[], Mapping[NodeId, MemberView]],
    ) -> None:
        self._me, self._listed, self._path, self._state, self._views = me, listed, folder / NODES_FILE, state, views
        self._entries = parse_nodes(read_file(str(self._path)))

    async def run(self, changes: ChangeSignal) -> None:
        """Keep the shims' file current until cancelled."""
        wait, written = changes.reader(), self._entries
        while True:
            self._entries = self._current()
            if self._entries != written and await trio.to_thread.run_sync(self._write, show_nodes(self._entries)):
                written = self._entries
            await wait(inf if written == self._entries else trio.current_time() + RETRY_S)

    def records_at(self, host: str, port: int) -> list[NodeRecord]:
        """Return the nodes with this TCP port. Several can claim a floating address; the latest heard is first."""
        packed, views = _packed(host), self._views()
        found = (
            views.get(NodeId(node))
            for node, each, kind, ports in self._entries
            if (each, kind) == (packed, SOCK_STREAM) and port in ports
        )
        return [view.record for view in sorted(filter(None, found), key=lambda view: -view.heard_at) if view.record]

    def _current(self) -> list[NodeEntry]:
        state, views = self._state(), self._views()
        entries: list[NodeEntry] = []
        published: Mapping[int, Publication] | None = None
        for node, member in sorted(state.active_members().items()):
            if node == self._me or not member.trusted:
                continue
            if (view := views.get(node)) is None or view.record is None:  # this daemon has just started
                entries += [each for each in self._entries if each[0] == node]
            elif view.record.hosts:
                published = _publications(state) if published is None else published
                entries += entries_of(view.record, published, self._listed)
        return entries

    def _write(self, content: bytes) -> bool:
        try:
            (draft := self._path.with_suffix(".new")).write_bytes(content)
            draft.replace(self._path)
        except OSError as error:
            logger.warning("cannot update %s, the list of other nodes' ports for apps: %s", self._path, error.strerror)
            return False
        return True


def entries_of(record: NodeRecord, published: Mapping[int, Publication], listed: tuple[int, ...]) -> list[NodeEntry]:
    """List a node's TCP ports for visitors, and those of its UDP ports that are closed to this node's apps."""
    ports = [(SOCK_STREAM, *split_address(each)) for each in (record.ingress_address, record.https_address) if each]
    for key, each in published.items():
        is_open = port_number(key) == RESOLVER or (is_udp(key) and (each.is_public or port_number(key) in listed))
        if each.is_for(record.node_id) and not is_open:
            ports.append((SOCK_DGRAM if is_udp(key) else SOCK_STREAM, each.host or ports[0][1], port_number(key)))
    found: dict[tuple[bytes, int], set[int]] = {}
    for kind, bound, port in ports:
        for host in record.hosts:
            if _includes(bound, host):
                found.setdefault((host, kind), set()).add(port)
    return [(record.node_id, host, kind, frozenset(each)) for (host, kind), each in sorted(found.items())]


def _includes(bound: str, host: bytes) -> bool:
    if is_unspecified(f"{bound}:0"):
        return ":" in bound or len(host) == 4
    return _packed(bound) == host


def _packed(host: str) -> bytes:
    try:
        return ipaddress.ip_address(host).packed
    except ValueError:
        return b""  # a name


def _publications(state: LedgerState) -> Mapping[int, Publication]:
    if not state.ports.releases:
        return {}
    from daemon.apps.ports.publications import publications

    return publications(state)
