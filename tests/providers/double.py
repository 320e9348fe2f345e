"""The base of the provider doubles: an HTTP server with state, schema validation and faults on demand.

    with cloud(folder) as made:
        render = made.add(RenderDouble)
        node.environment |= made.environment()

A request that violates the provider's schema gets a 400, and fails the test when the cloud closes.
"""

from __future__ import annotations

import json
import re
import secrets
import socket
import threading
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import parse_qs, unquote, urlsplit

import graphql

from scheduler.providers.catalog import PROVIDERS
from tests.e2e.cluster import COMMAND, WAIT_S
from tests.e2e.internet import Internet, Machine
from tests.providers.containers import Containers
from tests.providers.schemas import OpenApi, graphql_schema, path_pattern
from tests.providers.untyped_graphql import execute_untyped

NOWHERE = "http://127.0.0.1:9"
"""The URL of every provider without a double: a closed port."""

NO_PROVIDERS = {f"FREECLOUD_{name.upper()}_API": NOWHERE for name in PROVIDERS}
"""The variables that keep a command or a daemon from contacting any provider."""

DROP = 0
"""The status with which `fail` closes the connection instead of answering."""


class Refusal(Exception):
    """Raised by a handler to answer with an error. `body` replaces the provider's usual error body."""

    def __init__(self, status: int, message: str = "", body: Any = None) -> None:
        super().__init__(message)
        self.status, self.body = status, body


@dataclass
class Request:
    method: str
    path: str
    queries: dict[str, list[str]]
    headers: Message
    content: bytes = field(repr=False)

    @property
    def query(self) -> dict[str, str]:
        return {name: values[-1] for name, values in self.queries.items()}

    @property
    def json(self) -> Any:
        return json.loads(self.content) if self.content and "json" in self.headers.get("Content-Type", "") else None

    @property
    def token(self) -> str:
        return self.headers.get("Authorization", "").removeprefix("Bearer ")

    @property
    def operation(self) -> str:
        """Return "METHOD /path", followed by the top-level fields if the request is GraphQL."""
        fields = []
        with suppress(graphql.GraphQLError, KeyError, TypeError, AttributeError):
            selections = graphql.parse(self.json["query"]).definitions[0].selection_set.selections
            fields = [selection.name.value for selection in selections]
        return " ".join([self.method, self.path, *fields])


@dataclass
class Response:
    """A handler returns this, or the data of a 200. Data other than bytes is sent as JSON."""

    status: int
    data: Any = None
    headers: dict[str, str] = field(default_factory=dict)


@dataclass
class Fault:
    """A planned failure or pause. `reached` is set when a request meets it."""

    pattern: str
    skip: int
    times: float
    after: bool
    response: Response | None
    reached: threading.Event = field(default_factory=threading.Event)
    released: threading.Event = field(default_factory=threading.Event)

    def wait(self) -> None:
        assert self.reached.wait(WAIT_S), f"no request matched {self.pattern!r}"


def route[F: Callable[..., Any]](
    method: str, template: str, *, public: bool = False, in_schema: bool = True
) -> Callable[[F], F]:
    """Mark a method `(self, request, *path_parameters)` as a handler. The template is the one in the schema.

    Args:
        public: It needs no token.
        in_schema: False for an endpoint that the OpenAPI document lacks. Its template includes the path's prefix.
    """

    def mark(handler: F) -> F:
        handler.route = method, template, public, in_schema  # type: ignore[attr-defined]
        return handler

    return mark


class Double:
    """One provider. Handlers run one at a time, under `lock`."""

    provider: ClassVar[str]
    prefix: ClassVar[str] = ""  # the path of the OpenAPI document's server
    graphql_file: ClassVar[str] = ""
    variables: ClassVar[dict[str, str]] = {}  # further URL variables, each with its path

    def __init__(self, cloud: Cloud) -> None:
        self.cloud = cloud
        self.lock = threading.RLock()
        self.token = f"{self.provider}_{secrets.token_hex(16)}"
        self.tokens = {self.token}
        self.accepts: Callable[[str], bool] = lambda token: False  # for tokens of an OAuth server
        self.page_size = 100
        self.fail_builds = False
        self.requests: list[Request] = []
        self.violations: list[str] = []
        self._faults: list[Fault] = []
        self._servers: dict[Machine | None, ThreadingHTTPServer] = {}
        marked = [name for name in dir(type(self)) if hasattr(getattr(type(self), name), "route")]
        self._handlers = sorted((getattr(self, name) for name in marked), key=lambda one: one.route[1].count("{"))
        self.schema = self.load_schema()
        self._graphql_schema = graphql_schema(self.graphql_file) if self.graphql_file else None

    def load_schema(self) -> OpenApi | None:
        return None

    def error_body(self, status: int, message: str) -> Any:
        return {"message": message}

    def is_valid(self, token: str) -> bool:
        return token in self.tokens or self.accepts(token)

    def resources(self) -> list[str]:
        """Return everything that exists at the provider, apart from tokens."""
        raise NotImplementedError

    def add_strangers(self, name: str, count: int) -> None:
        """Add services or sites that freecloud did not make, whose names contain `name`, at the head of the lists."""
        raise NotImplementedError

    def fail(
        self,
        pattern: str,
        status: int,
        *,
        times: float = 1,
        skip: int = 0,
        after: bool = False,
        headers: dict[str, str] | None = None,
        message: str = "planned fault",
        body: Any = None,
    ) -> Fault:
        """Answer requests whose `operation` matches with this status. With `after`, they take effect first."""
        response = Response(status, self.error_body(status, message) if body is None else body, headers or {})
        self._faults.append(Fault(pattern, skip, times, after, response))
        return self._faults[-1]

    def hold(self, pattern: str, *, skip: int = 0, after: bool = True) -> Fault:
        """Delay the response to one request until `released` is set, so that a test can kill the client."""
        self._faults.append(Fault(pattern, skip, 1, after, None))
        return self._faults[-1]

    def clear_faults(self) -> None:
        faults, self._faults = self._faults, []
        for fault in faults:
            fault.released.set()

    def url(self, machine: Machine | None = None) -> str:
        """Return the double's URL on a machine's loopback, or on this process's."""
        if machine not in self._servers:
            listener = machine.namespace.call(socket.socket) if machine else socket.socket()
            listener.bind(("127.0.0.1", 0))
            listener.listen(64)
            server = ThreadingHTTPServer(listener.getsockname(), _Handler, bind_and_activate=False)
            server.socket.close()
            server.socket, server.double = listener, self  # type: ignore[attr-defined]
            threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
            self._servers[machine] = server
        return f"http://127.0.0.1:{self._servers[machine].server_address[1]}"

    def environment(self, machine: Machine | None = None) -> dict[str, str]:
        paths = {f"FREECLOUD_{self.provider.upper()}_API": self.prefix, **self.variables}
        return {name: self.url(machine) + path for name, path in paths.items()}

    def execute(self, request: Request, root: Any) -> dict[str, Any]:
        """Run a GraphQL request. A field is a key or attribute of its parent, or a function `(info, **arguments)`.

        `info.context` is the request. A resolver raises `Refusal` or `GraphQLError` for an error in the response.
        """
        query, variables = request.json["query"], request.json.get("variables")
        if self._graphql_schema is None:
            result = execute_untyped(query, root, request, variables or {})
        else:
            result = graphql.graphql_sync(self._graphql_schema, query, root, request, variables)
        for error in result.errors or ():
            if error.path is None or not isinstance(error.original_error, Refusal | graphql.GraphQLError):
                self.violations.append(f"{request.operation}: {error.message}")
        return dict(result.formatted)

    def answer(self, request: Request) -> Response:
        with self.lock:
            self.requests.append(request)
            fault = self._fault_for(request.operation)
        if fault is None:
            return self._handle(request)
        response = self._handle(request) if fault.after else None
        fault.reached.set()
        if fault.response is None:
            fault.released.wait(WAIT_S)
        return fault.response or response or Response(DROP)

    def close(self) -> None:
        self.clear_faults()
        for server in self._servers.values():
            server.shutdown()
            server.server_close()

    def _fault_for(self, operation: str) -> Fault | None:
        for fault in self._faults:
            if fault.times > 0 and re.search(fault.pattern, operation):
                fault.skip -= 1
                if fault.skip < 0:
                    fault.times -= 1
                    return fault
        return None

    def _handle(self, request: Request) -> Response:
        try:
            with self.lock:
                return self._dispatch(request)
        except Refusal as refusal:
            body = self.error_body(refusal.status, str(refusal)) if refusal.body is None else refusal.body
            return Response(refusal.status, body)
        except Exception:
            self.violations.append(f"the double failed on {request.operation}:\n{traceback.format_exc()}")
            return Response(500, self.error_body(500, "the double failed"))

    def _dispatch(self, request: Request) -> Response:
        for handler in self._handlers:
            method, template, public, in_schema = handler.route
            found = path_pattern(self.prefix + template if in_schema else template).fullmatch(request.path)
            if method != request.method or not found:
                continue
            if not public and not self.is_valid(request.token):
                raise Refusal(401, "Unauthorized")
            schema = self.schema if in_schema else None
            if schema and (faults := schema.request_faults(method, template, request.queries, request.json)):
                self.violations.append(f"{request.operation}: {faults}")
                raise Refusal(400, "; ".join(faults))
            result = handler(request, *map(unquote, found.groups()))
            response = result if isinstance(result, Response) else Response(200, result)
            if schema and response.status < 300 and response.data is not None:
                faults = schema.response_faults(method, template, response.status, response.data)
                self.violations += [f"the response to {request.operation}: {fault}" for fault in faults]
            return response
        self.violations.append(f"the double has no route for {request.operation}")
        raise Refusal(404, "no such route")


class _Handler(BaseHTTPRequestHandler):
    def serve(self) -> None:
        parts, content = urlsplit(self.path), self.rfile.read(int(self.headers.get("Content-Length", 0)))
        request = Request(self.command, parts.path, parse_qs(parts.query), self.headers, content)
        response = self.server.double.answer(request)  # type: ignore[attr-defined]
        if response.status == DROP:
            return
        data = b"" if response.data is None else response.data
        body = data if isinstance(data, bytes) else json.dumps(data).encode()
        headers = {"Content-Type": "application/json", "Content-Length": str(len(body)), **response.headers}
        with suppress(ConnectionError):  # the test killed the client
            self.send_response(response.status)
            for name, value in headers.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = serve  # noqa: N815

    def log_message(self, *arguments: Any) -> None:
        pass


class Cloud:
    """The doubles of one test, and the containers that they run."""

    def __init__(self, containers: Containers) -> None:
        self.containers = containers
        self.doubles: list[Double] = []

    def add[D: Double](self, kind: type[D]) -> D:
        double = kind(self)
        self.doubles.append(double)
        return double

    def environment(self, machine: Machine | None = None) -> dict[str, str]:
        """Return the variables with which a command or daemon on this machine uses the doubles, and no provider."""
        variables = NO_PROVIDERS | {"SSL_CERT_FILE": str(self.containers.authority.path), "BROWSER": "true"}
        for double in self.doubles:
            variables |= double.environment(machine)
        return variables


@contextmanager
def cloud(
    folder: Path, net: Internet | None = None, *, command: Sequence[str] = COMMAND, run_nodes: bool = True
) -> Iterator[Cloud]:
    """Make a cloud without doubles.

    Args:
        net: Where containers run. Without it they run on this process's loopback.
        run_nodes: False for a test of the API alone, whose containers become live without starting anything.
    """
    made = Cloud(Containers(folder, net, command, run_nodes))
    try:
        yield made
    except Exception as error:
        violations = [violation for double in made.doubles for violation in double.violations]
        for note in [*violations, *made.containers.log_ends()]:
            error.add_note(note)
        raise
    finally:
        for double in made.doubles:
            double.close()
        made.containers.close()
    assert not [violation for double in made.doubles for violation in double.violations]
