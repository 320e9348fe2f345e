"""The RPC server: typed methods with role checks, and with deadlines and cancellation propagated from the caller.

A small unary call takes one frame each way (`mesh.link.unary`). Other calls use one stream: the OPEN frame carries the
method name and the caller's *remaining* time (because clocks differ), followed by the request and one or more
responses. A response's first byte marks success or failure. A `FreecloudError` is sent to the caller and raised there.

Each method names the role that it requires, which is checked in the trust store on every call. Access is denied by
default: an unregistered method is refused like a forbidden one.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Any, cast

import trio

from mesh.dataclass import dataclass
from mesh.errors import LIMIT, DeadlineError, FailedError, FreecloudError, ProtocolError, RefusedError
from mesh.faults import Isolation
from mesh.link.link_streams import MuxStream, StreamBroken
from mesh.link.methods import FAILURE, RPC, SUCCESS, Call, OpenTunnel, deadline_in, failure_of
from mesh.link.methods import Caller as Caller
from mesh.link.methods import CallType as CallType
from mesh.link.methods import Method as Method
from mesh.link.mux_events import ResetReason
from mesh.link.priorities import Priority as Priority
from mesh.link.unary import UnaryCalls, UnaryRequest
from mesh.loop.future import OneShotFuture
from mesh.names import NodeId, Role
from mesh.rpc.failures import leaves_of, sole_error, translate_errors
from mesh.rpc.tunnel import LocalTunnel, RemoteTunnel, Tunnel
from mesh.security.trust import NON_MEMBER_ROLES, TrustStore

UNARY_S_MAX = 300.0
"""The longest that a unary handler may run, regardless of the caller's deadline."""

Handler = Callable[[Caller, Any], Any]
InlineHandler = Callable[[Caller, Any, Callable[[Any], None]], None]
TunnelHandler = Callable[[Caller, bytes, Tunnel], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class RpcStatistics:
    """The RPC server's counters since the node started."""

    served: int
    refused: int
    failed: int
    dropped_oneways: int
    malformed: int  # failed calls and dropped one-way messages that were invalid or exceeded the decoder's limits
    by_method: tuple[tuple[str, int], ...]
    by_limit: tuple[tuple[str, int], ...]  # failed calls and dropped messages, by the code of the exceeded limit
    timed_out: int  # calls that exceeded their deadline


class RpcServer:
    """Dispatches incoming RPCs to this node's handlers, which are all registered during startup.

    Args:
        complete: If False, a call to an unregistered method waits for `complete()` or for its own deadline.
        catch_up: Waits until this node's cluster state is as recent as the caller's was when their link opened. It is
            awaited before each remote call, except for `Method.early` methods.
    """

    def __init__(self, *, complete: bool = True, catch_up: Callable[[Caller], Awaitable[None]] | None = None) -> None:
        self._catch_up = catch_up
        self._complete = trio.Event()
        if complete:
            self._complete.set()
        self._methods: dict[str, tuple[Method[Any, Any], Handler]] = {}
        self._inline_handlers: dict[str, InlineHandler] = {}
        self._tunnels: dict[str, tuple[Role, TunnelHandler]] = {}
        self._served: Counter[str] = Counter()
        self._refused = 0
        self._failed = 0
        self._dropped_oneways = self._malformed = self._timed_out = 0
        self._by_limit: Counter[str] = Counter()

    def register[RequestT, ResponseT](
        self,
        method: Method[RequestT, ResponseT],
        handler: Callable[[Caller, RequestT], Awaitable[ResponseT] | AsyncIterator[ResponseT] | None],
    ) -> None:
        """Register the handler of a method.

        Args:
            method: The method. Each name can be registered only once.
            handler: An async function for UNARY, an async generator function for STREAM, or a non-blocking plain
                function for ONE_WAY. The first two may raise any `FreecloudError`.
        """
        if method.name in self._methods:
            raise AssertionError(f"the method {method.name!r} is registered twice")
        self._methods[method.name] = (method, handler)

    def register_inline[RequestT, ResponseT](
        self,
        method: Method[RequestT, ResponseT],
        handler: Callable[[Caller, RequestT, Callable[[ResponseT], None]], None],
    ) -> None:
        """Register an RPC handler that is called inline, as the request is read, instead of in a new task.

        Starting a task would cost more than running most handlers.

        Args:
            method: A unary method with `Method.early` set.
            handler: Must not block. It either raises a `FreecloudError`, or passes the response to its third argument
                exactly once, now or later, even if the caller has stopped waiting.
        """
        if not method.early or method.call_type is not CallType.UNARY:
            raise AssertionError(f"{method.name} cannot have an inline handler")

        async def wait(caller: Caller, request: RequestT) -> ResponseT:
            future = OneShotFuture[ResponseT]()
            handler(caller, request, future.set_result)
            return await future.wait()

        self.register(method, wait)
        self._inline_handlers[method.name] = handler

    def register_tunnel(self, kind: str, role: Role, handler: TunnelHandler) -> None:
        """Register the handler of a tunnel kind. `handler(caller, header, stream)` owns the stream until it returns.

        A `FreecloudError` raised before the handler first uses the stream is sent to the caller. A later one resets the
        stream.
        """
        if kind in self._tunnels:
            raise AssertionError(f"the tunnel {kind!r} is registered twice")
        self._tunnels[kind] = (role, handler)

    def complete(self) -> None:
        """Mark registration as finished, so that calls to unknown methods are refused instead of waiting."""
        self._complete.set()

    def methods(self) -> tuple[Method[Any, Any], ...]:
        """Return the methods in order of registration. Tests use this to try each method with every role."""
        return tuple(method for method, _ in self._methods.values())

    def statistics(self) -> RpcStatistics:
        return RpcStatistics(
            self._served.total(),
            self._refused,
            self._failed,
            self._dropped_oneways,
            self._malformed,
            tuple(sorted(self._served.items())),
            tuple(sorted(self._by_limit.items())),
            self._timed_out,
        )

    # Local calls, which use no link.

    async def call_local[RequestT, ResponseT](
        self, trust: TrustStore, caller: Caller, method: Method[RequestT, ResponseT], request: RequestT
    ) -> ResponseT:
        """Handle a unary call from this node to itself."""
        _, handler = self._admit(trust, caller, method.name, CallType.UNARY)
        with trio.move_on_at(caller.deadline):
            try:
                return cast(ResponseT, await handler(caller, request))
            except (OSError, BaseExceptionGroup) as error:
                raise sole_error(error) from error
        raise _deadline_error(method.name)

    def stream_local[RequestT, ResponseT](
        self, trust: TrustStore, caller: Caller, method: Method[RequestT, ResponseT], request: RequestT
    ) -> AsyncGenerator[ResponseT]:
        """Handle a streaming call from this node to itself."""
        _, handler = self._admit(trust, caller, method.name, CallType.STREAM)
        return translate_errors(cast(AsyncGenerator[ResponseT], handler(caller, request)))

    async def serve_local_tunnel(
        self,
        trust: TrustStore,
        caller: Caller,
        kind: str,
        header: bytes,
        tunnel: LocalTunnel,
        *,
        task_status: trio.TaskStatus[None],
    ) -> None:
        """Run the handler of a byte tunnel that this node opens to itself. Call this with `nursery.start`.

        That call returns when the handler accepts the tunnel by first using it, or raises the handler's error if it
        fails before then.
        """
        handler = self._admit_tunnel(trust, caller, kind)
        with trio.move_on_at(caller.deadline) as scope:

            def accepted() -> None:
                scope.deadline = math.inf
                task_status.started()

            tunnel.on_used = accepted
            try:
                await handler(caller, header, tunnel)
            except (FreecloudError, trio.BrokenResourceError, OSError, BaseExceptionGroup) as error:
                known = sole_error(error) if isinstance(error, (OSError, BaseExceptionGroup)) else error
                tunnel.abort()
                if not tunnel.used:
                    raise known from error
                self._failed += 1
            finally:
                tunnel.close()
        if not tunnel.used:
            if scope.cancelled_caught:
                raise _deadline_error(f"tunnel {kind!r}")
            task_status.started()

    def notify_local[RequestT, ResponseT](
        self, trust: TrustStore, caller: Caller, method: Method[RequestT, ResponseT], request: RequestT
    ) -> None:
        """Handle a one-way message that this node sends to itself."""
        _, handler = self._admit(trust, caller, method.name, CallType.ONE_WAY)
        handler(caller, request)

    # Remote calls.

    def handle_oneway(self, trust: TrustStore, caller: Caller, priority: Priority, payload: bytes) -> None:
        """Handle a peer's one-way message. An unauthorized or malformed one is dropped and counted."""
        name = payload[1 : 1 + payload[0]].decode("utf-8", "replace")
        try:
            method, handler = self._admit(trust, caller, name, CallType.ONE_WAY)
            if method.priority is not priority:
                raise ProtocolError(f"{name} was sent with the wrong priority")
            request = method.decode_oneway(payload)
        except FreecloudError as error:
            self._dropped_oneways += 1
            self._count(error)
            return
        handler(caller, request)

    def handle_unary(self, trust: TrustStore, peer: Caller, unary_calls: UnaryCalls, call: UnaryRequest) -> None:
        """Handle a unary RPC request that fits in one frame.

        A non-blocking handler from `register_inline` runs immediately; any other runs in a new task.
        """
        caller = Caller(peer.node_id, call.deadline)
        inline_handler = self._inline_handlers.get(call.method)
        if inline_handler is None:
            unary_calls.start(call, partial(self._serve_unary, trust, caller, unary_calls, call))
            return
        try:
            method, request = self._decode_unary(trust, caller, call)
            inline_handler(
                caller, request, lambda response: unary_calls.respond(call, SUCCESS + method.codec.encode(response))
            )
        except FreecloudError as error:
            unary_calls.respond(call, self._failure(error))

    async def handle_bulk(self, trust: TrustStore, node_id: NodeId, call: UnaryRequest) -> bytes:
        """Handle an RPC that arrived on a bulk connection, and return the encoded reply.

        This is cancelled if the caller gives up.
        """
        caller = Caller(node_id, call.deadline)
        reply = await self._run_unary(trust, caller, call, trio.CancelScope())
        return self._failure(_deadline_error(call.method)) if reply is None else reply

    async def _serve_unary(
        self, trust: TrustStore, caller: Caller, unary_calls: UnaryCalls, call: UnaryRequest, scope: trio.CancelScope
    ) -> None:
        reply = await self._run_unary(trust, caller, call, scope)
        if reply is None:
            reply = FAILURE if unary_calls.was_cancelled(call) else self._failure(_deadline_error(call.method))
        unary_calls.respond(call, reply)

    async def _run_unary(
        self, trust: TrustStore, caller: Caller, call: UnaryRequest, scope: trio.CancelScope
    ) -> bytes | None:
        """Run a unary handler and return the encoded response or error, or None on timeout or cancellation."""
        scope.deadline = min(caller.deadline, trio.current_time() + UNARY_S_MAX)
        with scope:
            try:
                if call.method not in self._methods:
                    await self._complete.wait()
                method, request = self._decode_unary(trust, caller, call)
                if self._catch_up is not None and not method.early:
                    await self._catch_up(caller)
                return SUCCESS + method.codec.encode(await self._methods[method.name][1](caller, request))
            except FreecloudError as error:
                return self._failure(error)
            except (Exception, BaseExceptionGroup) as error:
                return self._failure(self._error_for(call.method, error))
        return None

    def _decode_unary(self, trust: TrustStore, caller: Caller, call: UnaryRequest) -> tuple[Method[Any, Any], Any]:
        method, _ = self._admit(trust, caller, call.method, CallType.UNARY)
        if method.priority is not call.priority:
            raise ProtocolError(f"{method.name} was called with the wrong priority")
        return method, method.codec.decode(call.request, method.request)

    def _error_for(self, name: str, error: BaseException) -> FreecloudError:
        """Return the error for a remote caller. A bug in an `early` method, as of Raft or gossip, stops the node."""
        if name in self._methods and self._methods[name][0].early:
            return sole_error(error)
        with Isolation("a request from another node") as isolation:
            return sole_error(error)
        return FailedError("internal error on the remote node", why=isolation.failure, hint="see that node's log")

    def _failure(self, error: FreecloudError) -> bytes:
        self._failed += 1
        self._count(error)
        return failure_of(error)

    def _count(self, error: FreecloudError) -> None:
        self._malformed += isinstance(error, ProtocolError)
        self._timed_out += isinstance(error, DeadlineError)
        if error.stable_code.startswith(LIMIT):
            self._by_limit[error.stable_code] += 1

    async def serve(self, trust: TrustStore, node_id: NodeId, stream: MuxStream) -> None:
        """Serve the call or tunnel on a stream that a peer opened."""
        scope = trio.CancelScope()
        stream.on_broken = scope.cancel
        if stream.broken:
            scope.cancel()
        try:
            with scope:
                await self._serve_stream(trust, node_id, stream)
        except StreamBroken:
            pass  # the caller cancelled or its link closed, so no error can be sent
        finally:
            stream.close()

    async def _serve_stream(self, trust: TrustStore, node_id: NodeId, stream: MuxStream) -> None:
        try:
            opening: object = RPC.decode(stream.header)
        except FreecloudError as error:
            await self._fail(stream, error, trio.current_time() + 1.0)
            return
        match opening:
            case Call(method=name, remaining_ms=remaining_ms):
                caller = Caller(node_id, deadline_in(remaining_ms))
                await self._serve_call(trust, caller, name, stream)
            case OpenTunnel(kind=kind, header=header, remaining_ms=remaining_ms):
                caller = Caller(node_id, deadline_in(remaining_ms))
                await self._serve_tunnel(trust, caller, kind, header, stream)
            case _:
                stream.reset(ResetReason.PROTOCOL)

    async def _serve_call(self, trust: TrustStore, caller: Caller, name: str, stream: MuxStream) -> None:
        deadline = caller.deadline
        try:
            with trio.move_on_at(deadline) as scope:
                if name not in self._methods:
                    await self._complete.wait()
                method, handler = self._admit(trust, caller, name, None)
                if method.priority is not stream.priority or method.call_type is CallType.ONE_WAY:
                    raise ProtocolError(f"{name} was called with the wrong priority or call type")
                payload = await stream.receive(method.message_bytes_max)
                if payload is None:
                    raise ProtocolError("the call has no request body")
                request = method.decode_request(payload)
                if self._catch_up is not None and not method.early:
                    await self._catch_up(caller)
                if method.call_type is CallType.UNARY:
                    scope.deadline = min(deadline, trio.current_time() + UNARY_S_MAX)
                    response = await handler(caller, request)
                    await stream.send(SUCCESS + method.codec.encode(response), end=True)
                else:
                    async with aclosing(handler(caller, request)) as responses:
                        async for response in responses:
                            await stream.send(SUCCESS + method.codec.encode(response))
                    stream.end()
            if scope.cancelled_caught:
                raise _deadline_error(name)
        except FreecloudError as error:
            await self._fail(stream, error, deadline)
        except StreamBroken:
            raise
        except (Exception, BaseExceptionGroup) as error:
            await self._fail(stream, self._error_for(name, error), deadline)

    async def _serve_tunnel(
        self, trust: TrustStore, caller: Caller, kind: str, header: bytes, stream: MuxStream
    ) -> None:
        tunnel = RemoteTunnel(stream, SUCCESS)
        try:
            with trio.move_on_at(caller.deadline) as scope:
                tunnel.opening = scope
                if kind not in self._tunnels:
                    await self._complete.wait()
                handler = self._admit_tunnel(trust, caller, kind)
                if self._catch_up is not None:
                    await self._catch_up(caller)
                await handler(caller, header, tunnel)
                if not tunnel.closed:
                    await tunnel.accept()
                    stream.end()
            if scope.cancelled_caught:
                raise _deadline_error(f"tunnel {kind!r}")
        except FreecloudError as error:
            await self._fail_tunnel(tunnel, stream, error, caller.deadline)
        except trio.BrokenResourceError:
            stream.reset(ResetReason.FAILED)
        except (Exception, BaseExceptionGroup) as error:
            if all(isinstance(leaf, trio.BrokenResourceError) for leaf in leaves_of(error)):
                stream.reset(ResetReason.FAILED)
            else:
                await self._fail_tunnel(tunnel, stream, self._error_for(kind, error), caller.deadline)

    async def _fail_tunnel(
        self, tunnel: RemoteTunnel, stream: MuxStream, error: FreecloudError, deadline: float
    ) -> None:
        if tunnel.accepted:
            self._failed += 1
            stream.reset(ResetReason.FAILED)
        else:
            await self._fail(stream, error, deadline)

    async def _fail(self, stream: MuxStream, error: FreecloudError, deadline: float) -> None:
        """Send an error to the caller. Any further request data is discarded when the stream is closed afterwards."""
        with trio.move_on_at(max(deadline, trio.current_time() + 1.0)):
            await stream.send(self._failure(error), end=True)

    def _admit(
        self, trust: TrustStore, caller: Caller, name: str, call_type: CallType | None
    ) -> tuple[Method[Any, Any], Handler]:
        entry = self._methods.get(name)
        if entry is None or (call_type is not None and entry[0].call_type is not call_type):
            self._refused += 1
            raise RefusedError(f"this node does not support {name}", why="it may be running an older version")
        if entry[0].role not in trust.roles.get(caller.node_id, NON_MEMBER_ROLES):
            self._refused += 1
            raise RefusedError(
                f"the caller is not allowed to call {name}", why=f"it requires the {entry[0].role.value} role"
            )
        self._served[name] += 1
        return entry

    def _admit_tunnel(self, trust: TrustStore, caller: Caller, kind: str) -> TunnelHandler:
        entry = self._tunnels.get(kind)
        if entry is None or not trust.role_ok(caller.node_id, entry[0]):
            self._refused += 1
            raise RefusedError(f"tunnel {kind!r} is unknown or not allowed for this caller")
        self._served[f"tunnel {kind}"] += 1
        return entry[1]


def _deadline_error(what: str) -> DeadlineError:
    return DeadlineError(f"{what} did not finish in time")
