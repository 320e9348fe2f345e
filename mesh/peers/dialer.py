"""Opens connections to other nodes, by the addresses and relays that `mesh.peers.path_finder` chooses."""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable
from math import inf

import trio

from mesh.errors import FreecloudError, UnreachableError
from mesh.link.bulk_conn import BulkConnection, start_bulk
from mesh.link.close_reason import RejectedByPeer
from mesh.link.hello import FOREIGN, TOO_OLD
from mesh.link.link import Link
from mesh.link.link_table import LinkTable
from mesh.names import NodeId, Role
from mesh.peers.direct_paths import path_to, why_skipped
from mesh.peers.handshake import REJECTED, Handshaker
from mesh.peers.path_finder import LinkFacts, PathFinder
from mesh.peers.path_race import Path
from mesh.peers.relay import LinkRelay
from mesh.security.handshake_limits import HANDSHAKE_S
from mesh.security.tls import ALPN_BULK, OTHER_HOST, UNKNOWN_PEER, TlsContexts, TlsStream
from mesh.security.trust import TrustedPeer, TrustStore
from mesh.transports.address import is_url
from mesh.transports.dial import URL_DIAL_S
from mesh.transports.kinds import Transport
from mesh.transports.stream import Dialler, Stream

DIAL_S = HANDSHAKE_S
"""The limit for a TCP connection to open, and again for the handshake on any path, which takes two round trips."""

WEBRTC_OPEN_S = 30.0

GATEWAY_LINKS_MAX = 16
"""A node keeps links to the gateways with the lowest ids, so that any two nodes have their gateways in common."""


def is_final(error: FreecloudError) -> bool:
    """Return whether a handshake error is a rejection that trying the peer's other addresses or relays cannot fix."""
    return isinstance(error, RejectedByPeer) or error.stable_code in (UNKNOWN_PEER, FOREIGN, TOO_OLD, REJECTED)


class PeerPaths:
    """The state of connecting to one peer: its addresses, retry schedule, running attempts and waiting callers."""

    def __init__(self, node_id: NodeId, finder: PathFinder) -> None:
        self.node_id = node_id
        self.finder = finder
        self.addresses: tuple[str, ...] = ()
        self.skipped: dict[str, str] = {}  # the addresses that are not dialled, each with the reason
        self.is_stale = False  # the finder has not been given `addresses` yet
        self.link: Link | None = None  # the link that the finder knows of
        self.attempts: dict[Path, trio.CancelScope] = {}
        self.wake_driver: trio.Event | None = None  # None while no task drives the finder
        self.outcome = trio.Event()

    def wake_callers(self) -> None:
        outcome, self.outcome = self.outcome, trio.Event()
        outcome.set()


class Dialer:
    """Opens links to peers over the best available path. It is active between `start` and `stop`.

    Args:
        rng: The source of back-off jitter.
        dial: Opens a stream to an address.
        dial_private: Whether to dial private and loopback addresses.
        run_link: Adds a link to the table before its first checkpoint, and runs the link until it closes.
        on_refused: Called with the error when a peer refuses this node.
    """

    def __init__(
        self,
        me: NodeId,
        trust: TrustStore,
        links: LinkTable,
        contexts: TlsContexts,
        handshaker: Handshaker,
        relay: LinkRelay,
        *,
        rng: random.Random,
        dial: Dialler,
        dial_private: bool,
        run_link: Callable[[Link], Awaitable[None]],
        on_refused: Callable[[NodeId, FreecloudError], None],
    ) -> None:
        self._me = me
        self._trust = trust
        self._links = links
        self._contexts = contexts
        self._handshaker = handshaker
        self._relay = relay
        self._rng = rng
        self._dial_address = dial
        self._dial_private = dial_private
        self._run_link = run_link
        self._on_refused = on_refused
        self._peers: dict[NodeId, PeerPaths] = {}
        self._pauses: dict[NodeId, bool] = {}
        self._nursery: trio.Nursery | None = None
        self.open_webrtc: Callable[[NodeId], Awaitable[Stream]] | None = None
        self.attempted = 0
        self.failed = 0

    def start(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._update_gateway_links()

    def stop(self) -> None:
        self._nursery = None

    def paths(self, node_id: NodeId) -> PeerPaths:
        """Return a peer's dialling state, updated with its current addresses."""
        paths = self._entry(node_id)
        if paths.is_stale:
            paths.is_stale = False
            own = self._handshaker.own_addresses()
            reasons = {one: why_skipped(one, own, dial_private=self._dial_private) for one in paths.addresses}
            if self.is_paused(node_id):
                reasons = dict.fromkeys(paths.addresses, f"{node_id} is not dialled while it sleeps")
            paths.skipped = {address: why for address, why in reasons.items() if why}
            paths.finder.set_direct([path_to(address) for address, why in reasons.items() if not why])
        return paths

    def _entry(self, node_id: NodeId) -> PeerPaths:
        if node_id not in self._peers:
            self._peers[node_id] = PeerPaths(node_id, PathFinder(self._rng, lambda: self._relays_to(node_id)))
        return self._peers[node_id]

    def _relays_to(self, node_id: NodeId) -> list[Path]:
        return [] if self.is_paused(node_id) else self._relay.paths_to(node_id)

    def is_paused(self, node_id: NodeId) -> bool:
        peer = self._trust.get(node_id)
        return peer is not None and self._pauses.get(node_id, peer.may_sleep)

    # Events and requests.

    def set_addresses(self, node_id: NodeId, addresses: tuple[str, ...]) -> None:
        paths = self._entry(node_id)
        if addresses == paths.addresses or node_id == self._me:
            return
        paths.addresses, paths.is_stale = addresses, True  # this node's own addresses may not be known yet
        if any(map(is_url, addresses)) is not (node_id in self._relay.gateways):
            self._relay.gateways ^= {node_id}
            self._update_gateway_links()
        if paths.link is not None or paths.wake_driver is not None:
            self._wake(paths)

    def set_paused(self, node_id: NodeId, is_paused: bool) -> None:
        if self._trust.get(node_id) is None or self._pauses.get(node_id) is is_paused:
            return
        self._pauses[node_id] = is_paused
        paths = self._entry(node_id)
        paths.is_stale = True
        if is_paused:
            paths.finder.cancel_search()
            paths.wake_callers()
        self._update_gateway_links()
        self._wake(paths)

    def trust_changed(self) -> None:
        """Stop dialling the nodes that were removed, and fail the callers that wait for them."""
        for node_id in [known for known in self._peers if self._trust.get(known) is None]:
            paths = self._peers.pop(node_id)
            self._relay.gateways.discard(node_id)
            self._pauses.pop(node_id, None)
            for scope in paths.attempts.values():
                scope.cancel()
            self._wake(paths)
            paths.wake_callers()
        self._update_gateway_links()

    def _update_gateway_links(self) -> None:
        kept = [one for one in sorted(self._relay.gateways)[:GATEWAY_LINKS_MAX] if not self.is_paused(one)]
        for node_id, paths in self._peers.items():
            if node_id in kept or paths.finder.is_persistent:
                paths.finder.is_persistent = node_id in kept
                self._wake(paths)

    def seen(self, node_id: NodeId) -> None:
        paths = self._entry(node_id)
        if paths.finder.seen(trio.current_time()) and (paths.link is not None or paths.finder.is_persistent):
            self._wake(paths)

    def search(self, node_id: NodeId) -> bool:
        """Start connecting to a peer unless the back-off forbids it. Return whether attempts are in progress."""
        if self._nursery is None or node_id not in self._peers or self._trust.get(node_id) is None:
            return False
        paths = self.paths(node_id)
        if paths.addresses and not self.is_paused(node_id) and paths.finder.search(trio.current_time()):
            self._wake(paths)
        return paths.finder.is_searching

    def probe(self, node_id: NodeId) -> None:
        """Start dialling a peer directly, because another node has asked this node to relay traffic to that peer."""
        if node_id in self._peers:
            paths = self.paths(node_id)
            paths.finder.probe(trio.current_time())
            self._wake(paths)

    def link_changed(self, node_id: NodeId, why: str = "") -> None:
        """Update the dialling state for a peer after its connection opened, was replaced or closed.

        `why` is the reason for a close.
        """
        if self._trust.get(node_id) is None:
            return
        paths, link, now = self.paths(node_id), self._links.get(node_id), trio.current_time()
        if link is paths.link:
            return
        paths.link = link
        if link is None:
            paths.finder.link_closed(now, why)
        else:
            offers_webrtc = self.offers_webrtc(link)
            facts = LinkFacts(link.transport, link.dialled, link.opened_at, link.hello.boot_nonce, offers_webrtc)
            paths.finder.link_opened(now, facts)
            paths.wake_callers()
            self._relay.forget_refusals(node_id)
            self._offer_as_relay(link)
        self._wake(paths)

    def has_relay(self, node_id: NodeId) -> bool:
        return any(self._relay.path_through(relay, node_id) for relay in self._links.current)

    def unreachable_gateway(self, excluded: NodeId) -> NodeId | None:
        return min(self._relay.gateways - self._links.linked() - {excluded}, default=None)

    def offers_webrtc(self, link: Link) -> bool:
        """Return whether this node should send a WebRTC offer to the link's peer.

        If both nodes can use WebRTC, the one with the lower id sends the offer.
        """
        return self._me < link.hello.node_id and not self.why_no_webrtc(link)

    def why_no_webrtc(self, link: Link) -> str:
        """Return why neither end of this link tries WebRTC, or "" if one does."""
        if not all(self._trust.role_ok(one, Role.TRUSTED) for one in (self._me, link.hello.node_id)):
            return "WebRTC is used only between trusted nodes"
        return "" if self.open_webrtc is not None else f"WebRTC is not available on {self._me}"

    def _offer_as_relay(self, link: Link) -> None:
        """Try a node that has just connected as a relay to the peers that this node is still trying to reach."""
        is_gateway = link.hello.node_id in self._relay.gateways
        for paths in self._peers.values():
            if paths.finder.is_searching:
                if (relay := self._relay.path_through(link.hello.node_id, paths.node_id)) is not None:
                    paths.finder.relay_appeared(relay)
                    self._wake(paths)
            elif is_gateway and paths.link is None:
                self.seen(paths.node_id)

    async def link_to(self, node_id: NodeId, deadline: float) -> Link:
        """Return the link to a peer, connecting first if necessary.

        Raises:
            UnreachableError: No link opened in time, or the last attempt failed and its back-off has not expired.
        """
        while True:
            if (link := self._links.get(node_id)) is not None:
                return link
            if self._trust.get(node_id) is None:
                raise UnreachableError(f"{node_id} is not a known member of this mesh")
            paths = self._entry(node_id)
            if not self.search(node_id):
                why = "it has no known address" if not paths.addresses else str(paths.finder.last_error or "")
                if self.is_paused(node_id):
                    raise UnreachableError(f"{node_id} is asleep", hint=f"run `freecloud nodes wake {node_id}`")
                raise UnreachableError(f"{node_id} cannot be reached", why=why)
            with trio.move_on_at(deadline) as scope:
                await paths.outcome.wait()
            if scope.cancelled_caught:
                # Not a `DeadlineError`, after which the call may have happened.
                raise UnreachableError(f"{node_id} could not be reached in time")

    # Driving a finder.

    def _wake(self, paths: PeerPaths) -> None:
        if paths.wake_driver is not None:
            paths.wake_driver.set()
        elif self._nursery is not None:
            paths.wake_driver = trio.Event()
            self._nursery.start_soon(self._drive, self._nursery, paths)

    async def _drive(self, nursery: trio.Nursery, paths: PeerPaths) -> None:
        """Start and cancel the connection attempts to one peer as they become due, until nothing more is scheduled."""
        try:
            while self._peers.get(paths.node_id) is paths and (peer := self._trust.get(paths.node_id)) is not None:
                paths.wake_driver = woken = trio.Event()
                finder, now = self._refreshed(paths), trio.current_time()
                steps = finder.step(now)
                for path in steps.cancel:
                    paths.attempts.pop(path).cancel()
                for path in steps.start:
                    self.attempted += 1
                    paths.attempts[path] = scope = trio.CancelScope()
                    nursery.start_soon(self._attempt, peer, paths, path, scope)
                if steps.search_failed:
                    self.failed += 1
                    paths.wake_callers()
                if (due := finder.next_deadline(now)) == inf:
                    return
                with trio.move_on_at(due):
                    await woken.wait()
        finally:
            paths.wake_driver = None

    def _refreshed(self, paths: PeerPaths) -> PathFinder:
        """Bring the state machine that schedules dials to a peer up to date, and return it.

        It learns the peer's current addresses, and whether the connection has opened, closed or recovered.
        """
        self.link_changed(paths.node_id, "the peer closed the connection")
        if paths.finder.is_searching and paths.link is not None and not paths.link.is_silent():
            paths.finder.link_recovered()
        return paths.finder

    # One attempt.

    async def _attempt(self, peer: TrustedPeer, paths: PeerPaths, path: Path, scope: trio.CancelScope) -> None:
        """Dial a peer by one address, relay or WebRTC channel, and on success run the connection until it closes."""
        stream: Stream | None = None
        link: Link | None = None
        error: FreecloudError | None = None
        is_authenticated = False
        try:
            with scope:
                try:
                    stream = await self._open(peer.node_id, path)
                    paths.finder.connected(trio.current_time(), path)
                    with trio.fail_after(DIAL_S):
                        tls = await self._secure(stream, peer, path)
                        is_authenticated = True
                        if self._refreshed(paths).may_handshake(path):
                            link = await self._handshaker.handshake(tls, peer, True, path.transport, path.target)
                except trio.TooSlowError:
                    error = UnreachableError(f"{_describe(path)} did not finish the handshake within {DIAL_S:.0f} s")
                except FreecloudError as failure:
                    error = failure
            if paths.attempts.get(path) is scope:
                del paths.attempts[path]
                refusal = error if error is not None and is_authenticated and is_final(error) else None
                paths.finder.finished(trio.current_time(), path, error, is_final=refusal is not None)
                self._wake(paths)
                if refusal is not None:
                    self._on_refused(peer.node_id, refusal)
            if link is not None:
                await self._run_link(link)
        finally:
            if stream is not None:
                await _close(stream)

    async def _open(self, node_id: NodeId, path: Path) -> Stream:
        if self.is_paused(node_id):  # paused since the attempt was queued
            raise UnreachableError(f"{node_id} is asleep")
        if path.transport is Transport.RELAY:
            return await self._relay.dial(NodeId(path.target), node_id)
        if path.transport is Transport.WEBRTC:
            assert self.open_webrtc is not None, "the finder asks for WebRTC only where it is available"
            with trio.move_on_after(WEBRTC_OPEN_S):
                return await self.open_webrtc(node_id)
            raise UnreachableError(f"the WebRTC channel did not open within {WEBRTC_OPEN_S:.0f} s")
        with trio.move_on_after(DIAL_S if path.transport is Transport.TCP else URL_DIAL_S + 1):
            return await self._dial_address(path.target)
        raise UnreachableError(f"{path.target} did not respond in time")

    async def _secure(self, stream: Stream, peer: TrustedPeer, path: Path) -> TlsStream:
        tls = TlsStream(stream, self._contexts.dial(peer.certificate), server_side=False)
        try:
            await tls.handshake()
        except FreecloudError as error:
            if error.stable_code == OTHER_HOST:
                raise UnreachableError(f"{_describe(path)} leads to another machine", code=OTHER_HOST) from error
            raise UnreachableError(f"the handshake with {_describe(path)} failed", why=str(error)) from error
        return tls

    async def open_bulk(self, link: Link, boot_nonce: bytes) -> BulkConnection:
        """Open an extra connection for large RPCs to a peer that is connected by TCP. The caller sets the timeout.

        Raises:
            FreecloudError: The connection failed at all of the peer's TCP addresses.
        """
        error: FreecloudError = UnreachableError("the peer has no known address")
        for address in self.tcp_addresses(link.hello.node_id):
            try:
                return await self._start_bulk(await self._dial_address(address), link, boot_nonce)
            except FreecloudError as failure:
                error = failure
        raise error

    def tcp_addresses(self, node_id: NodeId) -> list[str]:
        """List a peer's TCP addresses that this node may dial, beginning with the last one that worked."""
        return [path.target for path in self.paths(node_id).finder.direct if path.transport is Transport.TCP]

    async def _start_bulk(self, stream: Stream, link: Link, boot_nonce: bytes) -> BulkConnection:
        try:
            context = self._contexts.dial(link.certificate, protocol=ALPN_BULK)
            return await start_bulk(TlsStream(stream, context, server_side=False), link.certificate, boot_nonce)
        except BaseException:
            await _close(stream)
            raise


def _describe(path: Path) -> str:
    if path.transport is Transport.RELAY:
        return f"the connection through {path.target}"
    return path.target or "the WebRTC channel"


async def _close(stream: Stream) -> None:
    with trio.move_on_after(1.0, shield=True):
        await stream.aclose()
