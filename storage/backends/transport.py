"""HTTP requests to one base URL. They are bounded in time and size, follow no redirect, and fail without secrets."""

from __future__ import annotations

import email.utils
import json
import logging
import re
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any
from urllib.parse import quote, urlencode, urlsplit

import httpx

from mesh.dataclass import dataclass
from mesh.security.https_trust import system_context
from storage.backends.base import (
    OBJECT_BYTES_MAX,
    BackendError,
    CredentialRefused,
    Entry,
    Page,
    RemoteFull,
    RemoteUnreachable,
    Throttled,
)
from storage.backends.settings import is_private_host

CONNECT_S = 15.0
IDLE_S = 30.0
IDLE_CONNECTIONS_MAX = 8
RETRY_AFTER_MAX_S = 3600.0
MESSAGE_CHARS_MAX = 200
SECRET_CHARS_MIN = 4
SECRETS_MAX = 16
PAGES_MAX = 100_000
SLICE_BYTES = 256 * 1024

logging.getLogger("httpx").disabled = True  # it logs each URL


@dataclass(frozen=True, slots=True)
class Reply:
    status: int
    headers: Mapping[str, str]
    body: bytes

    def json(self) -> Any:
        """Parse the body. Return None if it is not JSON."""
        try:
            return json.loads(self.body)
        except ValueError, RecursionError:
            return None

    def text(self) -> str:
        """Return the start of the body, unless it is markup."""
        text = self.body[:65536].decode(errors="replace")
        return "" if text.lstrip().startswith("<") else text


class Transport:
    """A thread-safe HTTP client for one outside storage service, with a pool of keep-alive connections."""

    def __init__(self, base_url: str, timeout_s: float, tls: ssl.SSLContext | None = None) -> None:
        self.host = urlsplit(base_url).netloc
        self._base_url, self._timeout_s, self._tls = base_url, timeout_s, tls
        self._secrets: list[str] = []
        self._recent_secrets: list[str] = []
        self._idle: list[_Connection] = []
        self._lock = threading.Lock()
        self._is_closed = False

    def hide(self, *secrets: str) -> None:
        """Keep these values out of errors, in case the service repeats them."""
        self._secrets += [secret for secret in secrets if len(secret) >= SECRET_CHARS_MIN]

    def hide_token(self, token: str) -> None:
        """Hide a value that expires. Only the latest ones are remembered."""
        with self._lock:
            if token not in self._recent_secrets:
                self._recent_secrets = [*self._recent_secrets[1 - SECRETS_MAX :], token]

    def send(self, what: str, method: str, target: str, headers: Mapping[str, str], body: bytes | None = None) -> Reply:
        """Send a request that is safe to repeat, and return the response whatever its status.

        Args:
            what: Starts an error, such as "cannot write to the remote".
            target: The encoded path and query, which follow the base URL.
        """
        with self._lock:
            idle = self._idle.pop() if self._idle else None
        if idle is not None:
            with suppress(_Dropped):  # the service may close an idle connection just as it is used
                return self._exchange(idle, what, method, target, headers, body)
        try:
            connection = _Connection(self._base_url, self._timeout_s, self._tls or system_context())
        except ImportError, ValueError, httpx.InvalidURL:  # the message may quote the proxy's password
            why, hint = "the configured proxy cannot be used", "set HTTPS_PROXY to an http:// URL"
            raise RemoteUnreachable(what, why=why, hint=hint) from None
        return self._exchange(connection, what, method, target, headers, body)

    def error(
        self, what: str, reply: Reply, explanation: str, kind: type[BackendError] | None = None, *, hint: str = ""
    ) -> BackendError:
        """Build the error for a response. Without `kind`, its status decides.

        Args:
            explanation: The service's explanation, which may be any text.
        """
        kind = kind or error_class(reply.status)
        if 300 <= reply.status < 400:
            explanation, hint = "redirects are not followed", hint or "use the final URL as the endpoint"
        elif kind is CredentialRefused:
            hint = hint or "check that the credential is valid and may read, write, list and delete in the bucket"
        quoted = self.quote(explanation)
        why = f"{self.host} returned {reply.status}" + (f": {quoted}" if quoted else "")
        error = kind(what, why=why, hint=hint)
        if isinstance(error, Throttled):
            error.retry_after_s = _retry_after_s(reply.headers)
        return error

    def malformed(self, what: str) -> BackendError:
        why = f"the response of {self.host} is not as its API describes"
        return BackendError(what, why=why, hint="check the endpoint and the kind of the remote")

    @contextmanager
    def parsing(self, what: str) -> Iterator[None]:
        """Report a missing or mistyped field of a response as the service's fault."""
        try:
            yield
        except LookupError, TypeError, ValueError, AttributeError, OverflowError:
            raise self.malformed(what) from None

    def pages(self, what: str, prefix: str, fetch: Callable[[str], Page]) -> Iterator[Entry]:
        """Yield the entries of a listing. `fetch` takes a cursor and returns a page and the next cursor, or ""."""
        cursor = ""
        for _ in range(PAGES_MAX):
            entries, following = fetch(cursor)
            is_valid = isinstance(following, str) and following.isprintable()
            if not is_valid or not all(isinstance(each.key, str) and each.size >= 0 for each in entries):
                raise self.malformed(what)
            yield from (each for each in entries if each.key.startswith(prefix))
            if not following:
                return
            if following == cursor:
                break
            cursor = following
        raise BackendError(what, why=f"the listing of {self.host} does not end")

    def quote(self, text: str) -> str:
        """Turn the service's text into one short, printable line without secrets."""
        for secret in sorted([*self._secrets, *self._recent_secrets], key=len, reverse=True):
            for form in (secret, quote(secret, safe=""), secret.replace("/", "\\/")):
                text = text.replace(form, "***")
        text = " ".join("".join(each if each.isprintable() else " " for each in text[:4096]).split())
        return text if len(text) <= MESSAGE_CHARS_MAX else text[: MESSAGE_CHARS_MAX - 3] + "..."

    def close(self) -> None:
        with self._lock:
            self._is_closed = True
            while self._idle:
                self._idle.pop().close()

    def _exchange(
        self,
        connection: _Connection,
        what: str,
        method: str,
        target: str,
        headers: Mapping[str, str],
        body: bytes | None,
    ) -> Reply:
        reply = None
        try:
            reply = connection.request(method, self._base_url + target, headers, body)
        except (httpx.HTTPError, httpx.InvalidURL, OSError) as error:
            if not connection.has_expired and not isinstance(error, httpx.TimeoutException):
                kind = _Dropped if isinstance(error, httpx.RemoteProtocolError | httpx.ReadError) else RemoteUnreachable
                raise kind(what, why=f"cannot reach {self.host}: {self.quote(_cause_of(error))}") from None
        finally:
            with self._lock:
                is_reusable = reply is not None and not connection.has_expired and not self._is_closed
                if is_reusable and len(self._idle) < IDLE_CONNECTIONS_MAX:
                    self._idle.append(connection)
                else:
                    connection.close()
        if reply is None or connection.has_expired:  # the deadline may have cut a body short
            raise RemoteUnreachable(what, why=f"{self.host} did not respond in time")
        if len(reply.body) > OBJECT_BYTES_MAX:
            raise BackendError(what, why=f"the response of {self.host} has more than {OBJECT_BYTES_MAX} bytes")
        return reply


def error_class(status: int) -> type[BackendError]:
    """Return the error that a status stands for when the body names no cause."""
    if status in (401, 403):
        return CredentialRefused
    if status == 429:
        return Throttled
    if status == 507:
        return RemoteFull
    return RemoteUnreachable if status == 408 or status >= 500 else BackendError


def encode_query(parameters: Mapping[str, str]) -> str:
    """Encode the parameters that have a value, sorted and escaped as Signature V4 requires."""
    return urlencode(sorted(each for each in parameters.items() if each[1]), quote_via=quote)


class _Dropped(RemoteUnreachable):
    """The service closed the connection before its response was complete."""


class _Connection:
    """An HTTP connection to a storage service, which a timer shuts down when a request exceeds its time limit.

    The timeouts of httpx cannot do that, because they restart with each byte.
    """

    def __init__(self, base_url: str, timeout_s: float, tls: ssl.SSLContext) -> None:
        self.has_expired = False
        self._timeout_s = timeout_s
        self._socket: socket.socket | None = None
        self._lock = threading.Lock()
        self._client = httpx.Client(
            verify=tls,
            timeout=httpx.Timeout(timeout_s, connect=min(timeout_s, CONNECT_S)),
            limits=httpx.Limits(keepalive_expiry=IDLE_S),
            trust_env=not is_private_host(urlsplit(base_url).hostname or ""),
            headers={"user-agent": "freecloud", "accept-encoding": "identity"},
        )

    def request(self, method: str, url: str, headers: Mapping[str, str], body: bytes | None) -> Reply:
        """Make a request, and stop reading once the body exceeds `OBJECT_BYTES_MAX`."""
        timer = threading.Timer(self._timeout_s, self._expire)
        timer.daemon = True
        timer.start()
        try:
            self._client.cookies.clear()
            options, received = {"trace": self._watch}, bytearray()
            content: bytes | Iterator[bytes] | None = body
            if body is not None and len(body) > OBJECT_BYTES_MAX:
                content, headers = _slices(body), {**headers, "content-length": str(len(body))}
            with self._client.stream(method, url, content=content, headers=headers, extensions=options) as response:
                for part in response.iter_raw():
                    received += part
                    if len(received) > OBJECT_BYTES_MAX:
                        break
                return Reply(response.status_code, response.headers, bytes(received))
        finally:
            timer.cancel()

    def close(self) -> None:
        self._client.close()
        self._hold(None)

    def _watch(self, event: str, details: Mapping[str, Any]) -> None:
        """Receive the trace events of httpcore. The socket is duplicated because TLS detaches the original."""
        if event.endswith(".connect_tcp.complete"):
            self._hold(details["return_value"].get_extra_info("socket").dup())
            if self.has_expired:
                self._expire()

    def _hold(self, duplicate: socket.socket | None) -> None:
        with self._lock:
            if self._socket is not None:
                self._socket.close()
            self._socket = duplicate

    def _expire(self) -> None:
        with self._lock:
            self.has_expired = True
            if self._socket is not None:
                with suppress(OSError):  # the service has closed it
                    self._socket.shutdown(socket.SHUT_RDWR)


def _slices(body: bytes) -> Iterator[bytes]:
    """Hand a large body to httpx in pieces. It would copy a whole one, and keep it until a garbage collection."""
    for start in range(0, len(body), SLICE_BYTES):
        yield body[start : start + SLICE_BYTES]


def _cause_of(error: Exception) -> str:
    text = str(error)
    if "WRONG_VERSION_NUMBER" in text or "RECORD_LAYER_FAILURE" in text:
        return "it does not use TLS, so the endpoint probably needs http://"
    cause = re.sub(r"^\[(Errno -?\d+|SSL[^\]]*)\] | \(_ssl\.c:\d+\)$", "", text) or type(error).__name__
    if "CERTIFICATE_VERIFY_FAILED" in text:
        return f"{cause}; the node must trust the issuer, through its system or SSL_CERT_FILE"
    return cause


def _retry_after_s(headers: Mapping[str, str]) -> float:
    text, seconds = headers.get("retry-after", "").strip(), 0.0
    if re.fullmatch(r"[0-9]{1,10}(\.[0-9]+)?", text):
        seconds = float(text)
    else:
        with suppress(ValueError, OverflowError):  # an invalid header asks for nothing
            seconds = email.utils.parsedate_to_datetime(text).timestamp() - time.time()
    return min(max(seconds, 0.0), RETRY_AFTER_MAX_S)
