"""The HTTP POST that all senders share. It is bounded in time and size, and its errors hold no secrets."""

from __future__ import annotations

import base64
import email.utils
import ipaddress
import json
import logging
import re
import socket
import threading
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlsplit

import httpx

from daemon.monitoring.export.sinks.base import Delivery, Target
from mesh.dataclass import dataclass
from mesh.errors import UsageError
from mesh.security.https_trust import system_context

TIMEOUT_S = 10.0
"""For a whole request, from connecting to the end of the response."""

RESPONSE_BYTES_MAX = 1024 * 1024
RETRY_AFTER_MAX_S = 300.0
MESSAGE_CHARS_MAX = 200

SECRET_CHARS_MIN = 4
"""Shorter values are not hidden in messages, because they would match ordinary words and numbers."""

PUBLIC_PARAMETERS = frozenset({"db", "rp", "org", "orgID", "bucket", "precision", "pipeline"})
"""The query parameters whose values may appear in a message."""

TOKEN_PATH_CHARS_MIN = 16
"""A path segment of this length may be a token, as in Slack's webhook URLs."""

FRAMING_HEADERS = frozenset({"content-length", "content-type", "content-encoding", "transfer-encoding", "connection"})

logging.getLogger("httpx").disabled = True  # it logs each URL


@dataclass(frozen=True, slots=True)
class Reply:
    """A telemetry destination's HTTP response, or the reason why none came."""

    status: int  # 0 without a response
    body: bytes = b""  # cut off at RESPONSE_BYTES_MAX
    retry_after_s: float = 0.0
    failure: str = ""  # set if `status` is 0

    @property
    def is_success(self) -> bool:
        """Whether the status is 2xx. A web page is no success: many servers send their login page for any path."""
        return 200 <= self.status < 300 and not re.match(rb"(?i)\s*<(!doctype )?html", self.body)

    def json(self) -> Any:
        """Parse the body. Return None if it is not JSON."""
        try:
            return json.loads(self.body)
        except ValueError, RecursionError:
            return None


def check_http_target(target: Target, example: str) -> SplitResult:
    """Check that a request can be made from the URL, the token and the headers, and return the URL's parts.

    Raises:
        UsageError: It cannot. The error shows `example` and does not quote the target.
    """
    hint = f"example: {example}"
    try:
        parts = urlsplit(target.url)
        is_valid = parts.port != 0 and bool(httpx.URL(target.url).host) and bool((parts.hostname or "").encode("idna"))
    except ValueError, httpx.InvalidURL:
        why = "it cannot be parsed; percent-encode any special characters in a password"
        raise UsageError("invalid destination URL", why=why, hint=hint) from None
    if not is_valid or parts.scheme not in ("http", "https"):
        raise UsageError("invalid destination URL", why="it must start with http:// or https:// and a host", hint=hint)
    if re.search(r"\s", target.url):
        raise UsageError("invalid destination URL", why="it contains a space or a line break", hint=hint)
    if not _is_header_value(target.token):
        raise UsageError("invalid token", why="it must be one line of printable ASCII characters")
    for name, value in target.headers:
        if not re.fullmatch(r"[0-9A-Za-z!#$%&'*+.^_`|~-]+", name) or not _is_header_value(value):
            why = "the name must be one word, and the value one line of printable ASCII characters"
            raise UsageError("invalid header", why=why, hint="example: X-Api-Key: abc123")
        if name.lower() in FRAMING_HEADERS:
            raise UsageError(f"cannot set the header {name}", why="freecloud sets it for each request")
    return parts


class Poster:
    """Posts to one destination, from one thread at a time. It follows no redirects and keeps no connection open.

    `Authorization` comes from the first of: the target's headers, `authorization`, a user and password in the URL.

    Args:
        url: Used instead of the target's URL. It must name the same server.
    """

    def __init__(self, target: Target, *, url: str = "", authorization: str = "", timeout_s: float = TIMEOUT_S) -> None:
        given, parts = urlsplit(target.url), urlsplit(url or target.url)
        self.server = parts.netloc.rpartition("@")[2]
        """The host and port, which may be shown."""
        self._url = parts._replace(netloc=self.server, fragment="").geturl()
        self._timeout_s = timeout_s
        self._headers = {"user-agent": "freecloud", "accept-encoding": "identity", "connection": "close"}
        if not authorization and (given.username or given.password):
            authorization = basic_authorization(unquote(given.username or ""), unquote(given.password or ""))
        if authorization:
            self._headers["authorization"] = authorization
        self._headers.update((name.lower(), value.strip()) for name, value in target.headers)
        self._secrets = _secrets_of(target, authorization)
        self._client: httpx.Client | None = None

    def post(self, body: bytes, headers: Mapping[str, str]) -> Reply:
        return self.request("POST", self._url, body, headers)

    def request(self, method: str, url: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        """Make one request to a URL of the target's server. A failure of the network is a reply with status 0."""
        try:
            client = self._client = self._client or _open_client(self._url, self._timeout_s)
        except ImportError, ValueError, httpx.InvalidURL:  # the message may quote the proxy's password
            return Reply(0, failure="cannot use the configured proxy; set HTTPS_PROXY to an http:// URL")
        merged = {**self._headers, **{name.lower(): value for name, value in headers.items()}}
        with _Deadline(self._timeout_s) as deadline:
            try:
                options = {"trace": deadline.watch}
                with client.stream(method, url, content=body, headers=merged, extensions=options) as response:
                    return Reply(response.status_code, _read(response), _retry_after_s(response.headers))
            except (httpx.HTTPError, httpx.InvalidURL, OSError) as error:
                if deadline.has_passed or isinstance(error, httpx.TimeoutException):
                    return Reply(0, failure=f"{self.server} did not respond within {self._timeout_s:g} s")
                return Reply(0, failure=f"cannot reach {self.server}: {self.quote(_cause_of(error))}")

    def delivery(self, reply: Reply, count: int, message: str | None = None) -> Delivery:
        """Judge a reply that applies to all `count` items of a batch.

        Args:
            message: The destination's explanation, if the caller has parsed it. The default is taken from the body.
        """
        if reply.is_success:
            return Delivery()
        error, everything = self.describe(reply, message), tuple(range(count))
        if reply.status == 413:
            return Delivery(is_too_large=True, error=error)
        if reply.status < 200 or reply.status in (408, 425, 429) or reply.status >= 500:
            return Delivery(retry=everything, retry_after_s=reply.retry_after_s, error=error)
        if reply.status < 400 or reply.status in (401, 403, 404, 405, 407, 410):
            return Delivery(retry=everything, retry_after_s=reply.retry_after_s, is_misconfigured=True, error=error)
        return Delivery(rejected=count, error=error)

    def describe(self, reply: Reply, message: str | None = None) -> str:
        """Describe a failed request in one line."""
        if not reply.status:
            return reply.failure
        status = f"{self.server} returned {reply.status} {httpx.codes.get_reason_phrase(reply.status)}".rstrip()
        if 300 <= reply.status < 400:
            return f"{status}: redirects are not followed, so use the final URL"
        if reply.status < 300 and not reply.is_success:
            return f"{status} with a web page, so the URL is probably wrong"
        explanation = self.quote(_message_of(reply) if message is None else message)
        return f"{status}: {explanation}" if explanation else status

    def quote(self, text: str) -> str:
        """Turn the destination's text into one short, printable line without the target's secrets."""
        for secret in self._secrets:
            text = text.replace(secret, "***")
        text = " ".join("".join(each if each.isprintable() else " " for each in text[:4096]).split())
        return text if len(text) <= MESSAGE_CHARS_MAX else text[: MESSAGE_CHARS_MAX - 3] + "..."

    def close(self) -> None:
        if self._client is not None:
            self._client.close()
            self._client = None


def basic_authorization(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()


def token_authorization(token: str, scheme: str) -> str:
    """Build an `Authorization` value, or "" without a token. A token that was pasted with its scheme keeps it."""
    token = token.strip()
    return token if not token or re.match(r"(?i)(basic|bearer|token|apikey) ", token) else f"{scheme} {token}"


class _Deadline:
    """Limits an HTTP request's total time by shutting down its socket, because httpx's timeouts reset with each
    byte.
    """

    def __init__(self, seconds: float) -> None:
        self.has_passed = False
        self._sockets: list[socket.socket] = []
        self._lock = threading.Lock()
        self._timer = threading.Timer(seconds, self._expire)
        self._timer.daemon = True

    def __enter__(self) -> _Deadline:
        self._timer.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()
        with self._lock:
            while self._sockets:
                self._sockets.pop().close()

    def watch(self, event: str, details: Mapping[str, Any]) -> None:
        """Receive the trace events of httpcore. The socket is duplicated because TLS detaches the original."""
        if event.endswith(".connect_tcp.complete"):
            with self._lock:
                self._sockets.append(details["return_value"].get_extra_info("socket").dup())
            if self.has_passed:
                self._expire()

    def _expire(self) -> None:
        with self._lock:
            self.has_passed = True
            for each in self._sockets:
                with suppress(OSError):  # the peer has closed it
                    each.shutdown(socket.SHUT_RDWR)


def _is_header_value(text: str) -> bool:
    return text.isascii() and text.isprintable()


def _secrets_of(target: Target, authorization: str) -> list[str]:
    """List the parts of a target that a destination might repeat in an error, longest first."""
    parts = urlsplit(target.url)
    values = [target.token, authorization, *(value for _, value in target.headers)]
    values += [value.rpartition(" ")[2] for value in values]
    values += [parts.password or parts.username or ""]
    values += [value for name, value in parse_qsl(parts.query) if name not in PUBLIC_PARAMETERS]
    values += [segment for segment in parts.path.split("/") if len(segment) >= TOKEN_PATH_CHARS_MIN]
    forms = {form for value in values for form in _forms_of(value) if len(form) >= SECRET_CHARS_MIN}
    return sorted(forms, key=len, reverse=True)


def _forms_of(secret: str) -> Iterable[str]:
    return secret, unquote(secret), quote(secret, safe=""), json.dumps(secret)[1:-1]


def _open_client(url: str, timeout_s: float) -> httpx.Client:
    """Open a client that uses the proxy variables, except for a destination on this machine."""
    host = urlsplit(url).hostname or ""
    try:
        is_local = ipaddress.ip_address(host).is_loopback
    except ValueError:
        is_local = host == "localhost"
    return httpx.Client(verify=system_context(), timeout=timeout_s, trust_env=not is_local)


def _cause_of(error: Exception) -> str:
    text = str(error)
    if "WRONG_VERSION_NUMBER" in text or "RECORD_LAYER_FAILURE" in text:
        return "it does not use TLS, so the URL probably needs http://"
    cause = re.sub(r"^\[(Errno -?\d+|SSL[^\]]*)\] | \(_ssl\.c:\d+\)$", "", text) or type(error).__name__
    if "CERTIFICATE_VERIFY_FAILED" in text:
        return f"{cause}; each node must trust the issuer, through its system or SSL_CERT_FILE"
    return cause


def _read(response: httpx.Response) -> bytes:
    body = bytearray()
    for chunk in response.iter_raw():
        body += chunk
        if len(body) >= RESPONSE_BYTES_MAX:
            break
    return bytes(body[:RESPONSE_BYTES_MAX])


def _retry_after_s(headers: httpx.Headers) -> float:
    text, seconds = headers.get("retry-after", "").strip(), 0.0
    if re.fullmatch(r"[0-9]{1,10}(\.[0-9]+)?", text):
        seconds = float(text)
    else:
        with suppress(ValueError, OverflowError):  # an invalid header asks for nothing
            seconds = email.utils.parsedate_to_datetime(text).timestamp() - time.time()
    return min(max(seconds, 0.0), RETRY_AFTER_MAX_S)


def _message_of(reply: Reply) -> str:
    """Find the explanation in the body of an error. An HTML page has none that fits on a line."""
    found = reply.json()
    while isinstance(found, dict):
        found = found.get("message") or found.get("reason") or found.get("error")
    text = found if isinstance(found, str) else reply.body.decode(errors="replace")
    return "" if text.lstrip().startswith("<") else text
