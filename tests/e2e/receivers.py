"""Doubles of a webhook receiver and of Slack's incoming webhooks, on loopback.

    with webhook_double(secret="key") as hook:
        hook.script(Reply(429, retry_after="2"), HANG_UP)  # the next two requests; later ones succeed
        ...  # add `hook.url` as a destination
        wait_until("the alert arrives", lambda: hook.alerts(code="node-down", status="firing"))

The Slack double applies Slack's size limits and returns its error codes. It does not render messages.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import threading
from collections import deque
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

HOST = "127.0.0.1"
SECRET_PATH = "/services/T000/B000/secret-part-of-the-url"


@dataclass(frozen=True)
class Reply:
    status: int
    body: str = ""
    retry_after: str = ""


HANG_UP = Reply(0)
"""Closes the connection after reading the request."""


@dataclass(frozen=True)
class Request:
    path: str
    headers: dict[str, str]  # with names in lower case
    body: bytes
    status: int = 0  # of the reply

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class Receiver:
    """Records requests, and replies from a script before it follows its own rules."""

    def __init__(self) -> None:
        self.url = ""
        self.requests: list[Request] = []
        self.outage: Reply | None = None
        """While set, the reply to every request that the script does not cover."""
        self._script: deque[Reply] = deque()
        self._lock = threading.Lock()

    def script(self, *replies: Reply) -> None:
        self._script.extend(replies)

    def accepted(self) -> list[Request]:
        return [request for request in self.requests if request.status == 200]

    def handle(self, request: Request) -> Reply:
        with self._lock:
            reply = self._script.popleft() if self._script else self.outage or self.check(request)
            self.requests.append(Request(request.path, request.headers, request.body, reply.status))
        return reply

    def check(self, request: Request) -> Reply:
        return Reply(200)


class WebhookDouble(Receiver):
    """Accepts Alertmanager's version-4 payload. With a secret, it refuses requests that are not signed with it."""

    def __init__(self, secret: str) -> None:
        super().__init__()
        self._secret = secret

    def alerts(self, *, status: str = "", **labels: str) -> list[dict[str, Any]]:
        """Return the accepted alerts with this status and these labels, in order of arrival and with any repeats."""
        alerts = [alert for request in self.accepted() for alert in request.json["alerts"]]
        return [each for each in alerts if status in ("", each["status"]) and labels.items() <= each["labels"].items()]

    def check(self, request: Request) -> Reply:
        if self._secret:
            signed = (
                f"{request.headers.get('fc-timestamp')}.{request.headers.get('fc-delivery')}.".encode() + request.body
            )
            signature = hmac.new(self._secret.encode(), signed, hashlib.sha256).hexdigest()
            if request.headers.get("fc-signature") != f"v1={signature}":
                return Reply(401, "bad signature")
        return Reply(200) if request.json.get("version") == "4" else Reply(400, "not a version-4 payload")


class SlackDouble(Receiver):
    def texts(self) -> list[str]:
        """Return the text of each accepted message's blocks, or its `text` if it has none."""
        messages = [request.json for request in self.accepted()]
        return ["\n".join(part["text"] for part in text_objects(message)) or message["text"] for message in messages]

    def check(self, request: Request) -> Reply:
        return Reply(404, "no_service") if request.path != SECRET_PATH else check_slack_message(request.body)


def text_objects(message: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the text objects of a Slack message's section and context blocks."""
    blocks = message.get("blocks", [])
    return [part for block in blocks for part in ([block["text"]] if "text" in block else block.get("elements", []))]


def check_slack_message(body: bytes) -> Reply:
    """Return the reply that Slack gives to a request with this body."""
    try:
        message = json.loads(body)
    except ValueError:
        return Reply(400, "invalid_payload")
    if not message.get("text") and not message.get("blocks"):
        return Reply(400, "no_text")
    if len(message.get("text", "")) > 40_000:
        return Reply(400, "msg_too_long")
    if len(message.get("blocks", [])) > 50 or not all(0 < len(part["text"]) <= 3000 for part in text_objects(message)):
        return Reply(400, "invalid_blocks")
    return Reply(200, "ok")


def webhook_double(*, secret: str = "") -> AbstractContextManager[WebhookDouble]:
    return _serving(WebhookDouble(secret))


def slack_double() -> AbstractContextManager[SlackDouble]:
    return _serving(SlackDouble())


@contextmanager
def _serving[R: Receiver](receiver: R) -> Iterator[R]:
    class Handler(BaseHTTPRequestHandler):
        timeout = 30

        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            reply = receiver.handle(
                Request(self.path, {name.lower(): value for name, value in self.headers.items()}, body)
            )
            if reply == HANG_UP:
                return
            self.send_response(reply.status)
            self.send_header("Content-Length", str(len(reply.body.encode())))
            if reply.retry_after:
                self.send_header("Retry-After", reply.retry_after)
            self.end_headers()
            self.wfile.write(reply.body.encode())

        def log_message(self, *_: Any) -> None:
            """Keep the access log out of the test's output."""

    with ThreadingHTTPServer((HOST, 0), Handler) as server:
        receiver.url = f"http://{HOST}:{server.server_port}{SECRET_PATH}"
        thread = threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True)
        thread.start()
        try:
            yield receiver
        finally:
            server.shutdown()
            thread.join()
