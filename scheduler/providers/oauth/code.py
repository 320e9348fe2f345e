"""A login by authorization code with PKCE (RFC 7636), redirected to a loopback port (RFC 8252)."""

from __future__ import annotations

import hmac
import secrets
import socketserver
import sys
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

from oauthlib.oauth2 import WebApplicationClient

from mesh.errors import UnavailableError
from scheduler.providers.oauth.server import CALLBACK_PORTS, LOGIN_S_MAX, Grant, OAuthServer, login_timed_out

CONNECTIONS_MAX = 16
POLL_S = 0.1


class CodeLogin:
    """An OAuth authorization-code login, as a context manager that listens on loopback for the browser's redirect.

    Show `url` to the user, then call `wait` for the tokens.
    """

    user_code = ""

    def __init__(self, provider: str, client_id: str) -> None:
        self._server = OAuthServer(provider, client_id)
        self._client = WebApplicationClient(client_id)
        self._state = secrets.token_urlsafe(24)
        self._verifier = self._client.create_code_verifier(64)
        self._response: dict[str, str] = {}
        self._lock = threading.Lock()
        self.answered = threading.Event()
        self._listener = _listen(self)
        self.redirect_uri = f"http://127.0.0.1:{self._listener.server_address[1]}/callback"
        query = {
            "response_type": "code",
            "client_id": client_id,
            "redirect_uri": self.redirect_uri,
            "scope": self._server.scope,
            "state": self._state,
            "code_challenge": self._client.create_code_challenge(self._verifier, "S256"),
            "code_challenge_method": "S256",
            "prompt": "consent",  # without it, the server issues no refresh token
        }
        self.url = f"{self._server.api.base_url}/auth?{urlencode(query)}"

    def __enter__(self) -> CodeLogin:
        threading.Thread(target=self._listener.serve_forever, args=(POLL_S,), daemon=True).start()
        return self

    def __exit__(self, *details: object) -> None:
        self._listener.shutdown()
        self._listener.server_close()

    def offer(self, url: str) -> bool:
        """Take the URL that the browser was redirected to. Return False if it does not answer this login."""
        response = parse_redirect(url, self._state)
        if response is None:
            return False
        with self._lock:
            self._response = self._response or response
        self.answered.set()
        return True

    def wait(self) -> Grant:
        server, action = self._server, "log in"
        if not self.answered.wait(LOGIN_S_MAX):
            raise login_timed_out(server.api.provider.title)
        if "error" in self._response:
            raise server.refusal(action, self._response)
        code = self._response["code"]
        server.api.hide(code, self._verifier)
        form = self._client.prepare_request_body(code, self.redirect_uri, code_verifier=self._verifier)
        return server.grant(action, server.post("/token", action, form))


def parse_redirect(url: str, state: str) -> dict[str, str] | None:
    """Return the parameters of a redirect, or None unless it has this state and a code or an error."""
    try:
        query = urlsplit(url.strip().strip("\"'<>")).query
        query.encode()
        response = dict(parse_qsl(query, max_num_fields=32))
    except ValueError:
        return None
    has_state = hmac.compare_digest(response.get("state", "").encode(), state.encode())
    return response if has_state and ("code" in response or "error" in response) else None


class _Listener(socketserver.ThreadingTCPServer):
    """The loopback HTTP server that receives the browser's redirect at the end of an OAuth login.

    It serves each connection in a thread, because browsers open connections that they leave idle.
    """

    daemon_threads = True
    allow_reuse_address = sys.platform != "win32"  # there it would let two programs share the port

    def __init__(self, port: int, login: CodeLogin) -> None:
        super().__init__(("127.0.0.1", port), _Handler)
        self.login = login
        self._slots = threading.Semaphore(CONNECTIONS_MAX)

    def verify_request(self, request: Any, client_address: Any) -> bool:
        return self._slots.acquire(blocking=False)

    def finish_request(self, request: Any, client_address: Any) -> None:
        try:
            with suppress(ConnectionError):  # a client that hangs up does not end the login
                super().finish_request(request, client_address)
        finally:
            self._slots.release()


class _Handler(BaseHTTPRequestHandler):
    server: _Listener
    timeout = 5.0

    def do_GET(self) -> None:
        is_answer = self.path.startswith("/callback?") and self.server.login.offer(self.path)
        text = "You can close this tab and return to the terminal." if is_answer else "This is not the current login."
        self.send_response(200 if is_answer else 400)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(text)))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002 (the base class's name)
        """Keep the code off the terminal."""


def _listen(login: CodeLogin) -> _Listener:
    why = ""
    for port in CALLBACK_PORTS:
        try:
            return _Listener(port, login)
        except OSError as error:
            why = error.strerror or str(error)
    what = f"cannot listen for the login on any of the ports {', '.join(map(str, CALLBACK_PORTS))} of 127.0.0.1"
    raise UnavailableError(what, why=why, hint="finish other logins, or use --token", code="provider.login-port")
