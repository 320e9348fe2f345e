"""Carries the frames between two member processes through a mesh tunnel.

The follower's node opens the tunnel. It belongs to one epoch, and both nodes close it when that ends.
"""

from __future__ import annotations

import socket
from contextlib import closing, suppress

import trio

from consensus.ledger.features.replica_sets import Member
from daemon.apps.volumes.messages import STORE_MESSAGES, STREAM_TUNNEL, Follow
from daemon.base.clock import deadline_in
from mesh.errors import UnavailableError
from mesh.http.streams import BROKEN
from mesh.peers.peers import Peers
from mesh.rpc.tunnel import Tunnel
from mesh.stream_copy import copy_stream, watched
from scheduler.volumes.member.client import MemberProcess

OPEN_S = 3.0


async def follow(peers: Peers, process: MemberProcess, primary: Member, request: Follow) -> None:
    """Connect a follower to its primary, and return when the stream has ended."""
    header = STORE_MESSAGES.encode(request)
    tunnel = await peers.open_tunnel(primary.node, STREAM_TUNNEL, header, deadline=deadline_in(OPEN_S))
    try:
        await carry(tunnel, process, primary.id, request.epoch)
    finally:
        await tunnel.aclose()


async def carry(tunnel: Tunnel, process: MemberProcess, peer_id: str, epoch: int) -> None:
    """Join a tunnel to the process, until either closes it. The caller's close delivers the process's last bytes."""

    async def carry_incoming() -> None:
        # A process that has closed its socket refuses a write, but may have left bytes for the other direction.
        with suppress(OSError):
            with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
                await copy_stream(tunnel, local)
            nursery.cancel_scope.cancel()

    async with await process.open_stream(peer_id, epoch) as stream:
        try:
            local = watched(socket.fromfd(stream.socket.fileno(), socket.AF_UNIX, socket.SOCK_STREAM))
        except OSError as error:
            raise UnavailableError("cannot open the stream of a replicated volume", why=str(error)) from error
    with closing(local):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(carry_incoming)
            with suppress(*BROKEN):  # the follower's node opens another stream
                await copy_stream(local, tunnel)
            nursery.cancel_scope.cancel()
