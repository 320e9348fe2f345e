"""A node's in-memory state of browser sign-ins: codes, nonces and access tokens. It does no I/O.

A one-time code registers a browser's public key as a record among the API tokens. The browser then obtains short-lived
access tokens from any node by signing that node's nonce. `now` is in seconds on a clock that nobody can set.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets

from consensus.ledger.records import ApiToken
from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError, RefusedError

CODE_LIFE_S = 60
CODES_MAX = 64
SPENT_CODES_MAX = 256
NONCE_LIFE_S = 60
ACCESS_LIFE_S = 15 * 60
ACCESS_TOKENS_MAX = 128
"""For one browser at one node. Each page load takes one."""

TEMPORARY_MAX = 64
ACCESS_PREFIX = "fca_"
ID_PREFIX = "browser-"
"""Starts the id of a browser's record. The id of an API token is hexadecimal."""

NEW_LINK = "run `freecloud dashboard` for a new link"


@dataclass(frozen=True, slots=True)
class _Code:
    scopes: tuple[str, ...]
    expires_at: float
    made_by: str


@dataclass(frozen=True, slots=True)
class _Grant:
    nonce: str
    issued_at: float


@dataclass(frozen=True, slots=True)
class Temporary:
    """A browser's dashboard sign-in that is valid only at this node, because storing it through Raft failed."""

    record: ApiToken
    may_store: bool  # False if it may have been stored already: storing it again could undo a revocation


class SignIns:
    """A node's in-memory one-time codes, nonces and access tokens for signing browsers in to the dashboard.

    Only authenticated callers can add entries.
    """

    def __init__(self) -> None:
        self._nonce_key = secrets.token_bytes(32)
        self._codes: dict[bytes, _Code] = {}
        self._spent: dict[bytes, str] = {}  # why each recent code is invalid
        self._grants: dict[str, dict[bytes, _Grant]] = {}  # by record id and token digest, oldest first
        self.temporary: dict[str, Temporary] = {}

    def create_code(self, scopes: tuple[str, ...], now: float, made_by: str = "") -> str:
        self._expire_codes(now)
        if len(self._codes) >= CODES_MAX:
            raise ExhaustedError(
                "cannot create another sign-in link",
                why=f"this node has {CODES_MAX} unused ones",
                hint="wait a minute, then try again",
                code="limit.sign-ins",
            )
        code = secrets.token_urlsafe(24)
        self._codes[_digest(code)] = _Code(scopes, now + CODE_LIFE_S, made_by)
        return code

    def maker_of(self, code: str) -> str:
        """Return the id of the session or token that created an unused code, or "" if the owner did."""
        known = self._codes.get(_digest(code))
        return known.made_by if known else ""

    def redeem_code(self, code: str, now: float) -> tuple[str, ...]:
        """Use up a code and return the scopes that it grants."""
        self._expire_codes(now)
        digest = _digest(code)
        if digest in self._codes:
            return self._spend(digest, "was already used").scopes
        if digest in self._spent:
            what = f"this sign-in link {self._spent[digest]}"
            why = f"a link works once, within {CODE_LIFE_S} seconds"
        else:
            what = "this sign-in link is not valid"
            why = "it is incomplete, was created by another node, or the node has restarted since"
        raise RefusedError(what, why=why, hint=NEW_LINK, code="sign-in.code")

    def _expire_codes(self, now: float) -> None:
        for digest in [digest for digest, code in self._codes.items() if now >= code.expires_at]:
            self._spend(digest, "has expired")

    def _spend(self, digest: bytes, reason: str) -> _Code:
        self._spent[digest] = reason
        if len(self._spent) > SPENT_CODES_MAX:
            del self._spent[next(iter(self._spent))]
        return self._codes.pop(digest)

    def create_nonce(self, now: float) -> str:
        """Create a nonce that carries its own proof of origin, so that anonymous callers use no memory."""
        body = f"{int(now) + NONCE_LIFE_S}.{secrets.token_hex(12)}"
        return f"{body}.{self._mac(body)}"

    def check_nonce(self, nonce: str, now: float) -> None:
        body, _, mac = nonce.rpartition(".")
        if not hmac.compare_digest(mac.encode(), self._mac(body).encode()) or now >= int(body.partition(".")[0]):
            raise _bad_nonce("it has expired or was not issued by this node")

    def _mac(self, body: str) -> str:
        return hashlib.blake2b(body.encode(), key=self._nonce_key, digest_size=16).hexdigest()

    def create_access_token(self, record_id: str, now: float, nonce: str = "") -> str:
        """Issue an access token. A nonce must have passed `check_nonce`, and is accepted once."""
        self._expire_grants(now)
        grants = self._grants.setdefault(record_id, {})
        if nonce and any(grant.nonce == nonce for grant in grants.values()):
            raise _bad_nonce("it was already used")
        if len(grants) >= ACCESS_TOKENS_MAX:
            oldest = next(iter(grants))
            if now - grants[oldest].issued_at < NONCE_LIFE_S:  # dropping it would allow a replay of its nonce
                raise ExhaustedError(
                    "too many access tokens for this browser",
                    why=f"the limit is {ACCESS_TOKENS_MAX} a minute",
                    hint="wait a minute, then try again",
                    code="limit.sign-ins",
                )
            del grants[oldest]
        token = f"{ACCESS_PREFIX}{record_id}_{secrets.token_hex(24)}"
        grants[_digest(token)] = _Grant(nonce, now)
        return token

    def record_id_of(self, access_token: str, now: float) -> str | None:
        """Return the id of the record that a current access token belongs to."""
        record_id = access_token.removeprefix(ACCESS_PREFIX).partition("_")[0]
        grant = self._grants.get(record_id, {}).get(_digest(access_token))
        return record_id if grant is not None and now - grant.issued_at < ACCESS_LIFE_S else None

    def _expire_grants(self, now: float) -> None:
        for record_id, grants in list(self._grants.items()):
            while grants and now - grants[oldest := next(iter(grants))].issued_at >= ACCESS_LIFE_S:
                del grants[oldest]
            if not grants:
                del self._grants[record_id]

    def add_temporary(self, temporary: Temporary) -> None:
        self.temporary[temporary.record.token_id] = temporary
        if len(self.temporary) > TEMPORARY_MAX:
            self.forget(next(iter(self.temporary)))

    def forget(self, record_id: str) -> None:
        """End a browser's access at this node."""
        self._grants.pop(record_id, None)
        self.temporary.pop(record_id, None)


def is_browser(record_id: str) -> bool:
    return record_id.startswith(ID_PREFIX)


def _digest(secret: str) -> bytes:
    """Hash a secret for use as a key, so that the time of a lookup reveals nothing about it."""
    return hashlib.sha256(secret.encode()).digest()


def _bad_nonce(why: str) -> RefusedError:
    return RefusedError("the sign-in nonce is not valid", why=why, hint="request a new nonce", code="sign-in.proof")
