"""Logins that the user approves in any browser while the client polls: the device flow and Netlify's tickets."""

from __future__ import annotations

import re
import time
from time import sleep as pause
from urllib.parse import urlencode

from oauthlib.oauth2 import DeviceClient

from mesh.errors import FailedError, FreecloudError, OutcomeUnknown, RefusedError, UnavailableError
from scheduler.providers import netlify
from scheduler.providers.api import TOKEN, ProviderApi, segment
from scheduler.providers.oauth.server import (
    LOGIN_S_MAX,
    Grant,
    OAuthServer,
    client_id_variable,
    error_code,
    is_web_url,
    login_timed_out,
    oauth_url,
    seconds,
)

INTERVAL_S = 5.0
INTERVAL_S_MAX = 60.0
SLOW_DOWN_S = 5.0
FAILURES_MAX = 3
TICKET_INTERVAL_S = 1.0


class DeviceLogin:
    """A device authorization (RFC 8628). Show `url` and `user_code`, then call `wait`."""

    def __init__(self, provider: str, client_id: str) -> None:
        self._server = server = OAuthServer(provider, client_id)
        action, form = "start the login", urlencode({"client_id": client_id, "scope": server.scope})
        reply = server.post("/device-authorization", action, form, repeatable=True)
        if reply.status >= 400:
            raise server.refusal(action, reply.data)
        with server.api.reading(action):
            self.url: str = reply.data.get("verification_uri_complete") or reply.data["verification_uri"]
            self.user_code: str = reply.data["user_code"]
            self._device_code: str = reply.data["device_code"]
            if not is_web_url(self.url):
                raise ValueError("the verification URL is not an http:// or https:// URL")
            if not re.fullmatch(r"[ -~]{1,64}", self.user_code) or not TOKEN.fullmatch(self._device_code):
                raise ValueError("a code is empty, too long or not printable")
        server.api.hide(self._device_code)
        self._interval_s = seconds(reply.data.get("interval"), INTERVAL_S, INTERVAL_S_MAX)
        self._deadline = time.monotonic() + seconds(reply.data.get("expires_in"), LOGIN_S_MAX, LOGIN_S_MAX)

    def wait(self) -> Grant:
        server, action, failures = self._server, "log in", 0
        form = DeviceClient(server.client_id).prepare_request_body(self._device_code, include_client_id=True)
        while time.monotonic() < self._deadline:
            pause(self._interval_s)
            try:
                reply = server.post("/token", action, form)
            except OutcomeUnknown, UnavailableError:
                failures += 1
                if failures == FAILURES_MAX:
                    raise
                continue
            failures = 0
            if error_code(reply) == "slow_down":
                self._interval_s += SLOW_DOWN_S
            elif error_code(reply) != "authorization_pending":
                return server.grant(action, reply)
        raise login_timed_out(server.api.provider.title)


class TicketLogin:
    """A Netlify login that the user approves in a browser. Show `url`, then call `wait` to poll for the token."""

    user_code = ""

    def __init__(self, client_id: str) -> None:
        self._api = api = ProviderApi("netlify", netlify.API_URL, None)
        page, action = oauth_url("netlify"), "start the login"
        query = {"client_id": client_id}
        reply = api.request("POST", "/oauth/tickets", action, query=query, body={}, accept=(401,), repeatable=True)
        if reply.status == 401:
            why, hint = (
                "no OAuth application has this client id",
                f"check --client-id or {client_id_variable('netlify')}",
            )
            raise FailedError(f"cannot {action} at Netlify", why=why, hint=hint, code="provider.oauth")
        with api.reading(action):
            ticket = reply.data["id"]
            if not re.fullmatch(r"[!-~]{1,256}", ticket):
                raise ValueError("the ticket's id is empty, too long or not printable")
        api.hide(ticket)
        self._path = f"/oauth/tickets/{segment(ticket)}"
        self.url = f"{page}/authorize?{urlencode({'response_type': 'ticket', 'ticket': ticket})}"

    def wait(self) -> Grant:
        deadline = time.monotonic() + LOGIN_S_MAX
        while not self._is_approved():
            if time.monotonic() > deadline:
                raise login_timed_out("Netlify")
            pause(TICKET_INTERVAL_S)
        reply = self._api.request("POST", f"{self._path}/exchange", "log in", accept=(401, 404))
        if reply.status >= 400:
            raise _ticket_gone()
        with self._api.reading("log in"):
            if not TOKEN.fullmatch(reply.data["access_token"]):
                raise ValueError("the token has characters that a header cannot carry")
            return Grant(reply.data["access_token"])

    def _is_approved(self) -> bool:
        reply = self._api.request("GET", self._path, "log in", accept=(401, 404))
        if reply.status >= 400:
            raise _ticket_gone()
        with self._api.reading("log in"):
            return reply.data.get("authorized") is True


def _ticket_gone() -> FreecloudError:
    why = "the request was denied in the browser, or has expired"
    return RefusedError("cannot log in at Netlify", why=why, hint="try again", code="provider.login-denied")
