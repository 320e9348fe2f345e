"""Refreshing an OAuth login that several processes share through the vault.

A refresh token works once, and sending it again revokes the whole grant. So a process first writes a claim into the
entry, by compare-and-set. It rewrites the entry every few seconds while its request is in flight. Another process takes
the claim over only after it has seen one revision last for a whole lease. Clocks need not agree.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from mesh.errors import (
    ConflictError,
    DeadlineError,
    FreecloudError,
    MissingError,
    OutcomeUnknown,
    UnavailableError,
    UsageError,
)
from scheduler.providers.api import on_wait
from scheduler.providers.catalog import PROVIDERS
from scheduler.providers.credential import Credential
from scheduler.providers.oauth import LOGIN_EXPIRED, login_expired

if TYPE_CHECKING:
    from daemon.providers.vault import Entry, Vault
    from scheduler.providers.oauth.server import Grant

LEASE_S = 20.0
RENEW_S = 4.0
POLL_S = 0.2
WAIT_S_MAX = 180.0
STORE_S_MAX = 60.0
READ_PAUSE_S = 30.0
MARGIN_MS_MAX = 5 * 60 * 1000


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def read_login(vault: Vault, provider: str) -> Entry:
    entry = vault.read(provider)
    if entry is None:
        raise not_logged_in(provider)
    return entry


def not_logged_in(provider: str, other_way: str = "") -> FreecloudError:
    hint = f"run `freecloud auth login --provider {provider}`{other_way}"
    return MissingError(f"not logged in to {PROVIDERS[provider].title}", hint=hint, code="provider.no-login")


def update_login(vault: Vault, provider: str, change: Callable[[Credential], Credential | None]) -> Entry:
    """Write the changed credential, unless `change` returns None. Start again after a conflict or a lost answer."""
    deadline = time.monotonic() + STORE_S_MAX
    while True:
        try:
            entry = read_login(vault, provider)
            changed = change(entry.credential)
            return entry if changed is None else vault.write(changed, entry.revision)
        except ConflictError, UnavailableError, OutcomeUnknown:
            if time.monotonic() > deadline:
                raise
        time.sleep(POLL_S)


def with_grant(credential: Credential, grant: Grant, asked_ms: int) -> Credential:
    """Put new tokens into a credential. A server that does not rotate refresh tokens sends none."""
    return replace(
        credential,
        token=grant.access_token,
        refresh_token=grant.refresh_token or credential.refresh_token,
        issued_ms=asked_ms,
        expires_ms=asked_ms + grant.life_ms if grant.life_ms else 0,
        refresh_claim="",
    )


class TokenSource:
    """Returns a login's current token, and refreshes an OAuth token shortly before it expires.

    It reads the vault on each call, because another process may have rotated the token and revoked the old one.
    """

    def __init__(self, vault: Vault, credential: Credential) -> None:
        self._vault = vault
        self._credential = credential
        self._next_read = 0.0
        self._failed_token = ""
        self._lock = threading.Lock()  # adapters upload in several threads

    def __call__(self) -> str:
        with self._lock:
            self._read()
            credential = self._credential
            must_wait = (
                credential.refresh_claim or not credential.refresh_token or credential.token == self._failed_token
            )
            if _is_due(credential) and not (must_wait and now_ms() < credential.expires_ms):
                self._renew()
            return self._credential.token

    def _read(self) -> None:
        if time.monotonic() < self._next_read:
            return
        try:
            self._credential = read_login(self._vault, self._credential.provider).credential
        except UnavailableError, OutcomeUnknown:  # work at the provider goes on with the last token
            self._next_read = time.monotonic() + READ_PAUSE_S

    def _renew(self) -> None:
        old = self._credential
        try:
            self._credential = _refresh(self._vault, old).credential
        except FreecloudError as error:
            if now_ms() >= old.expires_ms or error.stable_code == LOGIN_EXPIRED:
                raise
            self._failed_token = old.token
            _notify(f"{error.what}; using the current token until it expires")


def force_refresh(vault: Vault, provider: str) -> Entry:
    """Replace the tokens of an OAuth login now. This is its rotation.

    Raises:
        RefusedError: With the code "provider.login-expired", if the user must log in again.
        UsageError: The login cannot be refreshed.
    """
    credential = read_login(vault, provider).credential
    if credential.kind != "oauth" or not (credential.refresh_token or credential.expires_ms):
        what, hint = (
            f"cannot refresh the {PROVIDERS[provider].title} login",
            f"run `freecloud auth login --provider {provider}`",
        )
        raise UsageError(what, why="it has no refresh token", hint=hint)
    return _refresh(vault, credential)


def _is_due(credential: Credential) -> bool:
    margin_ms = min(MARGIN_MS_MAX, max(0, credential.expires_ms - credential.issued_ms) // 5)
    return credential.kind == "oauth" and credential.expires_ms > 0 and now_ms() >= credential.expires_ms - margin_ms


def _refresh(vault: Vault, old: Credential) -> Entry:
    """Return the entry once it has newer tokens than `old`, whichever process got them."""
    from scheduler.providers.oauth.server import OAuthServer

    server, claim = OAuthServer(old.provider, old.client_id), secrets.token_hex(8)
    entry = _claim(vault, old, claim)
    if entry.credential.refresh_claim != claim:
        return entry
    sent, asked_ms = entry.credential.refresh_token, now_ms()
    try:
        with _renewing(vault, old.provider, claim):
            grant = server.refresh(sent)
    except FreecloudError as error:
        is_dead = error.stable_code == LOGIN_EXPIRED

        def release(now: Credential) -> Credential | None:
            if now.refresh_claim != claim:
                return None
            if is_dead:
                return replace(
                    now, refresh_claim="", refresh_token="", expires_ms=min(asked_ms, now.expires_ms or asked_ms)
                )
            return replace(now, refresh_claim="")

        # A request without an answer may still be running at the provider, so its claim lasts for one more lease.
        if not isinstance(error, OutcomeUnknown):
            update_login(vault, old.provider, release)
        raise
    return update_login(
        vault, old.provider, lambda now: with_grant(now, grant, asked_ms) if _same_tokens(now, old) else None
    )


def _same_tokens(one: Credential, other: Credential) -> bool:
    return (one.token, one.refresh_token) == (other.token, other.refresh_token)


def _claim(vault: Vault, old: Credential, claim: str) -> Entry:
    """Return the entry with this claim in it, or without it if another process has replaced the tokens."""
    title, started = PROVIDERS[old.provider].title, time.monotonic()
    revision, seen_at = 0, started
    while time.monotonic() < started + WAIT_S_MAX:
        entry = read_login(vault, old.provider)
        credential = entry.credential
        if credential.token == old.token and not credential.refresh_token:
            raise login_expired(old.provider, title)
        if not _same_tokens(credential, old) or credential.refresh_claim == claim:
            return entry
        if entry.revision != revision:
            if not revision and credential.refresh_claim:
                _notify(f"waiting for an earlier refresh of the {title} login")
            revision, seen_at = entry.revision, time.monotonic()
        if not credential.refresh_claim or time.monotonic() - seen_at >= LEASE_S:
            with suppress(ConflictError, OutcomeUnknown):  # the next read tells who has the claim
                return vault.write(replace(credential, refresh_claim=claim), entry.revision)
        time.sleep(POLL_S)
    why = f"another process has been refreshing it for {WAIT_S_MAX:.0f} s"
    raise DeadlineError(f"cannot refresh the {title} login", why=why, hint="try again")


@contextmanager
def _renewing(vault: Vault, provider: str, claim: str) -> Iterator[None]:
    done = threading.Event()

    def renew() -> None:
        while not done.wait(RENEW_S):
            with suppress(FreecloudError):  # storing the result reports a vault that stays unavailable
                entry = read_login(vault, provider)
                if entry.credential.refresh_claim == claim and not done.is_set():
                    vault.write(entry.credential, entry.revision)

    threading.Thread(target=renew, daemon=True).start()
    try:
        yield
    finally:
        done.set()


def _notify(text: str) -> None:
    if notify := on_wait.get():
        notify(text)
