"""The link handshake that follows TLS: it identifies the peer, and rejects removed and cloned nodes."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import NoReturn

import trio

from mesh.errors import RefusedError
from mesh.link.clones import LIVENESS_PING_S, older_wins, rejection_reason, same_boot
from mesh.link.close_reason import EXPLANATIONS, CloseReason, Reason, close_reason_frame
from mesh.link.frame_rate import FramePace, FrameRate
from mesh.link.hello import Hello, exchange_hellos
from mesh.link.link import Link
from mesh.link.link_table import LinkTable
from mesh.link.mux_events import MuxConfig
from mesh.loop.batch import Batch
from mesh.names import NodeId, Role
from mesh.security.tls import UNKNOWN_PEER, TlsStream
from mesh.security.trust import TrustedPeer, TrustStore
from mesh.transports.kinds import Transport

REJECTED = "link.sent-away"

HOSTED_IDLE_S = 5.0
"""The time between pings on an idle link to a hosted node."""

RELAYED_IDLE_S = 30.0
"""The same on a link that a hosted node relays. The relay closes such a link when either of its own two links ends."""


class Handshaker:
    """Runs the link handshake on inbound and outbound TLS connections."""

    def __init__(
        self, trust: TrustStore, links: LinkTable, hello: Callable[[], Hello], config: MuxConfig, batch: Batch
    ) -> None:
        self._batch = batch
        self._trust = trust
        self._links = links
        self._hello = hello
        self._config = config

    async def handshake(
        self, tls: TlsStream, peer: TrustedPeer | None, dialled: bool, transport: Transport, via: str
    ) -> Link:
        """Check the peer's membership, exchange hellos and return the new link. The caller sets the timeout.

        Args:
            tls: The established TLS stream.
            peer: The member that was dialled, or that owns the presented certificate.
            dialled: Whether this side opened the connection.
            transport, via: See `Link`.

        Raises:
            RefusedError: The peer is not a member (`UNKNOWN_PEER`), or was rejected with a close reason (`REJECTED`).
            RejectedByPeer: The peer rejected this node with a close reason.
            UnreachableError, ProtocolError: See `exchange_hellos`.
        """
        certificate = tls.peer_certificate() or b""
        if peer is None and self._trust.was_removed(certificate):
            await self._reject(tls, Reason.REMOVED)
        if peer is None or certificate != peer.certificate:
            raise RefusedError("the peer is not a known member of this mesh", code=UNKNOWN_PEER)
        own = self._hello()
        hello_result = await exchange_hellos(tls, own, peer.node_id)
        await self._resolve_clone(tls, hello_result.hello)
        await self._drain_dead_link(hello_result.hello, transport, dialled)
        if self._trust.by_certificate(peer.certificate) is None:
            raise RefusedError("the peer was just removed from the mesh", code=UNKNOWN_PEER)
        link = Link(
            tls,
            certificate=peer.certificate,
            hello_result=hello_result,
            dialled=dialled,
            config=self._config_for(peer, transport, via),
            batch=self._batch,
        )
        link.transport, link.via = transport, via
        if not peer.trusted:
            link.frame_rate = FrameRate(link.opened_at)
        if not self._trust.role_ok(own.node_id, Role.TRUSTED):
            link.frame_pace = FramePace()
        return link

    def _config_for(self, peer: TrustedPeer, transport: Transport, via: str) -> MuxConfig:
        """Return a new link's settings. The two ends need not agree on its timers, because each answers any ping."""
        config = self._config
        if transport is not Transport.RELAY:
            return replace(config, idle_s=HOSTED_IDLE_S) if peer.is_hosted else config
        # A node accepts REPEAT frames on every relayed link, because the peer may learn first that the relay is hosted.
        relay = self._trust.get(NodeId(via))
        is_metered = peer.trusted and relay is not None and relay.is_hosted
        return replace(config, idle_s=RELAYED_IDLE_S if is_metered else config.idle_s, may_repeat=peer.trusted)

    def own_addresses(self) -> tuple[str, ...]:
        return self._hello().addresses

    def close_frame(self, reason: Reason) -> bytes:
        """Build the close-reason frame that rejects a peer permanently."""
        own = self._hello()
        return close_reason_frame(CloseReason(reason, own.epoch, own.ledger_index))

    async def _resolve_clone(self, tls: TlsStream, new: Hello) -> None:
        """Reject one of two live processes that have the same node identity, by the rule in `mesh.link.clones`."""
        old = self._links.get(new.node_id)
        if old is None or same_boot(old.hello, new) or not await old.ping(LIVENESS_PING_S):
            return
        peer = self._trust.get(new.node_id)
        recorded_nonce = peer.boot_nonce if peer is not None else b""
        if older_wins(old.hello, new, recorded_nonce):
            await self._reject(tls, rejection_reason(old.hello, recorded_nonce))
        old.reject(
            self.close_frame(rejection_reason(new, recorded_nonce)), "another instance of the peer is already connected"
        )

    async def _drain_dead_link(self, new: Hello, transport: Transport, dialled: bool) -> None:
        """Drain the existing connection to a reconnecting peer if it does not answer a ping.

        It is checked only if it would otherwise be kept in preference to the new connection.
        """
        old = self._links.get(new.node_id)
        if old is None or not same_boot(old.hello, new) or self._links.prefers(old, transport, dialled):
            return
        if (old.is_silent() or not await old.ping(LIVENESS_PING_S)) and old.open:
            old.drain()

    async def _reject(self, tls: TlsStream, reason: Reason) -> NoReturn:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await tls.send_all(self.close_frame(reason))
        raise RefusedError("the peer's connection was rejected", why=EXPLANATIONS[reason], code=REJECTED)
