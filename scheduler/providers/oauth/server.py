"""A provider's authorization server: its URLs, its token endpoint, and its revocation endpoint."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import field
from typing import Any
from urllib.parse import urlencode, urlsplit

from oauthlib.oauth2 import WebApplicationClient

from mesh.dataclass import dataclass
from mesh.errors import DeadlineError, FailedError, FreecloudError, RefusedError, UsageError
from scheduler.providers.api import TOKEN, ProviderApi, Reply, configured_url
from scheduler.providers.oauth import login_expired

LOGIN_S_MAX = 600.0
"""The time that a user has to approve a login."""

LIFE_S_MAX = 10 * 365 * 24 * 3600
URL_CHARS_MAX = 2048


@dataclass(frozen=True, slots=True)
class Endpoints:
    origin: str
    path: str
    api_host: str
    scope: str
    register: str  # completes "To log in with a browser instead, ..."


CALLBACK_PORTS = (26781, 26782, 26783)
"""Railway compares redirect URIs exactly, so the ports are fixed. They are tried in order."""

CALLBACK_URLS = tuple(f"http://127.0.0.1:{port}/callback" for port in CALLBACK_PORTS)

ENDPOINTS = {
    "railway": Endpoints(
        origin="https://backboard.railway.com",
        path="/oauth",
        api_host="backboard.railway.com",
        scope="openid email profile offline_access workspace:member",
        register="create a native OAuth app in your workspace's settings, under Developer, with the redirect URIs "
        + ", ".join(CALLBACK_URLS),
    ),
    "vercel": Endpoints(
        origin="https://api.vercel.com",
        path="/login/oauth",
        api_host="api.vercel.com",
        scope="openid email profile offline_access",
        register="create an App in your team's settings that has no client secret and may manage projects",
    ),
    "netlify": Endpoints(
        origin="https://app.netlify.com",
        path="",
        api_host="api.netlify.com",
        scope="",
        register="create an OAuth application at https://app.netlify.com/user/applications",
    ),
}


@dataclass(frozen=True, slots=True)
class Grant:
    """The tokens that a login or a refresh returned."""

    access_token: str = field(repr=False)
    refresh_token: str = field(default="", repr=False)
    life_ms: int = 0  # 0 if the access token does not expire


def oauth_url(provider: str) -> str:
    """Return the base URL of a provider's OAuth endpoints.

    FREECLOUD_<PROVIDER>_OAUTH replaces it. If only the API's URL is replaced, the endpoints move to that server too, so
    that the tokens of one server are never sent to another.
    """
    endpoints, prefix = ENDPOINTS[provider], f"FREECLOUD_{provider.upper()}"
    api = urlsplit(configured_url(f"{prefix}_API", f"https://{endpoints.api_host}"))
    origin = endpoints.origin if api.netloc == endpoints.api_host else f"{api.scheme}://{api.netloc}"
    return configured_url(f"{prefix}_OAUTH", origin + endpoints.path)


def client_id_variable(provider: str) -> str:
    return f"FREECLOUD_{provider.upper()}_CLIENT_ID"


def configured_client_id(provider: str, flag: str | None) -> str:
    """Return the client id from the flag or the environment, or "" if neither has one."""
    source = client_id_variable(provider) if flag is None else "--client-id"
    client_id = (os.environ.get(source, "") if flag is None else flag).strip().strip("\"'")
    if (client_id or flag is not None) and not re.fullmatch(r"[!-~]{1,256}", client_id):
        raise UsageError(f"invalid {source}", why="a client id has 1 to 256 ASCII characters and no spaces")
    return client_id


def is_web_url(url: object) -> bool:
    """Return whether a provider's URL is safe to show and to open in a browser."""
    if not isinstance(url, str) or len(url) > URL_CHARS_MAX:
        return False
    return re.fullmatch(r"https?://[A-Za-z0-9.:\[\]-]+([/?#][!-~]*)?", url) is not None


class OAuthServer:
    """Calls a hosting provider's OAuth token and revocation endpoints, as a public client (no client secret)."""

    def __init__(self, provider: str, client_id: str) -> None:
        self.api = ProviderApi(provider, oauth_url(provider), None, setting="OAUTH")
        self.client_id = client_id
        self.scope = ENDPOINTS[provider].scope

    def post(self, path: str, action: str, form: str, *, repeatable: bool = False) -> Reply:
        """Send a form. OAuth errors have status 400 or 401, and are left to the caller."""
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        return self.api.request(
            "POST", path, action, content=form.encode(), headers=headers, accept=(400, 401), repeatable=repeatable
        )

    def refresh(self, refresh_token: str) -> Grant:
        """Exchange a refresh token. A request that may have arrived is not repeated, since reuse revokes the grant.

        Raises:
            RefusedError: With the code LOGIN_EXPIRED, if the grant is dead. After any other error it may still work.
        """
        action = "refresh the login"
        self.api.hide(refresh_token)
        client = WebApplicationClient(self.client_id)
        form = client.prepare_refresh_body(refresh_token=refresh_token, client_id=self.client_id)
        reply = self.post("/token", action, form)
        if error_code(reply) == "invalid_grant":
            raise login_expired(self.api.provider.name, self.api.provider.title)
        return self.grant(action, reply)

    def revoke(self, token: str, kind: str) -> bool:
        """Revoke an "access_token" or a "refresh_token". Return False if the server has no endpoint for that."""
        action, path = "revoke the login", self._revocation_path()
        if not path:
            return False
        self.api.hide(token)
        form = urlencode({"token": token, "token_type_hint": kind, "client_id": self.client_id})
        reply = self.post(path, action, form, repeatable=True)
        if reply.status >= 400:
            raise self.refusal(action, reply.data)
        return True

    def grant(self, action: str, reply: Reply) -> Grant:
        """Read a token response."""
        if reply.status >= 400 or error_code(reply):
            raise self.refusal(action, reply.data)
        with self.api.reading(action):
            access, refresh = reply.data["access_token"], reply.data.get("refresh_token") or ""
            if not TOKEN.fullmatch(access) or (refresh and not TOKEN.fullmatch(refresh)):
                raise ValueError("a token has characters that a header cannot carry")
            self.api.hide(access, refresh)
        return Grant(access, refresh, int(seconds(reply.data.get("expires_in"), 0, LIFE_S_MAX) * 1000))

    def refusal(self, action: str, data: Any) -> FreecloudError:
        """Return the error for an OAuth error response."""
        fields: Mapping[str, Any] = data if isinstance(data, Mapping) else {}
        code, provider = fields.get("error"), self.api.provider
        what = f"cannot {action} at {provider.title}"
        if code == "access_denied":
            return RefusedError(what, why="the request was denied in the browser", code="provider.login-denied")
        if code == "expired_token":
            return login_timed_out(provider.title)
        if not isinstance(code, str):
            return self.api.error(action, Reply(400, {}, data))
        description = fields.get("error_description")
        why = self.api.clean(f"{code}: {description}" if description else code)
        hint = "try again"
        if code in ("invalid_client", "unauthorized_client", "invalid_scope"):
            hint = f"check the client id (--client-id or {client_id_variable(provider.name)}) and the app's settings"
        return FailedError(what, why=why, hint=hint, code="provider.oauth")

    def _revocation_path(self) -> str:
        if self.api.provider.name == "vercel":
            return "/token/revoke"
        # Railway documents no revocation endpoint, but its metadata would name one.
        reply = self.api.request("GET", "/.well-known/openid-configuration", "read the OAuth metadata", accept=(404,))
        url = reply.data.get("revocation_endpoint") if isinstance(reply.data, dict) else None
        return str(url).removeprefix(self.api.base_url) if str(url).startswith(f"{self.api.base_url}/") else ""


def error_code(reply: Reply) -> str:
    code = reply.data.get("error") if isinstance(reply.data, dict) else None
    return code if isinstance(code, str) else ""


def seconds(value: object, default: float, maximum: float) -> float:
    """Read a duration from a response. Some servers send it as a string."""
    if not re.fullmatch(r"[0-9]{1,15}(\.[0-9]+)?", str(value)) or float(str(value)) == 0:
        return default
    return min(float(str(value)), maximum)


def login_timed_out(title: str) -> FreecloudError:
    why = "it was not approved in time"
    return DeadlineError(f"the {title} login expired", why=why, hint="try again", code="provider.login-timeout")
