"""The handlers that check a user's password or link. Anyone may call them, so no answer reveals which users exist."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import trio

from consensus.ledger.records import ApiToken
from daemon.accounts import passwords, store, totp
from daemon.accounts.record import Account, normal_name
from daemon.api.access.anonymous_body import small_body
from daemon.api.accounts.routes import FIRST_PASSWORD, LOGIN
from daemon.api.accounts.users import mesh_id, user_document
from daemon.api.auditing import name_caller
from daemon.api.operations import Call
from daemon.base.clock import deadline_in, when
from daemon.documents.accounts import SignedIn, UserChanged
from daemon.web.auth import Principal, granted, make_token
from mesh.errors import NoQuorumError, OutcomeUnknown, RefusedError, UnavailableError, UsageError
from mesh.security.handshake_limits import source_of

CATCH_UP_S = 3.0
LOOKUP_S = 0.02
LINKS = ":link"
"""The name under which invalid links are counted. No user can have it."""

SESSION_LIFE_MS = 30 * 24 * 3600 * 1000
SESSIONS_MAX = 16
"""For one user. A further sign-in ends the oldest session."""


async def sign_in(call: Call) -> SignedIn:
    fields = await small_body(call, LOGIN)
    if fields.get("client") not in (None, "cli"):
        raise UsageError("field 'client' must be \"cli\", or be left out")
    label = fields.get("label") or ("CLI" if fields.get("client") else "API client")
    if len(label) > 63 or not label.isprintable():
        raise UsageError("a session's label must be at most 63 printable characters")
    text, token_id, secret_hash = make_token(call.services.identity.certificate)
    account = await open_session(call, fields, ApiToken(token_id, label, secret_hash, (), 0, 0))
    user, session = user_document(call.services, account, 0), call.services.ledger.state.tokens.get(token_id)
    if session is None:  # the account was reset at once
        raise wrong_login()
    answer: SignedIn = {
        "token": text,
        "user": account.name,
        "scope": user["scope"],
        "expires_at": when(session.expires_ms),
        "device": account.new_device(),
    }
    if "apps" in user:
        answer["app"], answer["apps"] = user["app"], user["apps"]
    return answer


async def open_session(call: Call, fields: dict[str, Any], session: ApiToken) -> Account:
    """Check the password, then use up the code and store the session in one change."""
    name, device, code = normal_name(fields["name"]), fields.get("device") or "", fields.get("code")
    guesses = call.auth.gate.guesses
    is_known = await _is_proven(call, name, lambda account: account.knows_device(device))
    checked = await check_password(call, name, fields["password"], device if is_known else "")
    if checked.totp_key and not code:
        raise RefusedError("a code from the authenticator app is needed", code="auth.code-needed")
    if checked.totp_key:
        guesses.try_code(checked.password_hash, trio.current_time())
    now_ms = await call.services.leaders_clock.now_ms()

    def add_session(current: Account | None) -> store.Change:
        account = unchanged(checked, current)
        step = totp.step_of(account.totp_key, code or "", now_ms, after=account.totp_step) if account.totp_key else 0
        if step is None:
            raise wrong_login()
        own = store.tokens_of(call.services, name)
        sessions = [each for each in own if each.is_session]
        kept = [each for each in sessions if now_ms < each.expires_ms][-(SESSIONS_MAX - 1) :]
        return store.Change(
            replace(account, totp_step=step, signed_in_ms=now_ms),
            revoked=tuple(each.token_id for each in sessions if each not in kept),
            session=replace(session, scopes=account.scopes, user=name, is_session=True),
            life_ms=SESSION_LIFE_MS,
        )

    with _without_node_names():
        account = await store.change(call.services, name, add_session)
    guesses.code_passed(checked.password_hash)
    name_caller(call, _principal(account, session.token_id))
    return account


def _principal(account: Account, token_id: str = "") -> Principal:
    return Principal(f"user {account.name!r}", granted(account.scopes), token_id, user=account.name)


async def check_password(call: Call, name: str, password: str, proven_client: str) -> Account:
    """Return the account that has this password. Failures count against `proven_client`, or else the address."""
    gate, client, proven = call.auth.gate, proven_client or _address(call), bool(proven_client)
    gate.guesses.check(client, name, trio.current_time(), proven=proven)
    # A user's devices and sessions share a rank, so that one user cannot fill the queue with many of them.
    async with gate.turn(f"user {name}" if proven else client, proven=proven):
        gate.guesses.check(client, name, trio.current_time(), proven=proven)  # earlier turns may have failed
        account = await _read_current(call, name)
        if account is not None and call.audit is not None:  # an unknown name may be a password in the wrong field
            call.audit.target = account.name
        if not await passwords.matches(account.password_hash if account else "", password) or account is None:
            gate.guesses.failed(client, name, trio.current_time())
            raise wrong_login()
    gate.guesses.passed(client, name)
    return account


def unchanged(checked: Account, current: Account | None) -> Account:
    """Return the current account, unless it was removed or got other credentials since its password was checked."""
    if current is None or (current.password_hash, current.totp_key) != (checked.password_hash, checked.totp_key):
        raise wrong_login()
    return current


async def choose_password(call: Call) -> UserChanged:
    fields = await small_body(call, FIRST_PASSWORD)
    link, name, gate = fields["link"], fields["link"].partition(":")[0], call.auth.gate
    passwords.check_new(fields["password"], name)
    now_ms = await call.services.leaders_clock.now_ms()

    def accepts(account: Account) -> bool:
        is_right = account.accepts_link(link, mesh_id(call), now_ms, store.link_maker(call.services, account))
        return is_right and store.has_link(call.services, account, now_ms)

    def linked(account: Account | None) -> Account:
        if account is None or not accepts(account):
            gate.guesses.failed(_address(call), LINKS, trio.current_time())  # or a flood of links would keep its rank
            why = "it was already used, has expired, is incomplete, or its creator was removed, reset or revoked"
            hint = "ask an admin for a new one, from `freecloud users reset`"
            raise RefusedError("this link is not valid", why=why, hint=hint, code="auth.link")
        return account

    proven = await _is_proven(call, name, accepts)
    async with gate.turn(link if proven else _address(call), proven=proven):
        linked(await _read_current(call, name))
        hashed = await passwords.hash_password(fields["password"])
    with _without_node_names():
        saved = await store.change(call.services, name, lambda old: store.Change(linked(old).with_password(hashed)))
    name_caller(call, _principal(saved))
    return {"name": name}


async def _is_proven(call: Call, name: str, accepts: Callable[[Account], bool]) -> bool:
    """Check a device or a link in this node's copy. It takes a fixed time, whether or not the account exists."""
    until = trio.current_time() + LOOKUP_S
    account = store.read(call.services, name)
    is_proven = account is not None and accepts(account)
    await trio.sleep_until(until)
    return is_proven


async def _read_current(call: Call, name: str) -> Account | None:
    with _without_node_names():
        await call.services.ledger.read_barrier(deadline=deadline_in(CATCH_UP_S))
    return store.read(call.services, name)


@contextmanager
def _without_node_names() -> Iterator[None]:
    """Replace errors whose text names nodes, which an anonymous caller must not learn."""
    try:
        yield
    except (UnavailableError, OutcomeUnknown) as error:
        hint = "try again, or run `freecloud dashboard` on a node"
        raise NoQuorumError("cannot check the account", why="this node cannot reach the leader", hint=hint) from error


def _address(call: Call) -> str:
    return source_of((call.request.scope.get("client") or ("", 0))[0])


def wrong_login() -> RefusedError:
    return RefusedError("wrong name, password or code", code="auth.wrong-login")
