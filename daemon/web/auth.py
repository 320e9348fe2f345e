"""Authenticates API callers, by the unix socket's peer credentials or by an API token.

A token is `fct_ID_SECRET_PIN`. The cluster state stores a hash of the secret, and the pin lets a remote client verify
this node's certificate. TCP always needs a token, even on loopback. No cookies are used, so browsers have no ambient
authority.
"""

from __future__ import annotations

import hashlib
import hmac
import os
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import field
from functools import lru_cache

from consensus.ledger.makers import token_of
from consensus.ledger.records import APP_SCOPE, TOKEN_LABEL, USER_LABEL, ApiToken
from daemon.documents.credentials import Scope
from daemon.web.sign_ins import is_browser
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, RefusedError
from mesh.levels import GATE
from mesh.security.auth_throttle import AuthThrottle
from mesh.security.handshake_limits import source_of

SCOPES: tuple[Scope, ...] = ("read", "deploy", "data", "admin")
IMPLIED = {"admin": {"read", "deploy", "data", "admin"}, "deploy": {"deploy", "read"}, "data": {"data", "read"}}

NO_MAKER = "owner"
"""The maker of what ends with no user and no token."""

MAKERS_LEVEL = 31

LIFE_MS_MAX = 10 * 366 * 24 * 3600 * 1000
"""Ten years: the longest life of a token or a share link."""

ADDRESSES_REMEMBERED_MAX = 4096
PAUSE_S_MAX = 60.0


@dataclass(frozen=True, slots=True)
class Principal:
    """An API caller and the scopes that it is granted."""

    name: str
    scopes: frozenset[str]
    token_id: str = ""  # of the token that says so; "" for the owner
    apps: tuple[str, ...] = ()  # the only apps that it may see and change; empty if it has no such limit
    processes: tuple[str, ...] = field(default=(), compare=False)  # the apps of their processes, which count as them
    user: str = ""  # the account whose session or token it has; "" for the owner, and for tokens and links of no user
    is_session: bool = False
    link_token: str = ""  # for a browser, the API token that created its sign-in link

    @property
    def full_name(self) -> str:
        """Its name for the audit log and for releases, which also says whose token it is."""
        user = f"user {self.user!r}"
        return self.name if not self.user or self.name == user else f"{self.name} of {user}"

    @property
    def api_token(self) -> str:
        """The id of the API token that it has, or that has signed its browser in; "" if there is none."""
        if self.is_session:
            return ""
        return self.link_token if is_browser(self.token_id) else self.token_id

    @property
    def made_by(self) -> str:
        """The id of the stored token whose revocation refuses the credentials that this caller is still creating."""
        return self.token_id if self.user else self.api_token

    @property
    def maker(self) -> str:
        """The labels of its user and its API token, which are stored with what must end when either does."""
        return maker_labels(self.user, self.api_token)

    @property
    def apps_in_words(self) -> str:
        return f"the {'app' if len(self.apps) == 1 else 'apps'} {', '.join(self.apps)}"

    def require(self, scope: str) -> None:
        """Raises RefusedError unless the principal has this scope."""
        if scope not in self.scopes and self.apps:
            why = f"it may only deploy and manage {self.apps_in_words}"
            raise RefusedError(f"permission denied for {self.name}", why=why, code="scope")
        if scope not in self.scopes:
            raise RefusedError(
                f"permission denied for {self.name}", why=f"this operation requires the scope {scope!r}", code="scope"
            )


def maker_labels(user: str, token_id: str) -> str:
    labels = [USER_LABEL + user] if user else []
    if token_id:
        labels.append(TOKEN_LABEL + token_id)
    return " ".join(labels) or NO_MAKER


def user_of(maker: str) -> str:
    """Return the name of the user among a maker's labels, or ""."""
    return next((each.removeprefix(USER_LABEL) for each in maker.split() if each.startswith(USER_LABEL)), "")


def recorded_maker(principal: Principal) -> str:
    """Return the maker to store in a record, or "" while nodes of the previous release must read that record."""
    return principal.maker if GATE.allows(MAKERS_LEVEL) else ""


LINK = "link"
"""The scope of what a link opens, and no token."""

_UNKNOWN_TOKEN_KEY = secrets.token_bytes(32)

ANONYMOUS = "none"
"""The scope of the operations that need no token, such as those that sign a browser in."""

VISITOR = Principal("an anonymous caller", frozenset({ANONYMOUS}))

OWNER = Principal("the local owner", frozenset(SCOPES))


BEARER = Principal("a share link", frozenset({LINK}))
"""It proves itself, whatever name this node is called by: there is nothing here that a foreign page could borrow."""


class Throttle:
    """Throttles invalid tokens by client address, with a backoff of 1, 2, 4 … 60 s after too many in a minute.

    A valid token always passes. Its 24 random bytes cannot be guessed, and clients share addresses: another local
    program or a web page must not be able to lock the owner out.

    Args:
        failures_max: Invalid tokens per minute before throttling starts.
    """

    def __init__(self, failures_max: int) -> None:
        self._guesses = AuthThrottle(failures_max, pause_s_max=PAUSE_S_MAX, clients_max=ADDRESSES_REMEMBERED_MAX)

    def failed(self, address: str, now: float, what: str = "API tokens") -> None:
        """A wrong token came from there; raises ExhaustedError while this address has to wait."""
        address = source_of(address)
        if now < self._guesses.ready_at(address, now):
            raise ExhaustedError(
                f"too many invalid {what} from this address",
                hint="wait a minute, then try again",
                code="limit.auth-failures",
            )
        self._guesses.failed(address, now)


def offers_token(header: str) -> bool:
    """Whether this Authorization header offers anything: who offers nothing guesses nothing. A page in the owner's
    browser can make requests without one, and must not lock the owner out."""
    return bool(header.strip())


def make_token(certificate: bytes) -> tuple[str, str, bytes]:
    """(token as shown once, its id, the hash that the ledger keeps)."""
    token_id = secrets.token_hex(4)
    secret = secrets.token_urlsafe(24).replace("_", "-")
    pin = hashlib.sha256(certificate).hexdigest()
    return f"fct_{token_id}_{secret}_{pin}", token_id, hash_secret(secret)


def hash_secret(secret: str) -> bytes:
    return hashlib.blake2b(secret.encode(), digest_size=32, person=b"freecloud-token").digest()


def prove_certificate(certificate: bytes, token_id: str, tokens: Mapping[str, ApiToken]) -> str:
    return prove(f"freecloud certificate\n{hashlib.sha256(certificate).hexdigest()}", token_id, tokens)


def prove(statement: str, token_id: str, tokens: Mapping[str, ApiToken]) -> str:
    """Bind a statement to the stored hash of a token, which only trusted nodes and the token's holder know.

    An unknown id gets a stable answer under another key, so that the answer does not reveal which ids exist. So does
    a browser's sign-in, whose hash is that of a public key.
    """
    token = None if is_browser(token_id) else tokens.get(token_id)
    key = hmac.digest(_UNKNOWN_TOKEN_KEY, token_id.encode(), "sha256") if token is None else token.secret_hash
    return hmac.digest(key, statement.encode(), "sha256").hex()


def principal_of_token(header: str, tokens: Mapping[str, ApiToken], now_ms: int) -> Principal:
    """Who the bearer of this Authorization header is.

    Raises:
        RefusedError: No token, a wrong, revoked or expired one; always in the same words, so that nothing is learnt.
    """
    scheme, _, text = header.partition(" ")
    parts = text.strip().split("_")
    if scheme.lower() != "bearer" or len(parts) != 4 or parts[0] != "fct":
        raise _wrong_token()
    token = tokens.get(parts[1])
    known = token.secret_hash if token is not None else bytes(32)
    right = hmac.compare_digest(known, hash_secret(parts[2]))
    if token is None or not right:
        raise _wrong_token()
    check_alive(token.token_id, tokens, now_ms)
    return principal_of(token)


def principal_of(token: ApiToken) -> Principal:
    """Return the caller who holds this API token, session or browser sign-in."""
    kind = "browser" if is_browser(token.token_id) else "token"
    name = f"user {token.user!r}" if token.is_session else f"{kind} {token.name!r}"
    return Principal(
        name,
        granted(tuple(token.scopes)),
        token.token_id,
        apps_in(token.scopes),
        user=token.user,
        is_session=token.is_session,
        link_token=token_of(token.maker) if kind == "browser" else "",
    )


def apps_in(scopes: Iterable[str]) -> tuple[str, ...]:
    """Return the apps to which these scopes limit a token or a user."""
    return tuple(scope.removeprefix(APP_SCOPE) for scope in scopes if scope.startswith(APP_SCOPE))


@lru_cache(maxsize=64)
def granted(scopes: tuple[str, ...]) -> frozenset[str]:
    """Return these scopes and those that they imply."""
    return frozenset[str]().union(*(IMPLIED.get(scope, {scope}) for scope in scopes))


def check_alive(token_id: str, tokens: Mapping[str, ApiToken], now_ms: int) -> None:
    """Raises RefusedError for a token that was revoked or has expired."""
    token = tokens.get(token_id)
    if token is None or (token.expires_ms and now_ms >= token.expires_ms):
        raise _wrong_token()


def _wrong_token() -> RefusedError:
    hint = "create one with `freecloud auth tokens create`"
    return RefusedError("a valid API token is required", hint=hint, code="token")


def principal_of_socket(peer_uid: int | None) -> Principal:
    """The unix socket is 0600: its peer is this daemon's own user or root."""
    if peer_uid is None or peer_uid not in (0, os.getuid()):
        raise RefusedError("this socket belongs to another user", code="socket")
    return OWNER
