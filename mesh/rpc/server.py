"""What nodes ask of each other: methods with typed messages, a role each, a deadline and a cancellation that travel.

A short call is a question and an answer (`mesh.link.unary`). Any other is one stream: OPEN carries the method's name
and the caller's *remaining* time (clocks of nodes differ), then the request, then one answer or many. Each answer
begins with a byte that tells an answer from a failure. Errors of the tree travel and are rebuilt at the caller. The
caller's cancellation travels too, and cancels the handler.

Every method names the role that its caller must have. It is looked up in the trust store at each call; a method that
nobody registered is refused like one that is not allowed (attacks 8 and 9).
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
from mesh.errors import LIMIT, DeadlineError, FreecloudError, ProtocolError, RefusedError
from mesh.link.link_streams import MuxStream, StreamBroken
from mesh.link.methods import ANSWER, FAILURE, RPC, Call, OpenTunnel, RequestT, ResponseT, deadline_in, failure_of
from mesh.link.methods import Caller as Caller
from mesh.link.methods import Method as Method
from mesh.link.methods import Shape as Shape
from mesh.link.mux_events import ResetReason
from mesh.link.priorities import Lane as Lane
from mesh.link.unary import Question, Questions
from mesh.loop.future import Waiting
from mesh.names import NodeId, Role
from mesh.rpc.failures import leaves_of, sole_error, told
from mesh.rpc.tunnel import LocalTunnel, RemoteTunnel, Tunnel
from mesh.security.trust import ROLES_OF_STRANGERS, TrustStore

UNARY_S_MAX = 300.0
"""No unary call may keep a handler longer, whatever its caller asks for."""

Handler = Callable[[Caller, Any], Any]
PromptHandler = Callable[[Caller, Any, Callable[[Any], None]], None]
TunnelHandler = Callable[[Caller, bytes, Tunnel], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class RpcStatistics:
    """Counts since the start."""

    served: int
    refused: int
    failed: int
    dropped_notices: int
    malformed: int  # of those two: it could not be read, or was beyond the decoder's bounds
    by_method: tuple[tuple[str, int], ...]
    by_limit: tuple[tuple[str, int], ...]  # of those two again, by the code of the limit that they met
    late: int  # given up at their deadline


class RpcServer:
    """What this node answers; filled while the node is wired, then constant.

    Args:
        complete: Else whoever asks for what is not registered waits, as long as it cares to, until `complete`.
        keep_up: Awaited before a peer is answered, but for what is `Method.early`: until this node knows at least what
            the peer knew when their link was opened.
    """

    def __init__(self, *, complete: bool = True, keep_up: Callable[[Caller], Awaitable[None]] | None = None) -> None:
        self._keep_up = keep_up
        self._complete = trio.Event()
        if complete:
            self._complete.set()
        self._methods: dict[str, tuple[Method[Any, Any], Handler]] = {}
        self._prompt: dict[str, PromptHandler] = {}
        self._tunnels: dict[str, tuple[Role, TunnelHandler]] = {}
        self._served: Counter[str] = Counter()
        self._refused = 0
        self._failed = 0
        self._dropped_notices = self._malformed = self._late = 0
        self._by_limit: Counter[str] = Counter()

    def register(
        self,
        method: Method[RequestT, ResponseT],
        handler: Callable[[Caller, RequestT], Awaitable[ResponseT] | AsyncIterator[ResponseT] | None],
    ) -> None:
        """Answer a method.

        Args:
            method: Its name may be registered once.
            handler: UNARY: an async function; STREAM: an async generator function; NOTICE: a plain function, quick.
                It may raise any error of the tree.
        """
        if method.name in self._methods:
            raise AssertionError(f"the method {method.name!r} is registered twice")
        self._methods[method.name] = (method, handler)

    def register_prompt(
        self,
        method: Method[RequestT, ResponseT],
        handler: Callable[[Caller, RequestT, Callable[[ResponseT], None]], None],
    ) -> None:
        """Answer an early unary method without a task for each call, which would cost more than most answers.

        Args:
            method: As for `register`.
            handler: Quick; it gives the answer by its third argument, once, then or later, whether or not its caller
                still waits, or raises an error of the tree before.
        """
        if not method.early or method.shape is not Shape.UNARY:
            raise AssertionError(f"{method.name} cannot be answered promptly")

        async def wait(caller: Caller, request: RequestT) -> ResponseT:
            waiting = Waiting[ResponseT]()
            handler(caller, request, waiting.give)
            return await waiting.wait()

        self.register(method, wait)
        self._prompt[method.name] = handler

    def register_tunnel(self, kind: str, role: Role, handler: TunnelHandler) -> None:
        """Answer tunnels of a kind: `handler(caller, header, stream)` owns the stream until it returns.

        An error of the tree that it raises before it first uses the stream travels to the opener; later ones break
        the stream.
        """
        if kind in self._tunnels:
            raise AssertionError(f"the tunnel {kind!r} is registered twice")
        self._tunnels[kind] = (role, handler)

    def complete(self) -> None:
        """Everything is registered: what is unknown now is unknown for good."""
        self._complete.set()

    def methods(self) -> tuple[Method[Any, Any], ...]:
        """Everything registered, in order of registration; tests walk it with every role."""
        return tuple(method for method, _ in self._methods.values())

    def statistics(self) -> RpcStatistics:
        return RpcStatistics(
            self._served.total(),
            self._refused,
            self._failed,
            self._dropped_notices,
            self._malformed,
            tuple(sorted(self._served.items())),
            tuple(sorted(self._by_limit.items())),
            self._late,
        )

    # From this node itself, without a link.

    async def call_here(
        self, trust: TrustStore, caller: Caller, method: Method[RequestT, ResponseT], request: RequestT
    ) -> ResponseT:
        """Answer a unary call of this node to itself."""
        _, handler = self._admit(trust, caller, method.name, Shape.UNARY)
        with trio.move_on_at(caller.deadline):
            try:
                return cast(ResponseT, await handler(caller, request))
            except (OSError, BaseExceptionGroup) as error:
                raise sole_error(error) from error
        raise _late(method.name)

    def stream_here(
        self, trust: TrustStore, caller: Caller, method: Method[RequestT, ResponseT], request: RequestT
    ) -> AsyncGenerator[ResponseT, None]:
        """Answer a streaming call of this node to itself."""
        _, handler = self._admit(trust, caller, method.name, Shape.STREAM)
        return told(cast(AsyncGenerator[ResponseT, None], handler(caller, request)))

    async def serve_tunnel_here(
        self,
        trust: TrustStore,
        caller: Caller,
        kind: str,
        header: bytes,
        tunnel: LocalTunnel,
        *,
        task_status: trio.TaskStatus[None],
    ) -> None:
        """Answer a tunnel of this node to itself; started when the handler first uses it, or fails with its error."""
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
                raise _late(f"tunnel {kind!r}")
            task_status.started()

    def notice_here(
        self, trust: TrustStore, caller: Caller, method: Method[RequestT, ResponseT], request: RequestT
    ) -> None:
        """Take a notice of this node to itself."""
        _, handler = self._admit(trust, caller, method.name, Shape.NOTICE)
        handler(caller, request)

    # From a link.

    def take_notice(self, trust: TrustStore, caller: Caller, lane: Lane, payload: bytes) -> None:
        """Handle a notice; one that is not allowed or not readable is dropped and counted."""
        name = payload[1 : 1 + payload[0]].decode("utf-8", "replace")
        try:
            method, handler = self._admit(trust, caller, name, Shape.NOTICE)
            if method.lane is not lane:
                raise ProtocolError(f"{name} was sent with the wrong priority")
            request = method.decode_notice(payload)
        except FreecloudError as error:
            self._dropped_notices += 1
            self._count(error)
            return
        handler(caller, request)

    def take_question(self, trust: TrustStore, peer: Caller, questions: Questions, question: Question) -> None:
        """Answer a short call: at once if its handler is prompt, else in a task."""
        caller = Caller(peer.node_id, question.deadline)
        prompt = self._prompt.get(question.method)
        if prompt is None:
            questions.start(question, partial(self._answer_question, trust, caller, questions, question))
            return
        try:
            method, request = self._read_question(trust, caller, question)
            prompt(caller, request, lambda answer: questions.answer(question, ANSWER + method.codec.encode(answer)))
        except FreecloudError as error:
            questions.answer(question, self._failure(error))

    async def answer_on_line(self, trust: TrustStore, node_id: NodeId, question: Question) -> bytes:
        """What a call comes to that arrived on a line; cancelled when its caller gives it up."""
        caller = Caller(node_id, question.deadline)
        reply = await self._reply_to(trust, caller, question, trio.CancelScope())
        return self._failure(_late(question.method)) if reply is None else reply

    async def _answer_question(
        self, trust: TrustStore, caller: Caller, questions: Questions, question: Question, scope: trio.CancelScope
    ) -> None:
        reply = await self._reply_to(trust, caller, question, scope)
        if reply is None:
            reply = FAILURE if questions.was_given_up(question) else self._failure(_late(question.method))
        questions.answer(question, reply)

    async def _reply_to(
        self, trust: TrustStore, caller: Caller, question: Question, scope: trio.CancelScope
    ) -> bytes | None:
        """The answer or the failure; None when it took too long, or the scope was cancelled."""
        scope.deadline = min(caller.deadline, trio.current_time() + UNARY_S_MAX)
        with scope:
            try:
                if question.method not in self._methods:
                    await self._complete.wait()
                method, request = self._read_question(trust, caller, question)
                if self._keep_up is not None and not method.early:
                    await self._keep_up(caller)
                return ANSWER + method.codec.encode(await self._methods[method.name][1](caller, request))
            except FreecloudError as error:
                return self._failure(error)
            except (OSError, BaseExceptionGroup) as error:
                return self._failure(sole_error(error))
        return None

    def _read_question(self, trust: TrustStore, caller: Caller, question: Question) -> tuple[Method[Any, Any], Any]:
        method, _ = self._admit(trust, caller, question.method, Shape.UNARY)
        if method.lane is not question.lane:
            raise ProtocolError(f"{method.name} was called with the wrong priority")
        return method, method.codec.decode(question.request, method.request)

    def _failure(self, error: FreecloudError) -> bytes:
        self._failed += 1
        self._count(error)
        return failure_of(error)

    def _count(self, error: FreecloudError) -> None:
        self._malformed += isinstance(error, ProtocolError)
        self._late += isinstance(error, DeadlineError)
        if error.stable_code.startswith(LIMIT):
            self._by_limit[error.stable_code] += 1

    async def serve(self, trust: TrustStore, node_id: NodeId, stream: MuxStream) -> None:
        """Answer one stream that a peer opened."""
        scope = trio.CancelScope()
        stream.on_broken = scope.cancel
        if stream.broken:
            scope.cancel()
        try:
            with scope:
                await self._answer(trust, node_id, stream)
        except StreamBroken:
            pass  # the caller cancelled, or its link is gone: there is nobody to tell
        finally:
            stream.close()

    async def _answer(self, trust: TrustStore, node_id: NodeId, stream: MuxStream) -> None:
        try:
            opening: object = RPC.decode(stream.header)
        except FreecloudError as error:
            await self._fail(stream, error, trio.current_time() + 1.0)
            return
        match opening:
            case Call(method=name, remaining_ms=remaining_ms):
                caller = Caller(node_id, deadline_in(remaining_ms))
                await self._answer_call(trust, caller, name, stream)
            case OpenTunnel(kind=kind, header=header, remaining_ms=remaining_ms):
                caller = Caller(node_id, deadline_in(remaining_ms))
                await self._answer_tunnel(trust, caller, kind, header, stream)
            case _:
                stream.reset(ResetReason.PROTOCOL)

    async def _answer_call(self, trust: TrustStore, caller: Caller, name: str, stream: MuxStream) -> None:
        deadline = caller.deadline
        try:
            with trio.move_on_at(deadline) as scope:
                if name not in self._methods:
                    await self._complete.wait()
                method, handler = self._admit(trust, caller, name, None)
                if method.lane is not stream.lane or method.shape is Shape.NOTICE:
                    raise ProtocolError(f"{name} was called with the wrong priority or call type")
                payload = await stream.receive(method.message_bytes_max)
                if payload is None:
                    raise ProtocolError("the call has no request body")
                request = method.decode_request(payload)
                if self._keep_up is not None and not method.early:
                    await self._keep_up(caller)
                if method.shape is Shape.UNARY:
                    scope.deadline = min(deadline, trio.current_time() + UNARY_S_MAX)
                    answer = await handler(caller, request)
                    await stream.send(ANSWER + method.codec.encode(answer), end=True)
                else:
                    async with aclosing(handler(caller, request)) as answers:
                        async for answer in answers:
                            await stream.send(ANSWER + method.codec.encode(answer))
                    stream.end()
            if scope.cancelled_caught:
                raise _late(name)
        except FreecloudError as error:
            await self._fail(stream, error, deadline)
        except (OSError, BaseExceptionGroup) as error:
            await self._fail(stream, sole_error(error), deadline)

    async def _answer_tunnel(
        self, trust: TrustStore, caller: Caller, kind: str, header: bytes, stream: MuxStream
    ) -> None:
        tunnel = RemoteTunnel(stream, ANSWER)
        try:
            with trio.move_on_at(caller.deadline) as scope:
                tunnel.opening = scope
                if kind not in self._tunnels:
                    await self._complete.wait()
                handler = self._admit_tunnel(trust, caller, kind)
                if self._keep_up is not None:
                    await self._keep_up(caller)
                await handler(caller, header, tunnel)
                if not tunnel.closed:
                    await tunnel.accept()
                    stream.end()
            if scope.cancelled_caught:
                raise _late(f"tunnel {kind!r}")
        except FreecloudError as error:
            await self._fail_tunnel(tunnel, stream, error, caller.deadline)
        except trio.BrokenResourceError:
            stream.reset(ResetReason.FAILED)
        except (OSError, BaseExceptionGroup) as error:
            if all(isinstance(leaf, trio.BrokenResourceError) for leaf in leaves_of(error)):
                stream.reset(ResetReason.FAILED)
            else:
                await self._fail_tunnel(tunnel, stream, sole_error(error), caller.deadline)

    async def _fail_tunnel(
        self, tunnel: RemoteTunnel, stream: MuxStream, error: FreecloudError, deadline: float
    ) -> None:
        if tunnel.accepted:
            self._failed += 1
            stream.reset(ResetReason.FAILED)
        else:
            await self._fail(stream, error, deadline)

    async def _fail(self, stream: MuxStream, error: FreecloudError, deadline: float) -> None:
        """Tell the caller. What it still sends is dropped when the stream is closed, behind the failure."""
        with trio.move_on_at(max(deadline, trio.current_time() + 1.0)):
            await stream.send(self._failure(error), end=True)

    def _admit(
        self, trust: TrustStore, caller: Caller, name: str, shape: Shape | None
    ) -> tuple[Method[Any, Any], Handler]:
        entry = self._methods.get(name)
        if entry is None or (shape is not None and entry[0].shape is not shape):
            self._refused += 1
            raise RefusedError(f"this node does not support {name}", why="it may be running an older version")
        if entry[0].role not in trust.roles.get(caller.node_id, ROLES_OF_STRANGERS):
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


def _late(what: str) -> DeadlineError:
    return DeadlineError(f"{what} did not finish in time")
