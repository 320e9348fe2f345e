"""The table of open links. It chooses between two links to the same peer, and notifies watchers of changes.

Both ends must keep the same link without coordinating, so the rule uses only what both know: the transport, and which
end dialled. A preferred link still loses if it has stopped responding; `mesh.peers.handshake` checks that and drains it
before the new link is added.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import trio

from mesh.dataclass import dataclass
from mesh.link.clones import same_boot
from mesh.link.hello import Hello
from mesh.link.link import Link
from mesh.names import NodeId
from mesh.transports.kinds import Transport

WATCH_QUEUE = 1024


@dataclass(frozen=True, slots=True)
class LinkOpened:
    """A link to the peer has opened. `hello` is the peer's handshake message."""

    node_id: NodeId
    hello: Hello


@dataclass(frozen=True, slots=True)
class LinkClosed:
    """The link to the peer has closed.

    `by_kernel` means that the peer's machine closed the connection (FIN or RST), so its process has probably exited.
    Otherwise the link timed out, or was closed deliberately.
    """

    node_id: NodeId
    by_kernel: bool


@dataclass(frozen=True, slots=True)
class LinksLagged:
    """The event that a slow subscriber gets in place of the peer connect and disconnect events that it missed.

    The subscriber must read the set of connected peers (`Peers.linked`) again.
    """


LinkEvent = LinkOpened | LinkClosed | LinksLagged


def newer_wins(
    *, old: Transport, new: Transport, old_dialled: bool, new_dialled: bool, own_id_is_smaller: bool
) -> bool:
    """Return whether a second connection to the same peer process replaces a first one that still works.

    Args:
        old, new: The transports of the two links.
        old_dialled: This node dialled the old link.
        new_dialled: This node dialled the new link.
        own_id_is_smaller: This node's id is smaller than the peer's.
    """
    if old is not new:
        return new.is_better_than(old)
    return old_dialled == new_dialled or new_dialled is own_id_is_smaller  # the smaller id's link is kept


class LinkTable:
    """Holds at most one current link per peer, plus the replaced links that are still draining."""

    def __init__(self, own: NodeId) -> None:
        self._own = own
        self.current: dict[NodeId, Link] = {}
        """The current link to each peer. It may be closing; `get` returns only open links."""
        self._all: set[Link] = set()
        self._watchers: dict[trio.MemorySendChannel[LinkEvent], bool] = {}  # True if the watcher missed events

    def get(self, node_id: NodeId) -> Link | None:
        """Return the open link to a peer, or None."""
        link = self.current.get(node_id)
        return link if link is not None and link.open else None

    def linked(self) -> frozenset[NodeId]:
        return frozenset(node_id for node_id, link in self.current.items() if link.open)

    def all_links(self) -> tuple[Link, ...]:
        """Return all links, including those that are draining."""
        return tuple(self._all)

    def prefers(self, old: Link, transport: Transport, dialled: bool) -> bool:
        """Return whether a new connection to a peer, with this transport and direction, would replace the old one."""
        return newer_wins(
            old=old.transport,
            new=transport,
            old_dialled=old.dialled,
            new_dialled=dialled,
            own_id_is_smaller=self._own < old.hello.node_id,
        )

    def add(self, link: Link) -> bool:
        """Add a link. Return False if the existing link to that peer wins, so the caller must drain the new one."""
        node_id = link.hello.node_id
        self._all.add(link)
        old = self.current.get(node_id)
        if old is None or not old.open:
            self.current[node_id] = link
            self._publish(LinkOpened(node_id, link.hello))
            return True
        is_same_boot = same_boot(old.hello, link.hello)
        if is_same_boot and not self.prefers(old, link.transport, link.dialled):
            return False
        self.current[node_id] = link
        if is_same_boot:
            old.drain()
        else:
            self._publish(LinkClosed(node_id, by_kernel=True))
            old.close("the peer restarted")
        self._publish(LinkOpened(node_id, link.hello))
        return True

    def mark_draining(self, link: Link) -> None:
        """Stop using a link for new calls, because the peer has sent GOAWAY."""
        if self.current.get(link.hello.node_id) is link:
            del self.current[link.hello.node_id]
            self._publish(LinkClosed(link.hello.node_id, by_kernel=False))

    def remove(self, link: Link, *, by_kernel: bool) -> None:
        """Remove a link that has ended, and notify the watchers if it was the peer's current link."""
        self._all.discard(link)
        if self.current.get(link.hello.node_id) is link:
            del self.current[link.hello.node_id]
            self._publish(LinkClosed(link.hello.node_id, by_kernel))

    @contextmanager
    def watch(self) -> Iterator[trio.MemoryReceiveChannel[LinkEvent]]:
        """Yield a channel of link events, starting with a `LinkOpened` for each existing link.

        The channel is bounded. A slow watcher gets one `LinksLagged` in place of the events that it missed.
        """
        send, receive = trio.open_memory_channel[LinkEvent](WATCH_QUEUE + len(self.current))
        for node_id, link in self.current.items():
            send.send_nowait(LinkOpened(node_id, link.hello))
        self._watchers[send] = False
        try:
            yield receive
        finally:
            del self._watchers[send]
            send.close()
            receive.close()

    def _publish(self, event: LinkEvent) -> None:
        for send, lagged in self._watchers.items():
            try:
                if lagged:
                    send.send_nowait(LinksLagged())
                    self._watchers[send] = False
                send.send_nowait(event)
            except trio.WouldBlock:
                self._watchers[send] = True
            except trio.BrokenResourceError:
                continue  # its receiver closed the channel early; the watch ends with its block
