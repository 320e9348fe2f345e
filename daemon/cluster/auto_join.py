"""Joins or creates a mesh from a list of peers and a join secret. Only a node without state loads this module.

While it waits, the node tells its peers that it is in no mesh, and answers health checks.
"""

from __future__ import annotations

import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from math import inf

import trio

from daemon.cluster.bootstrap import Answer, others_of, reason_to_wait
from daemon.cluster.membership import MeshFile
from daemon.config.config import Config
from daemon.config.join_secret import FILE_VARIABLE
from daemon.config.listeners import Listeners, trio_listener
from daemon.config.mesh_limits import for_handshakes
from daemon.config.serving_limits import FOR_OWNER, for_api
from daemon.config.tls import ApiTls
from daemon.local.ready import Ready
from daemon.web import health
from mesh.errors import FreecloudError, OutcomeUnknown, UnavailableError, UnreachableError, UsageError
from mesh.http.asgi import Receive, Scope, Send, serve_asgi
from mesh.loop.accepting import accept_filtered
from mesh.peers.join import serve_join
from mesh.peers.join_secret import NoMesh, handle_secret_request, request_invite
from mesh.security.handshake_limits import HandshakeSlot, UnauthenticatedBudget
from mesh.security.identity import Identity
from mesh.security.invite import InviteToken
from mesh.security.tls import ALPN_JOIN, TlsContexts, TlsStream
from mesh.security.trust import TrustStore
from mesh.transports.tcp import TcpStream

RETRY_S = 1.0
REPEAT_S = 30.0
"""The interval between reports of one reason for waiting. `up --detach` gives up after 60 s of silence."""

DETACHED_WAIT_S = 600.0
"""The time for which a detached node keeps trying to join.

A foreground node has no limit, because its service manager would only start it again.
"""


class AutoJoin:
    """Polls the configured peers until one admits this new node, or until this node is to create the mesh."""

    def __init__(self, config: Config, identity: Identity, listeners: Listeners, ready: Ready) -> None:
        if not config.join_key:
            raise UsageError("--peers needs a join secret", hint=f"name a file that contains it in {FILE_VARIABLE}")
        self._config = config
        self._identity = identity
        self._listeners = listeners
        self._ready = ready
        self._address = config.advertise or listeners.addresses["mesh"]
        self._contexts = TlsContexts(identity, TrustStore())
        self._budget = UnauthenticatedBudget(for_handshakes(config.limits))
        self._reason, self._reported_at = "asking the peers", -inf
        self._is_joining = False

    async def run(self, join: Callable[[InviteToken], Awaitable[MeshFile]]) -> MeshFile | None:
        """Return the mesh that this node joined, or None if it is to create one."""
        config, listeners = self._config, self._listeners
        api_tls = ApiTls(config, self._identity, listeners.addresses)
        tls = api_tls.choose if api_tls.is_enabled else None
        async with trio.open_nursery() as nursery:
            await nursery.start(api_tls.run)
            by_tcp = partial(serve_asgi, limits=for_api(config.limits), tls=tls)
            await nursery.start(by_tcp, self._respond, [_duplicate_listener(listeners.http)])
            await nursery.start(
                partial(serve_asgi, limits=FOR_OWNER), self._respond, [_duplicate_listener(listeners.unix)]
            )
            nursery.start_soon(self._serve_peers, nursery)
            joined = await self._poll_peers(join)
            nursery.cancel_scope.cancel()
        return joined

    async def _poll_peers(self, join: Callable[[InviteToken], Awaitable[MeshFile]]) -> MeshFile | None:
        peers = self._config.peers
        deadline = inf if self._config.ready_descriptor is None else trio.current_time() + DETACHED_WAIT_S
        while trio.current_time() < deadline:
            token, answers = await self._poll_once()
            if token is not None:
                try:
                    self._is_joining = True
                    return await join(token)
                except (UnavailableError, OutcomeUnknown) as error:
                    answers[token.pins[0].addresses[0]] = error
                    self._is_joining = False
            if not (reason := reason_to_wait(peers, self._address, answers)):
                self._ready.waits("no peer is in a mesh: creating one")
                return None
            if reason != self._reason or trio.current_time() >= self._reported_at + REPEAT_S:
                self._reason, self._reported_at = reason, trio.current_time()
                self._ready.waits(reason)
            await trio.sleep(RETRY_S)
        raise UnreachableError(f"this node did not join a mesh within {DETACHED_WAIT_S:.0f} s", why=self._reason)

    async def _poll_once(self) -> tuple[InviteToken | None, dict[str, Answer]]:
        """Ask the other peers at the same time, until one gives an invite or all have answered."""
        tokens: list[InviteToken] = []
        answers: dict[str, Answer] = {}

        async def ask(peer: str) -> None:
            try:
                answer = await request_invite(self._config.join_key, peer)
            except FreecloudError as error:
                answers[peer] = error
                return
            if isinstance(answer, NoMesh):
                answers[peer] = answer
            else:
                tokens.append(answer)
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for peer in others_of(self._config.peers, self._address):
                nursery.start_soon(ask, peer)
        return next(iter(tokens), None), answers

    async def _serve_peers(self, nursery: trio.Nursery) -> None:
        listener = _duplicate_listener(self._listeners.mesh)
        await accept_filtered(
            listener, self._budget.acquire, lambda sock, slot: nursery.start_soon(self._serve_peer, sock, slot)
        )

    async def _serve_peer(self, sock: trio.socket.SocketType, slot: HandshakeSlot) -> None:
        stream = TcpStream(sock)
        handler = partial(handle_secret_request, self._config.join_key, self._identity.certificate, self._reply_no_mesh)
        try:
            # A handshake fails whenever a member dials the node that had this address before.
            with slot.scope, suppress(FreecloudError):
                tls = TlsStream(stream, self._contexts.server(), server_side=True)
                await tls.handshake()
                if tls.protocol() == ALPN_JOIN:
                    await serve_join(tls, None, self._identity, lambda: None, handler)
        finally:
            self._budget.release(slot)
            with trio.move_on_after(1.0, shield=True):
                await stream.aclose()

    async def _reply_no_mesh(self) -> NoMesh:
        if self._is_joining:
            raise UnavailableError("the node is joining a mesh")
        return NoMesh(self._config.peers[0])

    async def _respond(self, scope: Scope, receive: Receive, send: Send) -> None:
        if health.is_probe(scope):
            response = health.respond(scope, health.JOINING)
        else:
            why = self._reason if "freecloud.peer" in scope.get("extensions", {}) else ""  # only on the unix socket
            response = health.refusal(
                UnavailableError("this node has not joined a mesh yet", why=why, code="not-ready")
            )
        await response(scope, receive, send)


def _duplicate_listener(bound: socket.socket) -> trio.SocketListener:
    """Return a listener that can be closed without closing the node's own."""
    return trio_listener(bound.dup())
