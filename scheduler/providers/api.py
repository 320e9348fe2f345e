"""The HTTP client for hosting providers' APIs: timeouts, bounded retries, and errors that name the cause.

| Response | Error | Code |
|---|---|---|
| 401 | RefusedError | provider.unauthorized |
| 402 | RefusedError | provider.payment |
| 403 | RefusedError | provider.forbidden |
| 404, 410 | MissingError | provider.not-found |
| 409 | ConflictError | provider.conflict |
| 429, after retries | ExhaustedError | provider.rate-limit |
| Any other 3xx or 4xx | FailedError | provider.invalid |
| 408, 5xx or no answer, after retries | UnavailableError | provider.unavailable |
| The same, if the request must not be repeated | OutcomeUnknown | outcome-unknown |
| A body that is not as documented | FailedError | provider.bad-answer |
"""

from __future__ import annotations

import email.utils
import ipaddress
import json
import math
import os
import random
import re
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any
from urllib.parse import quote, urlsplit

import httpx

from mesh.dataclass import dataclass
from mesh.errors import (
    ConflictError,
    ExhaustedError,
    FailedError,
    FreecloudError,
    MissingError,
    OutcomeUnknown,
    RefusedError,
    UnavailableError,
    UsageError,
)
from mesh.security.https_trust import system_context
from scheduler.providers.catalog import PROVIDERS

CONNECT_S = 10.0
SILENT_S = 60.0
RESPONSE_S = 120.0
RESPONSE_BYTES_MAX = 16 * 1024 * 1024
ATTEMPTS_MAX = 5
FIRST_PAUSE_S = 0.25
RETRY_AFTER_S_MAX = 90.0
PAGES_MAX = 100
MESSAGE_CHARS_MAX = 300
SECRET_CHARS_MIN = 8
QUIET_PAUSE_S_MAX = 8.0

TOKEN = re.compile(r"[!-~]+( [!-~]+)?")
"""The characters that a header can carry. A Fly.io token has a space after its scheme."""

on_wait: ContextVar[Callable[[str], None] | None] = ContextVar("on_wait", default=None)
"""Gets a sentence before each pause that is long, or is for a rate limit."""


@dataclass(frozen=True, slots=True)
class Reply:
    status: int
    headers: Mapping[str, str]
    data: Any  # the parsed JSON, or None if the body is not JSON


@dataclass(frozen=True, slots=True)
class Retries:
    """The number of attempts at a request, the pauses between them, and further statuses that are worth another."""

    attempts: int = ATTEMPTS_MAX
    first_pause_s: float = FIRST_PAUSE_S
    growth: float = 2.0
    statuses: tuple[int, ...] = ()

    def pause_s(self, attempt: int) -> float:
        return min(self.first_pause_s * self.growth ** (attempt - 1) * random.uniform(1, 1.5), RETRY_AFTER_S_MAX)


QUICK = Retries()
PATIENT = Retries(attempts=6, first_pause_s=1.0, growth=3.0)
"""For uploads, where one failure would waste the others. Its pauses add up to at least two minutes."""


class ProviderApi:
    """Sends requests to one base URL of a provider. It follows no redirects, so the token goes nowhere else.

    Args:
        base_url: The provider's URL, unless the variable FREECLOUD_<PROVIDER>_<SETTING> replaces it.
        token: Returns the bearer token. None sends no Authorization header.
    """

    def __init__(self, provider: str, base_url: str, token: Callable[[], str] | None, setting: str = "API") -> None:
        self.provider = PROVIDERS[provider]
        self.base_url = configured_url(f"FREECLOUD_{provider.upper()}_{setting}", base_url)
        self._token = token
        self._secrets: set[str] = set()

    def hide(self, *secrets: str) -> None:
        """Keep these values out of errors, in case the provider repeats them."""
        self._secrets.update(secret for secret in secrets if len(secret) >= SECRET_CHARS_MIN)

    def request(
        self,
        method: str,
        path: str,
        action: str,
        *,
        query: Mapping[str, Any] | None = None,
        body: Any = None,
        content: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        accept: Collection[int] = (),
        repeatable: bool | None = None,
        retries: Retries = QUICK,
    ) -> Reply:
        """Send a request, and retry it while that is safe.

        Args:
            action: Completes "cannot ...", such as "create the service".
            body: Sent as JSON. `content` is sent as it is.
            accept: Error statuses that the caller handles.
            repeatable: Whether a request that may have taken effect can be sent again. By default only POST cannot.
        """
        repeatable = method != "POST" if repeatable is None else repeatable
        for attempt in range(1, retries.attempts + 1):
            pause_s, asked_s, is_last = retries.pause_s(attempt), 0.0, attempt == retries.attempts
            try:
                own = self._headers()
                reply = self._send(method, path, query, body, content, {**own, **(headers or {})})
            except httpx.HTTPError as error:
                was_sent = not isinstance(error, httpx.ConnectError | httpx.ConnectTimeout | httpx.ProxyError)
                why = f"no answer from {urlsplit(self.base_url).netloc}: {str(error) or type(error).__name__}"
                if is_last or (was_sent and not repeatable):
                    raise self._unavailable(action, why, is_unknown=was_sent and not repeatable) from None
            else:
                if not is_last and _rejects_token(reply) and self._headers() != own:
                    continue  # the token was rotated while the request was on its way
                if reply.status < 300 or reply.status in accept:
                    return reply
                asked_s = retry_after_s(reply)
                may_retry = reply.status in (408, 429, *retries.statuses) or (reply.status >= 500 and repeatable)
                if is_last or not may_retry or asked_s > RETRY_AFTER_S_MAX:
                    raise self.error(action, reply, is_unknown=not repeatable)
                pause_s = max(pause_s, asked_s)
            if (asked_s or pause_s > QUIET_PAUSE_S_MAX) and (notify := on_wait.get()):
                reason = f", as {self.provider.title} asks" if asked_s else f" before another attempt to {action}"
                notify(f"waiting {math.ceil(pause_s)} s{reason}")
            pause(pause_s)
        raise AssertionError("the last attempt returns or raises")

    def graphql(
        self, path: str, action: str, document: str, *, repeatable: bool | None = None, **variables: Any
    ) -> Any:
        """Run a GraphQL document and return its data. By default, only a query is sent again."""
        repeatable = not document.lstrip().startswith("mutation") if repeatable is None else repeatable
        body = {"query": document, "variables": variables}
        reply = self.request("POST", path, action, body=body, repeatable=repeatable)
        with self.reading(action):
            if reply.data.get("errors"):
                raise self.error(
                    action, Reply(_graphql_status(reply.data["errors"][0]), {}, reply.data), not repeatable
                )
            return reply.data["data"]

    def pages(self, action: str) -> Iterator[int]:
        """Count the pages of a list from 1. The caller leaves the loop after the last page."""
        yield from range(1, PAGES_MAX + 1)
        raise self.bad_answer(action, f"the list has more than {PAGES_MAX} pages")

    @contextmanager
    def reading(self, action: str) -> Iterator[None]:
        """Report a missing or mistyped field of a response as the provider's fault."""
        try:
            yield
        except (LookupError, TypeError, ValueError, AttributeError) as error:
            raise self.bad_answer(action, f"{type(error).__name__}: {error}") from None

    def bad_answer(self, action: str, detail: str) -> FreecloudError:
        why = self.clean(f"its answer is not as documented: {detail}")
        return FailedError(f"cannot {action} at {self.provider.title}", why=why, code="provider.bad-answer")

    def error(self, action: str, reply: Reply, is_unknown: bool = False) -> FreecloudError:
        """Return the error for a response with an error status."""
        title, said = self.provider.title, self.clean(_message_of(reply.data))
        what, detail = f"cannot {action} at {title}", f": {said}" if said else ""
        login = f"`freecloud auth login --provider {self.provider.name}`"
        match reply.status:
            case 401:
                why = f"the token is wrong, expired or revoked{detail}"
                return RefusedError(what, why=why, hint=f"run {login}", code="provider.unauthorized")
            case 402:
                hint = f"see the billing page of your {title} account"
                return RefusedError(what, why=f"payment is required{detail}", hint=hint, code="provider.payment")
            case 403:
                hint = f"check the token's scope and the account's limits, or run {login} with another token"
                return RefusedError(what, why=f"permission denied{detail}", hint=hint, code="provider.forbidden")
            case 404 | 410:
                return MissingError(what, why=said or "not found", code="provider.not-found")
            case 408:
                return self._unavailable(action, f"the request did not arrive in time (408){detail}", is_unknown=False)
            case 409:
                return ConflictError(what, why=said or "conflict", code="provider.conflict")
            case 429:
                wait_s = math.ceil(retry_after_s(reply))
                hint = f"try again in {wait_s} s" if wait_s else "try again later"
                return ExhaustedError(what, why=f"rate limit reached{detail}", hint=hint, code="provider.rate-limit")
            case status if status >= 500:
                return self._unavailable(action, f"server error {status}{detail}", is_unknown=is_unknown)
            case status:
                return FailedError(what, why=said or f"HTTP status {status}", code="provider.invalid")

    def clean(self, text: str) -> str:
        """Return a provider's text as one short line without secrets or control characters."""
        for secret in sorted(self._secrets, key=len, reverse=True):
            text = text.replace(secret, "[hidden]")
        text = " ".join("".join(char if char.isprintable() else " " for char in text[:10_000]).split())
        return text if len(text) <= MESSAGE_CHARS_MAX else text[:MESSAGE_CHARS_MAX] + "..."

    def _unavailable(self, action: str, why: str, *, is_unknown: bool) -> FreecloudError:
        title, why = self.provider.title, self.clean(why)
        if is_unknown:
            return OutcomeUnknown(f"{title} did not confirm the request to {action}", why=why, hint="try again")
        what = f"cannot {action} at {title}"
        return UnavailableError(what, why=why, hint="try again later", code="provider.unavailable")

    def _headers(self) -> dict[str, str]:
        headers = {"Accept": "application/json", "User-Agent": "freecloud"}
        if self._token is not None:
            token = self._token()
            if not TOKEN.fullmatch(token):
                why = "it is empty, or has spaces or characters that no token has"
                raise UsageError(f"invalid {self.provider.title} token", why=why, hint="copy the token again")
            self.hide(token, token.rpartition(" ")[2])
            headers["Authorization"] = token if token.startswith("FlyV1 ") else f"Bearer {token}"
        return headers

    def _send(self, method: str, path: str, query: Any, body: Any, content: Any, headers: dict[str, str]) -> Reply:
        query = {name: value for name, value in (query or {}).items() if value not in (None, "")}
        url, received = self.base_url + path, bytearray()
        with (
            http_client(self.base_url) as client,
            client.stream(method, url, params=query or None, json=body, content=content, headers=headers) as response,
        ):
            deadline = time.monotonic() + RESPONSE_S
            for piece in response.iter_bytes():
                received += piece
                if len(received) > RESPONSE_BYTES_MAX or time.monotonic() > deadline:
                    raise httpx.ReadError("the response is too large or too slow")
        try:
            return Reply(response.status_code, response.headers, json.loads(received))
        except ValueError, RecursionError:
            return Reply(response.status_code, response.headers, None)


def pause(seconds: float) -> None:
    """Wait between two requests. Tests replace this function."""
    time.sleep(seconds)


def configured_url(variable: str, default: str) -> str:
    """Return the URL in an environment variable, or the default. Plain HTTP is allowed only on this machine."""
    url = os.environ.get(variable, "").strip().strip("\"'").rstrip("/") or default
    with suppress(ValueError):
        parts = urlsplit(url)
        is_safe = parts.scheme == "https" or (parts.scheme == "http" and _is_loopback(url))
        if is_safe and parts.hostname and parts.port != 0 and "@" not in parts.netloc and TOKEN.fullmatch(url):
            return url
    raise UsageError(f"invalid {variable}", why="it must be an https:// URL, or an http:// URL of this machine")


def segment(text: str) -> str:
    """Escape a name or id for a URL path."""
    return quote(text, safe="").replace(".", "%2E") if text in (".", "..") else quote(text, safe="")


def retry_after_s(reply: Reply) -> float:
    """Return the pause that a response asks for, or 0."""
    names = ("retry-after", "ratelimit-reset", "x-ratelimit-reset") if reply.status == 429 else ("retry-after",)
    for name in names:
        text = reply.headers.get(name, "").strip()
        if re.fullmatch(r"[0-9]{1,10}(\.[0-9]+)?", text):
            is_epoch = float(text) > 1e9
            return max(0.0, float(text) - (time.time() if is_epoch else 0))
        with suppress(ValueError, OverflowError):
            return max(0.0, email.utils.parsedate_to_datetime(text).timestamp() - time.time())
    return 0.0


def _is_loopback(url: str) -> bool:
    host = urlsplit(url).hostname or ""
    with suppress(ValueError):
        return ipaddress.ip_address(host).is_loopback
    return host == "localhost"


def http_client(base_url: str) -> httpx.Client:
    """Return a client that follows no redirects, and uses the configured proxy unless the URL is on this machine."""
    timeout = httpx.Timeout(SILENT_S, connect=CONNECT_S)
    try:
        return httpx.Client(verify=system_context(), timeout=timeout, trust_env=not _is_loopback(base_url))
    except ImportError, ValueError, httpx.InvalidURL:  # the message may quote the proxy's password
        raise UsageError("cannot use the configured proxy", hint="set HTTPS_PROXY to an http:// URL") from None


def _message_of(data: Any) -> str:
    """Find the message in any provider's error body."""
    for _ in range(4):
        if isinstance(data, list):
            data = data[0] if data else ""
        elif isinstance(data, dict):
            keys = ("message", "error_description", "error", "errors")
            data = next((data[key] for key in keys if data.get(key)), "")
    return data if isinstance(data, str) else ""


def _rejects_token(reply: Reply) -> bool:
    errors = reply.data.get("errors") if isinstance(reply.data, dict) and not reply.data.get("data") else None
    with suppress(LookupError, TypeError, AttributeError):
        if errors and _graphql_status(errors[0]) == 401:
            return True
    return reply.status in (401, 403)


def _graphql_status(error: Mapping[str, Any]) -> int:
    """Return the HTTP status that a GraphQL error stands for. Railway names most causes only in the message."""
    text = f"{(error.get('extensions') or {}).get('code', '')} {error.get('message', '')}".lower().replace("_", " ")
    causes = {
        401: "not authorized|unauthenticated|must be authenticated",
        403: "forbidden|unauthorized|permission",
        404: "not found|could not find|could not resolve",
        429: "rate limit|too many requests",
    }
    return next((status for status, pattern in causes.items() if re.search(pattern, text)), 400)
