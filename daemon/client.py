"""The API client of the CLI and of the daemon's child processes.

It connects to the local daemon's unix socket, or to a remote node over TLS.
It uses plain `http.client` and imports nothing of the daemon, so that a command starts quickly.
A remote node is authenticated by the pin that its API token carries, never by a name or an authority.
"""

from __future__ import annotations

import hashlib
import hmac
import http.client
import json
import os
import re
import socket
import ssl
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import quote, urlsplit

from daemon.sending import body_of
from mesh.errors import (
    FailedError,
    FreecloudError,
    Kind,
    MissingError,
    ProtocolError,
    RefusedError,
    UnreachableError,
    UpgradeNeeded,
    UsageError,
    rebuild,
)
from mesh.levels import MINIMUM_LEVEL

ANSWER_BYTES_MAX = 64 * 1024 * 1024
LINE_BYTES_MAX = 128 * 1024 * 1024  # the largest row of a table, if JSON takes six bytes for each of its own
PIECE_BYTES = 64 * 1024
CONNECT_TIMEOUT_S = 5.0
DEFAULT_TIMEOUT_S = 30.0
DEFAULT_PORT = 6780
LOOPBACK = ("127.0.0.1", "localhost", "::1")
READS = ("GET", "HEAD")
LOOK_THERE = "run `freecloud status` on that node to see its API address"
TOKEN = re.compile(r"fct_[0-9a-f]+_[A-Za-z0-9-]+_([0-9a-f]{64})")

UNPERFORMED = frozenset({"unavailable", "no-quorum", "unreachable", "postgres.unavailable", "sql.57P03"})
"""The codes with which a node refuses a request that another node, or a later attempt, may perform."""

RETRY_PAUSE_S = 0.5
PROOF_BYTES_MAX = 4096
PROOF_S = 10.0


def is_change(method: str, headers: dict[str, str]) -> bool:
    """Check whether a request may change something. A terminal begins with a GET."""
    return method not in READS or "Upgrade" in headers


def too_old(version: str = "") -> UpgradeNeeded:
    """Build the error for a daemon whose feature level is below `MINIMUM_LEVEL`."""
    what = f"the node's version, {version}, is too old" if version else "the node's version is too old"
    why = f"this command needs a node that supports feature level {MINIMUM_LEVEL}"
    return UpgradeNeeded(what, why=why, hint="run `freecloud upgrade`")


def is_proof(proof: object, secret: str, certificate: bytes) -> bool:
    """Check that a proof was made for this certificate with the stored hash of a token's secret."""
    return proves(proof, secret, f"freecloud certificate\n{hashlib.sha256(certificate).hexdigest()}")


def proves(proof: object, secret: str, statement: str) -> bool:
    key = hashlib.blake2b(secret.encode(), digest_size=32, person=b"freecloud-token").digest()
    expected = hmac.digest(key, statement.encode(), "sha256").hex()
    return isinstance(proof, str) and proof.isascii() and hmac.compare_digest(proof, expected)


def unchecked_tls(sock: socket.socket) -> ssl.SSLSocket:
    """Start TLS with a node. The caller must check the certificate before it sends a secret."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    # A node serves its pinned certificate only to clients that send no server name and no ALPN.
    return context.wrap_socket(sock)


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


class _PinnedConnection(http.client.HTTPConnection):
    """TLS to a node whose certificate's hash is known; every other certificate is refused before a byte is sent."""

    def __init__(self, host: str, port: int, pin: bytes, timeout: float) -> None:
        super().__init__(host, port, timeout=timeout)
        self._pin = pin

    def connect(self) -> None:
        super().connect()
        wrapped = unchecked_tls(self.sock)
        certificate = wrapped.getpeercert(binary_form=True) or b""
        if not hmac.compare_digest(hashlib.sha256(certificate).digest(), self._pin):
            wrapped.close()
            raise UnreachableError(
                f"{self.host}:{self.port} is not the node that issued the API token",
                why="its TLS certificate does not match the token",
                hint="create a token on that node with `freecloud auth tokens create`",
            )
        self.sock = wrapped


class Client:
    """One daemon's API.

    Args:
        socket_path: The daemon's unix socket; used when no `node` is given.
        node: https://HOST:PORT (or http:// for loopback) of a node elsewhere.
        token: An API token, needed with `node`.
        on_stale: Called before a response is read, with the seconds for which the node has had no leader.
        checks_level: Whether to refuse a daemon below `MINIMUM_LEVEL`, before any request changes something.
    """

    def __init__(
        self,
        socket_path: Path,
        *,
        node: str | None = None,
        token: str | None = None,
        on_stale: Callable[[float], None] = lambda seconds: None,
        checks_level: bool = False,
    ) -> None:
        self._is_level_unknown = checks_level
        self._on_stale = on_stale
        self._socket_path = socket_path
        self._node = node
        self._token = token
        self.was_stale = False
        """Whether any response came from a node without a quorum."""

    def get(self, path: str, **query: object) -> Any:
        return self.call("GET", path, query=query)

    def post(self, path: str, body: Mapping[str, Any] | None = None, *, timeout: float = DEFAULT_TIMEOUT_S) -> Any:
        return self.call("POST", path, body=body or {}, timeout=timeout)

    def delete(self, path: str, **query: object) -> Any:
        return self.call("DELETE", path, query=query)

    def call(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: Mapping[str, Any] | None = None,
        timeout: float = DEFAULT_TIMEOUT_S,
        headers: Mapping[str, str] | None = None,
    ) -> Any:
        """Send a request and return its JSON response. Raises the daemon's error, or why it could not be reached.

        A streamed response is read to its end. SQL returns the whole result of its last statement. Any other stream
        returns its last document, or None if it is empty.
        """
        payload = None if body is None else json.dumps(body).encode()
        headers = {**(headers or {}), **({} if payload is None else {"Content-Type": "application/json"})}
        connection, response = self._request(method, _with_query(path, query), payload, headers, timeout)
        with connection:
            return self._document(response)

    def send_file(
        self,
        method: str,
        path: str,
        content: BinaryIO,
        *,
        kind: str = "application/octet-stream",
        timeout: float = 600.0,
        on_sent: Callable[[int], None] = lambda size_bytes: None,
        headers: Mapping[str, str] | None = None,
    ) -> Any:
        """Stream a file as the request's body, and return the JSON response.

        Args:
            kind: The file's media type.
            timeout: Seconds to wait for each write, and for the response after the last.
            on_sent: Called after each write with the number of bytes sent so far.

        Raises:
            FreecloudError: Also if the file cannot be read or changes; the daemon then stores nothing.
        """
        connection, response = self._send(
            method, path, content, {**(headers or {}), "Content-Type": kind}, timeout, on_sent
        )
        with connection:
            return self._document(response)

    def send_for_lines(
        self, method: str, path: str, content: BinaryIO, *, timeout: float, on_sent: Callable[[int], None]
    ) -> Generator[Any]:
        """Send a file as `send_file` does, and yield the documents of the streamed response as `lines` does."""
        headers = {"Content-Type": "application/octet-stream"}
        yield from _documents_of(*self._send(method, path, content, headers, timeout, on_sent))

    def _send(
        self,
        method: str,
        path: str,
        content: BinaryIO,
        headers: dict[str, str],
        timeout: float,
        on_sent: Callable[[int], None],
    ) -> tuple[_Closing, http.client.HTTPResponse]:
        size_bytes, pieces = body_of(content, on_sent)
        framing = {"Transfer-Encoding": "chunked"} if size_bytes is None else {"Content-Length": str(size_bytes)}
        return self._request(method, path, pieces, headers | framing, timeout)

    def lines(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: Mapping[str, Any] | None = None,
        timeout: float | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Generator[Any]:
        """Yield the JSON documents of a streamed response, one per line, until the daemon ends it."""
        payload = None if body is None else json.dumps(body).encode()
        headers = {**(headers or {}), **({} if payload is None else {"Content-Type": "application/json"})}
        yield from _documents_of(*self._request(method, _with_query(path, query), payload, headers, timeout))

    def content(
        self,
        method: str,
        path: str,
        /,
        *,
        body: Mapping[str, Any] | None = None,
        accept: str = "",
        timeout: float | None = 60.0,
        **query: object,
    ) -> Generator[bytes]:
        """Stream the bytes of a response. Raises UnreachableError if it ends early."""
        payload = None if body is None else json.dumps(body).encode()
        headers = {"Accept": accept} if accept else {}
        connection, response = self._request(method, _with_query(path, query), payload, headers, timeout)
        with connection:
            yield from _pieces_of(response)

    def rest(self, path: str, etag: str, first: int, *, timeout: float = 60.0) -> Generator[bytes]:
        """Stream an object from the byte offset `first`.

        Raises:
            FreecloudError: With the code "precondition" if its ETag has changed.
        """
        headers = {"If-Match": f'"{etag}"'} | ({"Range": f"bytes={first}-"} if first else {})
        connection, response = self._request("GET", path, None, headers, timeout)
        with connection:
            if first and not response.headers.get("Content-Range", "").startswith(f"bytes {first}-"):
                raise ProtocolError("the daemon did not return the requested byte range")
            yield from _pieces_of(response)

    def upgrade(self, path: str, headers: Mapping[str, str]) -> socket.socket:
        """Switch a connection to a protocol in which the client speaks first. The caller closes the socket."""
        connection, response = self._request("GET", path, None, {"Connection": "Upgrade", **headers}, DEFAULT_TIMEOUT_S)
        with connection:
            if response.status != http.client.SWITCHING_PROTOCOLS:
                why = f"it returned HTTP {response.status}; a proxy may be in between"
                raise ProtocolError("the daemon did not upgrade the connection", why=why)
            return connection.detach()

    def _request(
        self, method: str, path: str, payload: Any, headers: dict[str, str], timeout: float | None
    ) -> tuple[_Closing, http.client.HTTPResponse]:
        """Send a request. The first one also checks the daemon's level, which a response's header usually gives."""
        if self._is_level_unknown and is_change(method, headers):
            self._check_level()
        try:
            connection, response = self._exchange(method, path, payload, headers, timeout)
        except MissingError, UsageError:  # this is how an old daemon refuses a route or a parameter
            if self._is_level_unknown:
                self._check_level()
            raise
        if self._is_level_unknown:
            with ExitStack() as on_failure:
                on_failure.enter_context(connection)
                self._check_level(response.headers.get("Freecloud-Feature-Level", ""))
                on_failure.pop_all()
        return connection, response

    def _check_level(self, announced: str = "") -> None:
        """Raise UpgradeNeeded if the daemon is too old. Ask for its level, unless it has announced a sufficient one."""
        if not announced.isdecimal() or int(announced) < MINIMUM_LEVEL:
            try:
                node = self._get_unchecked("/v1/status")["node"]
            except RefusedError as error:
                if error.stable_code != "scope":
                    raise
                node = self._get_unchecked("/v1/session")  # a token for one app may not read the status
            if node.get("feature_level", 0) < MINIMUM_LEVEL:
                raise too_old(node.get("version", ""))
        self._is_level_unknown = False

    def _get_unchecked(self, path: str) -> Any:
        connection, response = self._exchange("GET", path, None, {}, DEFAULT_TIMEOUT_S)
        with connection:
            return self._document(response)

    def _exchange(
        self, method: str, path: str, payload: Any, headers: dict[str, str], timeout: float | None
    ) -> tuple[_Closing, http.client.HTTPResponse]:
        connection = self._connection()
        if not any(name.lower() == "user-agent" for name in headers):
            headers["User-Agent"] = "freecloud"
        if self._token is not None and self._node is not None:
            headers["Authorization"] = f"Bearer {self._token}"
        if re.fullmatch("[0-9a-f-]{55}", traceparent := os.environ.get("TRACEPARENT", "").strip()):
            headers["traceparent"] = traceparent
        try:
            connection.connect()
            connection.sock.settimeout(timeout)
            # A daemon that refuses a request early responds before it closes the connection.
            with suppress(BrokenPipeError, ConnectionResetError, ConnectionAbortedError, ssl.SSLEOFError):
                connection.request(method, path, body=payload, headers=headers, encode_chunked=True)
            response = connection.getresponse()
        except FreecloudError:  # the body failed, and the daemon must not wait for the rest of it
            connection.close()
            raise
        except ValueError as error:  # http.client or a codec refused the host name
            connection.close()
            raise UsageError("invalid request", why=str(error)) from error
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise self._unreachable(error) from error
        age = response.headers.get("Freecloud-No-Quorum-For", "")
        if age.replace(".", "", 1).isdigit():
            self.was_stale = True
            self._on_stale(float(age))
        if response.status >= 400:
            with _Closing(connection):
                raise self._refusal(response)
        return _Closing(connection), response

    def _connection(self) -> http.client.HTTPConnection:
        if self._node is None:
            if not hasattr(socket, "AF_UNIX"):
                hint = "connect to a Linux node with --node https://HOST:PORT and FREECLOUD_TOKEN"
                raise UsageError("this system cannot run a local daemon", hint=hint)
            return _UnixConnection(self._socket_path, CONNECT_TIMEOUT_S)
        scheme, host, port = _parts_of(self._node)
        if self._token is None:
            raise UsageError("connecting to a remote node requires an API token", hint="set FREECLOUD_TOKEN")
        pin = _pin_of(self._token)
        if scheme == "http":
            if host not in LOOPBACK:
                raise UsageError("plain http:// is allowed only for localhost", hint="use https://")
            return http.client.HTTPConnection(host, port, timeout=CONNECT_TIMEOUT_S)
        return _PinnedConnection(host, port, pin, CONNECT_TIMEOUT_S)

    def _refusal(self, response: http.client.HTTPResponse) -> FreecloudError:
        return _error_of(response)

    def _unreachable(self, error: Exception) -> FreecloudError:
        if self._node is not None:
            return _unreachable_elsewhere(self._node, error)
        if isinstance(error, TimeoutError):
            return UnreachableError("timed out waiting for the daemon", hint="run `freecloud doctor`")
        if isinstance(error, FileNotFoundError | ConnectionRefusedError):
            return UnreachableError(
                f"no daemon is running in {self._socket_path.parent.parent}",
                hint="start it with `freecloud up`, or select another state directory with --home",
                code="daemon.absent",
            )
        if isinstance(error, PermissionError):
            return UnreachableError(f"permission denied for {self._socket_path}", why="it belongs to another user")
        return UnreachableError("cannot connect to the daemon", why=str(error))

    @staticmethod
    def _document(response: http.client.HTTPResponse) -> Any:
        try:
            content = response.read(ANSWER_BYTES_MAX + 1)
        except (OSError, http.client.HTTPException) as error:
            raise _gone(error) from error
        if len(content) > ANSWER_BYTES_MAX:
            why = f"the limit is {ANSWER_BYTES_MAX} bytes"
            hint = "the request may have taken effect; stream large responses with `lines` or `content`"
            raise ProtocolError("the daemon's response is too large", why=why, hint=hint)
        if content and response.headers.get_content_type() == "application/x-ndjson":
            return _combined([_parsed_line(line) for line in content.splitlines()])
        return _parsed(content) if content else None


def _unreachable_elsewhere(node: str, error: Exception) -> FreecloudError:
    """Explain a failed connection to a remote node. The usual cause is a wrong port or scheme."""
    hint = LOOK_THERE
    if isinstance(error, TimeoutError):
        why = "timed out"
    elif isinstance(error, ssl.SSLError):
        why = "the TLS handshake failed"
        if _parts_of(node)[1] in LOOPBACK:
            hint = "use http:// for a node that listens on localhost"
    elif isinstance(error, http.client.HTTPException):
        why = "the server at that address is not a freecloud API"
    else:
        why = (getattr(error, "strerror", None) or str(error)).lower()
    return UnreachableError(f"cannot reach {node}", why=why, hint=hint)


def _gone(error: Exception) -> FreecloudError:
    why = "" if isinstance(error, http.client.IncompleteRead) else str(error)
    hint = "check `freecloud status` and daemon.log in the state directory"
    return UnreachableError("lost the connection to the daemon during its response", why=why, hint=hint)


def _documents_of(connection: _Closing, response: http.client.HTTPResponse) -> Iterator[Any]:
    with connection:
        try:
            yield from map(_parsed_line, _lines_of(response))
        except (OSError, http.client.HTTPException) as error:
            raise _gone(error) from error


def _pieces_of(response: http.client.HTTPResponse) -> Iterator[bytes]:
    try:
        while piece := response.read(PIECE_BYTES):
            yield piece
        if response.length:
            raise http.client.IncompleteRead(b"", response.length)
    except (OSError, http.client.HTTPException) as error:
        why = "the daemon stopped, or could not read the remaining data"
        hint = "try again; see `freecloud status` and `freecloud storage check`"
        raise UnreachableError("the response ended early", why=why, hint=hint) from error


def _lines_of(response: http.client.HTTPResponse) -> Iterator[bytes]:
    """Split a response into lines. `readline` would mistake a lost connection for the end of the response."""
    rest = bytearray()
    while piece := response.read1(PIECE_BYTES):
        *ends, begun = piece.split(b"\n")
        for end in ends:
            yield bytes(rest) + end
            rest.clear()
        rest += begun
        if len(rest) > LINE_BYTES_MAX:
            raise ProtocolError(
                "a line of the daemon's response is too long", why=f"the limit is {LINE_BYTES_MAX} bytes"
            )
    if rest:
        yield bytes(rest)


class _Closing:
    def __init__(self, connection: http.client.HTTPConnection) -> None:
        self._connection = connection

    def __enter__(self) -> None:
        return None

    def __exit__(self, *details: object) -> None:
        self._connection.close()

    def detach(self) -> socket.socket:
        sock: socket.socket
        sock, self._connection.sock = self._connection.sock, None
        return sock


def segment(text: str) -> str:
    """Escape one path segment.

    Raises:
        UsageError: It is not valid Unicode, like an argument that is not in the locale's encoding.
    """
    try:
        return quote(text, safe="")
    except UnicodeEncodeError as error:
        raise UsageError(f"{text!r} is not valid in this terminal's encoding", hint="check LANG and LC_ALL") from error


def problem_to_error(problem: Mapping[str, Any]) -> FreecloudError:
    """Build the error that a problem document (RFC 9457) describes."""
    try:
        kind = Kind(problem.get("kind", "failed"))
    except ValueError:
        kind = Kind.FAILED
    error = rebuild(
        str(problem.get("code", "failed")),
        kind,
        str(problem.get("title", "the daemon failed")),
        str(problem.get("detail", "")),
        str(problem.get("hint", "")),
    )
    position, line, column = problem.get("position"), problem.get("line"), problem.get("column")
    if type(position) is int and position > 0:
        error.add_note(f"character {position}")
    if type(line) is int and type(column) is int and min(line, column) > 0:
        error.add_note(f"{line}:{column}")
    return error


def _error_of(response: http.client.HTTPResponse) -> FreecloudError:
    content = response.read(1024 * 1024)
    try:
        problem = _parsed(content)
    except ProtocolError:
        return FailedError(f"the daemon returned HTTP {response.status} {response.reason}")
    if str(problem.get("code")).startswith("ingress."):
        return UnreachableError("this address serves apps, not the API", hint=LOOK_THERE)
    return problem_to_error(problem)


def _parsed(content: bytes) -> dict[str, Any]:
    try:
        document = json.loads(content)
    except (ValueError, RecursionError) as error:
        raise ProtocolError("the daemon's response is incomplete or not valid JSON", why=str(error)) from error
    if not isinstance(document, dict):
        raise ProtocolError("the daemon's response is not a JSON object")
    return document


def _parsed_line(line: bytes) -> dict[str, Any]:
    """Parse one line of a stream. Raises the error with which the daemon ended the stream."""
    document = _parsed(line)
    if "problem" in document:
        raise problem_to_error(document["problem"])
    return document


def _combined(documents: list[dict[str, Any]]) -> dict[str, Any]:
    """Turn the documents of a stream into one, as `Client.call` describes."""
    if not all(each.keys() >= {"columns", "rows", "tag", "notices"} for each in documents):
        return documents[-1]
    first = len(documents) - 1
    while first and documents[first - 1]["tag"] is None:  # a tag ends a statement's result
        first -= 1
    return documents[-1] | {
        "columns": documents[first]["columns"],
        "rows": [row for part in documents[first:] for row in part["rows"]],
        "notices": [notice for part in documents for notice in part["notices"]],
    }


def _parts_of(node: str) -> tuple[str, str, int]:
    """Split a node's URL into scheme, host and port. The port defaults to the API's."""
    try:
        parts = urlsplit(node)
        host, port = parts.hostname, parts.port or DEFAULT_PORT
    except ValueError:
        host = None
    if host is None or parts.scheme not in ("http", "https"):
        hint = "use http://127.0.0.1:PORT for a node on this machine"
        raise UsageError(f"invalid node URL {node!r}", why="--node expects https://HOST:PORT", hint=hint)
    return parts.scheme, host, port


def _with_query(path: str, query: Mapping[str, object] | None) -> str:
    given = {key: value for key, value in (query or {}).items() if value is not None}
    if not given:
        return path
    return path + "?" + "&".join(f"{key}={segment(str(value))}" for key, value in given.items())


def _pin_of(token: str) -> bytes:
    """Return the certificate hash in fct_ID_SECRET_PIN. The error for an invalid token does not show it."""
    found = TOKEN.fullmatch(token)
    if found is None:
        raise UsageError(
            "invalid API token", hint="API tokens start with fct_; create one with `freecloud auth tokens create`"
        )
    return bytes.fromhex(found[1])
