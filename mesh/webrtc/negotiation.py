"""Negotiates a WebRTC data channel between two nodes, as the offering or the answering side.

The nodes first compare their addresses and STUN results (the `CHECK` RPC). Only if a channel is possible do both start
their WebRTC child processes, and one RPC (`CONNECT`) exchanges the SDP offer and answer.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import trio

from mesh.errors import FreecloudError
from mesh.names import NodeId
from mesh.peers.peers import Peers
from mesh.transports.kinds import Transport
from mesh.transports.stream import Stream
from mesh.webrtc.diagnosis import Side, can_connect, explain
from mesh.webrtc.probe import Prober
from mesh.webrtc.process import DESCRIBE_S, Channel, ChildProcess
from mesh.webrtc.sdp import sanitize
from mesh.webrtc.service import CHECK, CONNECT, Description, Network

CHECK_S = 10.0
"""The timeout of the `CHECK` call, which covers the peer's STUN query and the round trip."""


class Negotiator:
    def __init__(
        self,
        node_id: NodeId,
        peers: Peers,
        nursery: trio.Nursery,
        stun: str,
        name_of: Callable[[NodeId], str],
        environment: Mapping[str, str],
    ) -> None:
        self._node_id = node_id
        self._peers = peers
        self._nursery = nursery
        self._name_of = name_of
        self._prober = Prober(stun)
        self._child = ChildProcess(nursery, environment, lambda: name_of(node_id))

    async def open(self, peer: NodeId) -> Stream:
        """Negotiate a WebRTC data channel with a peer, as the offering side, and return it once it is open."""
        ours = await self._prober.probe()
        theirs = await self._peers.call(peer, CHECK, ours.network, deadline=trio.current_time() + CHECK_S)
        sides = Side(self._name_of(self._node_id), ours.network), Side(self._name_of(peer), theirs)
        if not can_connect(ours.network, theirs):
            raise explain(*sides)
        channel = await self._child.new_channel()
        try:
            offer = Description(sanitize(await channel.describe(ours.stun_server)))
            answer = await self._peers.call(peer, CONNECT, offer, deadline=trio.current_time() + CHECK_S + DESCRIBE_S)
            await channel.set_answer(sanitize(answer.sdp))
            if not await channel.wait_open():
                raise explain(*sides)
        except BaseException:
            await channel.aclose()
            raise
        return channel

    async def check(self, theirs: Network) -> Network:
        """Return this node's addresses and STUN result to a peer that wants to connect by WebRTC.

        If a connection looks possible, start the WebRTC child process now, ahead of the peer's offer.
        """
        ours = (await self._prober.probe()).network
        if can_connect(ours, theirs):
            await self._child.start()
        return ours

    async def answer(self, peer: NodeId, offer: str) -> str:
        """Return the SDP answer to a peer's WebRTC offer, and serve the channel in the background once it opens."""
        offer = sanitize(offer)
        ours = await self._prober.probe()
        channel = await self._child.new_channel()
        try:
            answer = sanitize(await channel.describe(ours.stun_server, offer))
        except BaseException:
            await channel.aclose()
            raise
        self._nursery.start_soon(self._serve, peer, channel)
        return answer

    async def _serve(self, peer: NodeId, channel: Channel) -> None:
        try:
            if await channel.wait_open():
                await self._peers.accept(channel, peer, Transport.WEBRTC)
        except FreecloudError:
            return  # closing the channel fails the peer's attempt, and the peer reports that
        finally:
            await channel.aclose()
