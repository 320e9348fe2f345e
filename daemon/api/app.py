"""The API's ASGI application: it checks Host and Origin, authenticates the caller, and routes the request.

Every HTTP request goes through `_serve`, except CORS preflights, the dashboard's files and the health checks. Only the
operations that it is given are routed. Errors that handlers raise become RFC 9457 responses here.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Any

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Match, Route

from daemon.api.access import certificate
from daemon.api.access.app_tokens import admitted
from daemon.api.accounts.routes import SIGN_IN
from daemon.api.apps import app_exec
from daemon.api.apps.exec_websocket import serve_exec
from daemon.api.apps.proxy import serve_proxy
from daemon.api.apps.websocket_client import WebSocketClient, bearer_of, refuse, with_subprotocol
from daemon.api.auditing import Recording, is_audited
from daemon.api.authentication import cors
from daemon.api.authentication.authenticator import Authenticator
from daemon.api.body import check_query
from daemon.api.files import shares
from daemon.api.git import routes as git
from daemon.api.large_bodies import LargeBodies
from daemon.api.monitoring import events
from daemon.api.operations import AGE, AUDIT, FAILURE, OPERATION, Call, Operation, openapi
from daemon.api.services import Services
from daemon.api.streams import Streams
from daemon.audit.service import AuditLog
from daemon.dashboard import sign_in_api
from daemon.dashboard.page import Page
from daemon.deploys.views.apps import REACHED_AT
from daemon.local.disk_reserve import READ_BYTES, WRITE_BYTES, DiskReserve
from daemon.version import FEATURE_LEVEL, VERSION
from daemon.web import health
from daemon.web.answers import LINES, Content, Lines, document
from daemon.web.auth import BEARER, VISITOR, Principal, principal_of_socket
from daemon.web.failures import keep_names_out_of_the_log
from daemon.web.problems import MEDIA_TYPE, problem
from mesh.errors import FreecloudError, MissingError, RefusedError, UsageError
from mesh.http.asgi import Receive, Scope, Send
from mesh.http.messages import first_value
from storage.objects.conditions import RangeNotSatisfiable

if TYPE_CHECKING:
    from daemon.api.tracing import ApiTracer
    from daemon.dashboard.live import LiveSockets

AGE_HEADER = "Freecloud-No-Quorum-For"
LEVEL_HEADER = "Freecloud-Feature-Level"
HSTS = [(b"strict-transport-security", b"max-age=15552000")]
STARTING_S = 1.0
"""So long it is no news that a node has not found the leader. Who reads files waits longer than that for one."""

OPENAPI_PATH = "/v1/openapi.json"
BROWSER_PROTOCOL = "freecloud"
WRONG_TOKEN = ("token", "limit.auth-failures")


class WrongMethod(RefusedError):
    """The path exists, but does not support the request's method (RFC 9110 §15.5.6)."""

    code = "method"

    def __init__(self, path: str, allowed: tuple[str, ...]) -> None:
        super().__init__(f"method not allowed for {path}", why=f"allowed methods: {', '.join(allowed)}")
        self.allowed = allowed


async def _nothing(request: Request) -> Response:
    raise AssertionError("routes are only matched, never called")


class Api:
    """The ASGI application of one node."""

    def __init__(
        self,
        services: Services,
        operations: tuple[Operation[Any], ...],
        audit: AuditLog | None = None,
        reserve: DiskReserve | None = None,
    ) -> None:
        self._reserve = reserve
        keep_names_out_of_the_log()
        self._services, self._operations, self._audit = services, operations, audit
        self._routes: defaultdict[tuple[str, str], list[tuple[Route, Operation[Any]]]] = defaultdict(list)
        for operation in operations:  # by the noun, which all their paths begin with, and by method
            route = Route(operation.path, _nothing, methods=[operation.method])
            for method in ("", *(route.methods or ())):
                self._routes[_noun_of(operation.path), method].append((route, operation))
        self._auth = Authenticator(services)
        self._streams = Streams(services.config.limits.streams_per_token)
        self._bodies = LargeBodies(services.config.limits)
        services.refusals.ask_reached(self._bodies.reached)
        self._page = Page()
        self._live: LiveSockets | None = None
        self.tracer: ApiTracer | None = None

    @property
    def services(self) -> Services:
        return self._services

    async def watch_members(self) -> None:
        """Keep track of the origins that may call this node, until cancelled."""
        await self._auth.origins.watch_members()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        host = first_value(scope["headers"], b"host") if scope.get("client") else None
        if self._auth.origins.is_at_domain(scope):
            host, send = None, cors.with_headers(HSTS, send)  # no app's URL can have that host
        REACHED_AT.set((host or b"").decode("latin-1"))
        if scope["type"] == "websocket":
            await self._websocket(scope, receive, send)
        elif health.is_probe(scope):  # a probe may use any Host header
            await health.respond(scope, _why_not_ready(self._services))(scope, receive, send)
        elif self.tracer is None:
            await self._respond(scope, receive, send)
        else:
            await self.tracer.serve(self._respond, scope, receive, send)

    async def _respond(self, scope: Scope, receive: Receive, send: Send) -> None:
        with ExitStack() as held:
            try:
                request = Request(scope, receive)
                member = None if scope["path"].startswith((shares.LINKS, git.HOOKS)) else self._check_origin(request)
                if member is not None:
                    send = cors.allowing(member, send)
                if member is not None and cors.is_preflight(request):
                    response, age_s = cors.preflight(request), None
                elif _is_for_page(scope):
                    response, age_s = await self._page.respond(request), None
                else:
                    response = await self._serve(request, held)
                    age_s = scope[AGE] if AGE in scope else self._ledgers_age()  # not for those who are refused
            except FreecloudError as error:
                if error.stable_code in WRONG_TOKEN and AUDIT not in scope:
                    self._record_stranger(scope, held)
                self._note_failure(scope, error)
                response, age_s = _refusal(error), scope.get(AGE)
            if age_s:
                self._tell_age(response, age_s)
            if OPERATION in scope:  # only an authenticated caller learns the version
                response.headers[LEVEL_HEADER] = str(FEATURE_LEVEL)
            await response(scope, receive, send)

    def _note_failure(self, scope: Scope, error: FreecloudError) -> None:
        self._services.refusals.add_error(error)
        if AUDIT in scope:
            scope[AUDIT].fail(error)
        if self.tracer is not None:
            scope[FAILURE] = error

    def _record(
        self, scope: Scope, principal: Principal, operation: Operation[Any], held: ExitStack
    ) -> Recording | None:
        """Have the audit log record a changing request once its response has ended."""
        if not is_audited(operation):
            return None
        return held.enter_context(Recording.of_operation(self._audit, scope, principal, operation))

    def _record_stranger(self, scope: Scope, held: ExitStack) -> None:
        with suppress(FreecloudError):  # there is no such route, so nothing could have changed
            self._record(scope, VISITOR, self._find(scope)[0], held)

    def _ledgers_age(self) -> float:
        ledger = self._services.ledger
        return 0.0 if ledger.leader is not None or ledger.state.mesh is None else ledger.age()

    def _tell_age(self, response: Response, age_s: float) -> None:
        """Reads are local: without a leader every answer says since when nothing new can have come."""
        if age_s == inf:  # it has heard of none since its start, which is all that it can tell
            age_s = trio.current_time() - self._services.started_at
            if age_s < STARTING_S:
                return
        response.headers[AGE_HEADER] = f"{age_s:.1f}"

    async def _serve(self, request: Request, held: ExitStack) -> Response:
        """The answer; what it needs until its last byte is sent is put into `held`."""
        scope = request.scope
        is_link = scope["path"].startswith(shares.LINKS)
        if scope["path"] == SIGN_IN or scope["path"].startswith((sign_in_api.PREFIX, git.HOOKS, certificate.PROOFS)):
            principal, scope[AGE] = VISITOR, 0.0
        else:
            principal = BEARER if is_link else await self._principal(request)
        if scope["path"] == OPENAPI_PATH and scope["method"] in ("GET", "HEAD"):
            principal.require("read")
            return document(openapi(self._operations, VERSION))
        operation, scope["path_params"] = self._find(scope)
        if principal is not VISITOR and not is_link:
            scope[OPERATION] = operation
        recording = self._record(scope, principal, operation, held)
        if principal.apps:
            principal = admitted(principal, operation, request, self._services.ledger.state)
        principal.require(operation.scope)
        check_query(request, operation.query)
        if recording is not None and scope["query_string"]:
            recording.note_query(request.query_params)
        if operation.media_type == LINES:
            held.enter_context(self._streams.place(principal))
        if operation.adds_data:
            self._services.headroom.check_data_addition()
        elif operation.adds:
            self._services.headroom.check_addition()
        elif self._reserve is not None:
            self._reserve.make_room(READ_BYTES if scope["method"] in ("GET", "HEAD") else WRITE_BYTES)
        if operation.is_job:
            held.enter_context(self._services.jobs.running("request", f"{operation.method} {scope['path']}", 1))
        if principal.token_id:
            request = Request(scope, partial(self._receive_while_valid, principal, request.receive))
        answer = await operation.handler(self._call(principal, request))
        if recording is not None:
            recording.follow(answer, scope["path_params"])
        if is_link:  # the handler has checked the link's proof
            scope[OPERATION] = operation
        if not isinstance(answer, Lines | Content):
            return document(answer)
        if is_link and isinstance(answer, Content) and answer.is_large:
            held.enter_context(self._streams.place_of_link(scope["path"]))
        answer.allow = partial(self._auth.check_still, principal)
        answer.failed = partial(self._note_failure, scope)
        return answer

    async def _receive_while_valid(self, principal: Principal, receive: Receive) -> Any:
        """Receive a piece of a request's body. A slow body must not outlast its token."""
        message = await receive()
        await self._auth.check_still(principal)
        return message

    async def _websocket(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve events or an app session, after the same checks as for a request; a foreign Origin is refused."""
        session = app_exec.session_of_websocket(scope["path"])
        try:
            request = Request({**scope, "type": "http", "method": "GET"}, receive)
            self._check_origin(request)
            if scope["path"] == "/v1/live":  # its token comes in the first message
                await self._live_sockets().serve(partial(self._auth.authenticate, scope=scope), receive, send)
                return
            if session is not None and BROWSER_PROTOCOL in scope["subprotocols"]:
                await self._serve_browser_session(scope, *session, receive, send)
                return
            if session is not None:
                await self._serve_session(partial(self._principal, request), scope, *session, receive, send)
                return
            principal = await self._principal(request)
            if scope["path"] != "/v1/events":
                raise MissingError("this path does not accept WebSocket connections")
            principal.require("read")
            with self._streams.place(principal):
                await events.serve_websocket(self._services, partial(self._auth.check_still, principal), receive, send)
        except FreecloudError as error:
            self._services.refusals.add_error(error)
            if session is not None:
                await _refusal(error)(scope, receive, send)
            else:
                await send({"type": "websocket.close", "code": 1008})

    async def _serve_browser_session(self, scope: Scope, app: str, kind: str, receive: Receive, send: Send) -> None:
        """Serve a client that can neither set `Authorization` nor read a refused handshake."""
        send = with_subprotocol(send, BROWSER_PROTOCOL)
        try:
            authenticate = partial(self._auth.authenticate, bearer_of(scope["subprotocols"]), scope)
            await self._serve_session(authenticate, scope, app, kind, receive, send)
        except FreecloudError as error:
            self._services.refusals.add_error(error)
            await refuse(error, receive, send)

    async def _serve_session(
        self,
        authenticate: Callable[[], Awaitable[Principal]],
        scope: Scope,
        app: str,
        kind: str,
        receive: Receive,
        send: Send,
    ) -> None:
        try:
            principal = await authenticate()
        except FreecloudError:
            with Recording.of_session(self._audit, scope, VISITOR, app, kind):
                raise
        with Recording.of_session(self._audit, scope, principal, app, kind) as recording:
            principal.require("admin")
            client = WebSocketClient(partial(self._auth.check_still, principal), recording.entry, receive, send)
            with self._streams.place(principal):
                await client.serve(self._services, app, serve_exec if kind == "exec" else serve_proxy)

    def _call(self, principal: Principal, request: Request) -> Call:
        return Call(self._services, principal, request, self._bodies, self._auth)

    def _live_sockets(self) -> LiveSockets:
        if self._live is None:
            from daemon.dashboard.live import LiveSockets  # only a node with an open dashboard needs it

            self._live = LiveSockets(self._services, self._streams, self._call)
        return self._live

    def _find(self, scope: Scope) -> tuple[Operation[Any], dict[str, str]]:
        noun = _noun_of(scope["path"])
        for route, operation in self._routes.get((noun, scope["method"]), ()):
            match, child = route.matches(scope)
            if match is Match.FULL:
                parameters = dict(child["path_params"])
                if not all(str(value).isprintable() for name, value in parameters.items() if name != "key"):
                    raise MissingError("no resource has this name", why="the name contains control characters")
                return operation, parameters
        others = self._routes.get((noun, ""), ())
        other_methods = [operation.method for route, operation in others if route.matches(scope)[0] is Match.PARTIAL]
        if other_methods:
            raise WrongMethod(scope["path"], tuple(other_methods))
        if scope["path"].startswith("/v1/buckets/") and "\n" in scope["path"]:  # no route matches across lines
            raise UsageError("invalid object key", why="it contains a control character")
        raise MissingError(f"no API endpoint at {scope['path']}", hint=f"see {OPENAPI_PATH}")

    def _check_origin(self, request: Request) -> str | None:
        """Refuse a foreign page before it can guess a token. Return the Origin if it is another member's."""
        return None if _socket_peer(request) is not None else self._auth.origins.check(request)

    async def _principal(self, request: Request) -> Principal:
        """Find out who is calling, after `_check_origin`."""
        peer = _socket_peer(request)
        if peer is not None:
            return principal_of_socket(peer.get("uid"))
        return await self._auth.authenticate(request.headers.get("authorization", ""), request.scope)


def _socket_peer(request: Request) -> dict[str, int] | None:
    """Return the process at the other end of the unix socket, or None for a request over TCP."""
    peer: dict[str, int] | None = request.scope.get("extensions", {}).get("freecloud.peer")
    return peer


def _is_for_page(scope: Scope) -> bool:
    return (scope["path"] == "/" or scope["path"].startswith("/assets/")) and scope["method"] in ("GET", "HEAD")


def _noun_of(path: str) -> str:
    """What an operation is about: `buckets` of `/v1/buckets/photos`."""
    return path.split("/", 3)[2] if path.count("/") > 1 else ""


def _refusal(error: FreecloudError) -> Response:
    told = problem(error)
    response = document(told, told["status"])
    response.headers["Content-Type"] = MEDIA_TYPE
    if error.stable_code == "token":
        response.headers["WWW-Authenticate"] = "Bearer"
    if isinstance(error, RangeNotSatisfiable):
        response.headers["Content-Range"] = f"bytes */{error.size_bytes}"
    if isinstance(error, WrongMethod):
        response.headers["Allow"] = ", ".join(error.allowed)
    return response


def _why_not_ready(services: Services) -> str:
    """Return the reason that a trusted node is not ready, or an empty string."""
    if services.is_ending():
        return health.STOPPING
    is_registered = not services.registration_notice() and services.identity.node_id in services.ledger.state.members
    return "" if is_registered else health.REGISTERING
