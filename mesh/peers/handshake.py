"""The link handshake that follows TLS: it identifies the peer, and rejects removed and cloned nodes."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import NoReturn

import trio

from mesh.errors import RefusedError
from mesh.link.clones import PROOF_S, older_stays, same_start, why_not
from mesh.link.close_reason import EXPLANATIONS, LastWord, Reason, last_word_frame
from mesh.link.frame_rate import FrameRate
from mesh.link.hello import Hello, exchange_hellos
from mesh.link.link import Link
from mesh.link.link_table import LinkTable
from mesh.link.mux_events import MuxConfig
from mesh.link.repeats import REPEATS_LEVEL
from mesh.loop.batch import Batch
from mesh.names import NodeId
from mesh.security.tls import STRANGER, TlsStream
from mesh.security.trust import TrustedPeer, TrustStore
from mesh.transports.kinds import Transport

SENT_AWAY = "link.sent-away"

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

    async def greet(
        self, tls: TlsStream, peer: TrustedPeer | None, dialled: bool, transport: Transport, via: str
    ) -> Link:
        """Check the peer's membership, exchange hellos and return the new link. The caller sets the timeout.

        Args:
            tls: The established TLS stream.
            peer: The member that was dialled, or that owns the presented certificate.
            dialled: Whether this side opened the connection.
            transport, via: See `Link`.

        Raises:
            RefusedError: The peer is not a member (`STRANGER`), or was rejected with a close reason (`SENT_AWAY`).
            RejectedByPeer: The peer rejected this node with a close reason.
            UnreachableError, ProtocolError: See `exchange_hellos`.
        """
        certificate = tls.peer_certificate() or b""
        if peer is None and self._trust.was_removed(certificate):
            await self._send_away(tls, Reason.REMOVED)
        if peer is None or certificate != peer.certificate:
            raise RefusedError("the peer is not a known member of this mesh", code=STRANGER)
        greeted = await exchange_hellos(tls, self._hello(), peer.node_id)
        await self._choose_twin(tls, greeted.hello)
        await self._retire_dead_link(greeted.hello, transport, dialled)
        if self._trust.by_certificate(peer.certificate) is None:
            raise RefusedError("the peer was just removed from the mesh", code=STRANGER)
        link = Link(
            tls,
            certificate=peer.certificate,
            greeted=greeted,
            dialled=dialled,
            config=self._config_for(peer, greeted.hello, transport, via),
            batch=self._batch,
        )
        link.transport, link.via = transport, via
        if not peer.trusted:
            link.frame_rate = FrameRate(link.opened_at)
        return link

    def _config_for(self, peer: TrustedPeer, hello: Hello, transport: Transport, via: str) -> MuxConfig:
        """Return a new link's settings. The two ends need not agree on its timers, because each answers any ping."""
        config = self._config
        if transport is not Transport.RELAY:
            return replace(config, idle_s=HOSTED_IDLE_S) if peer.is_hosted else config
        # A node accepts REPEAT frames on every relayed link, because the peer may learn first that the relay is hosted.
        relay, may_repeat = self._trust.get(NodeId(via)), peer.trusted and hello.feature_level >= REPEATS_LEVEL
        is_metered = may_repeat and relay is not None and relay.is_hosted
        return replace(config, idle_s=RELAYED_IDLE_S if is_metered else config.idle_s, may_repeat=may_repeat)

    def own_addresses(self) -> tuple[str, ...]:
        return self._hello().addresses

    def last_word(self, reason: Reason) -> bytes:
        """Build the close-reason frame that rejects a peer permanently."""
        mine = self._hello()
        return last_word_frame(LastWord(reason, mine.epoch, mine.ledger_index))

    async def _choose_twin(self, tls: TlsStream, new: Hello) -> None:
        """Reject one of two live processes that have the same node identity, by the rule in `mesh.link.clones`."""
        old = self._links.get(new.node_id)
        if old is None or same_start(old.hello, new) or not await old.prove(PROOF_S):
            return
        peer = self._trust.get(new.node_id)
        named = peer.boot_nonce if peer is not None else b""
        if older_stays(old.hello, new, named):
            await self._send_away(tls, why_not(old.hello, named))
        old.dismiss(self.last_word(why_not(new, named)), "another instance of the peer is already connected")

    async def _retire_dead_link(self, new: Hello, transport: Transport, dialled: bool) -> None:
        """Drain the existing connection to a reconnecting peer if it does not answer a ping.

        It is checked only if it would otherwise be kept in preference to the new connection.
        """
        old = self._links.get(new.node_id)
        if old is None or not same_start(old.hello, new) or self._links.prefers(old, transport, dialled):
            return
        if (old.is_silent() or not await old.prove(PROOF_S)) and old.open:
            old.retire()

    async def _send_away(self, tls: TlsStream, reason: Reason) -> NoReturn:
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await tls.send_all(self.last_word(reason))
        raise RefusedError("the peer's connection was rejected", why=EXPLANATIONS[reason], code=SENT_AWAY)
