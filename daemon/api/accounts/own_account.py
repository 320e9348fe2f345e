"""The handlers with which a signed-in user manages the own sessions, password and authenticator."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from daemon.accounts import passwords, store, totp
from daemon.accounts.record import Account
from daemon.api.access.tokens import revoke, revoke_with_dependents, token_document
from daemon.api.accounts.routes import NEW_PASSWORD, TOTP_OFF, TOTP_ON
from daemon.api.accounts.sign_in import check_password, unchanged
from daemon.api.accounts.users import user_document
from daemon.api.body import json_of
from daemon.api.operations import Call
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.accounts import OwnAccount, TotpKey, UserChanged
from daemon.documents.credentials import TokenRevoked
from daemon.web.sign_ins import is_browser
from mesh.errors import MissingError, RefusedError, UsageError


async def show(call: Call) -> OwnAccount:
    now_ms = await call.services.leaders_clock.now_ms()
    name = _user(call)
    if (account := store.read(call.services, name)) is None:
        raise store.no_such_user(name)
    alive = [each for each in store.tokens_of(call.services, name) if now_ms < each.expires_ms]
    return {
        "user": user_document(call.services, account, now_ms),
        "current": call.principal.token_id,
        "sessions": [token_document(each) for each in alive],
    }


async def sign_out(call: Call) -> TokenRevoked:
    if not is_browser(call.principal.token_id):
        _user(call)
    await revoke(call, call.principal.token_id)
    return {"id": call.principal.token_id}


async def end_session(call: Call) -> TokenRevoked:
    name, session_id = _user(call), call.path("id")
    await call.services.ledger.read_barrier(deadline=change_deadline(call.services))
    if session_id not in [each.token_id for each in store.tokens_of(call.services, name)]:
        raise MissingError(f"{name} has no session {session_id[:40]!r}", hint="see `freecloud users sessions`")
    return await revoke_with_dependents(call, session_id)


async def change_password(call: Call) -> UserChanged:
    name, fields = _user(call), await json_of(call, NEW_PASSWORD)
    passwords.check_new(fields["new_password"], name)
    checked = await _confirm(call, fields["password"])
    async with call.auth.gate.turn(call.principal.token_id, proven=True):
        hashed = await passwords.hash_password(fields["new_password"])
    return await _change(call, checked, lambda account: account.with_password(hashed), ends_sessions=True)


async def new_totp_key(call: Call) -> TotpKey:
    key = totp.new_key()
    return {"key": key, "uri": totp.uri(key, _user(call))}


async def enable_totp(call: Call) -> UserChanged:
    fields = await json_of(call, TOTP_ON)
    checked = await _confirm(call, fields["password"])
    after = checked.totp_step if fields["key"] == checked.totp_key else 0
    step = totp.step_of(fields["key"], fields["code"], await call.services.leaders_clock.now_ms(), after=after)
    if step is None:
        hint = "enter the app's current code, and check the clocks of the phone and the nodes"
        raise RefusedError("the code does not match the key", hint=hint, code="auth.wrong-login")
    return await _change(call, checked, lambda account: replace(account, totp_key=fields["key"], totp_step=step))


async def disable_totp(call: Call) -> UserChanged:
    checked = await _confirm(call, (await json_of(call, TOTP_OFF))["password"])
    return await _change(call, checked, lambda account: replace(account, totp_key="", totp_step=0))


async def _confirm(call: Call, password: str) -> Account:
    try:
        return await check_password(call, _user(call), password, call.principal.token_id)
    except RefusedError as error:
        if error.stable_code == "auth.wrong-login":
            raise RefusedError("the current password is wrong", code=error.stable_code) from None
        raise


async def _change(
    call: Call, checked: Account, edit: Callable[[Account], Account], *, ends_sessions: bool = False
) -> UserChanged:
    def decide(current: Account | None) -> store.Change:
        own = store.tokens_of(call.services, checked.name)
        sessions = [each.token_id for each in own if each.is_session or is_browser(each.token_id)]
        others = tuple(each for each in sessions if each != call.principal.token_id)
        return store.Change(edit(unchanged(checked, current)), revoked=others if ends_sessions else ())

    await store.change(call.services, checked.name, decide)
    return {"name": checked.name}


def _user(call: Call) -> str:
    """Return the user whose session this is. A token that a user created does not manage the account."""
    record = call.auth.records().get(call.principal.token_id)
    if record is None or not record.is_session:
        raise UsageError("this request needs a user's session", hint="sign in with a name and a password")
    return record.user
