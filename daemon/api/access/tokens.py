"""Routes that create, list and revoke API tokens. A token is shown once; the cluster state stores only a hash."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from consensus.ledger.ledger_entries import PutApiToken, RevokeApiToken
from consensus.ledger.records import APP_SCOPE, SEVERAL_APPS_LEVEL, TOKEN_LABEL, USER_LABEL, ApiToken
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.base.clock import when
from daemon.cluster.leader_wait import change_deadline
from daemon.documents.credentials import Dependents, NewToken, Token, TokenRevoked, Tokens
from daemon.web.auth import LIFE_MS_MAX, SCOPES, apps_in, make_token, recorded_maker
from daemon.web.sign_ins import is_browser
from daemon.web.validation import schema
from mesh.errors import MissingError, UsageError
from mesh.levels import GATE

CREATE = schema(("name", "life_ms"), name="string", scopes="string[]", app="string", apps="string[]", life_ms="integer")
KEEP = schema((), keep="string")


async def list_tokens(call: Call) -> Tokens:
    tokens = sorted(call.auth.records().values(), key=lambda token: token.created_ms)
    return {"tokens": [token_document(token) for token in tokens]}


def token_document(token: ApiToken) -> Token:
    document: Token = {
        "id": token.token_id,
        "kind": "browser" if is_browser(token.token_id) else "api",
        "name": token.name,
        "scopes": [scope for scope in SCOPES if scope in token.scopes],
        "created_at": when(token.created_ms),
        "expires_at": when(token.expires_ms),
    }
    if apps := apps_in(token.scopes):
        document["app"], document["apps"] = apps[0], list(apps)
    if token.user:
        document["user"], document["is_session"] = token.user, token.is_session
    return document


async def create_token(call: Call) -> NewToken:
    wanted = await json_of(call, CREATE)
    scopes = tuple(sorted(set(wanted.get("scopes") or ())))
    if app_scopes := await scopes_for_apps(call, wanted):
        if scopes:
            raise UsageError("a token for one app cannot have scopes", why="they would apply to the whole mesh")
        scopes = app_scopes
    elif not scopes or not set(scopes) <= set(SCOPES):
        raise UsageError("a token needs one or more valid scopes", why=f"valid scopes: {', '.join(SCOPES)}")
    if not 1 <= len(wanted["name"]) <= 63 or not wanted["name"].isprintable():
        raise UsageError("a token name must be 1 to 63 printable characters")
    if not 0 < wanted["life_ms"] <= LIFE_MS_MAX:
        raise UsageError("a token's lifetime must be more than 0 and at most ten years")
    text, token_id, secret_hash = make_token(call.services.identity.certificate)
    caller = call.principal
    token = ApiToken(token_id, wanted["name"], secret_hash, scopes, 0, 0, caller.user, maker=recorded_maker(caller))
    entry = PutApiToken(token, wanted["life_ms"], made_by=caller.made_by)
    await call.services.ledger.propose(entry, deadline=change_deadline(call.services))
    return {"id": token_id, "token": text}


async def scopes_for_apps(call: Call, wanted: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the scopes for a request's `app` and `apps`; none if it has neither."""
    if wanted.get("apps") == []:
        raise UsageError("field 'apps' must name at least one app")
    apps = set(wanted.get("apps") or ())
    if wanted.get("app") is not None:
        apps.add(wanted["app"])
    if not apps:
        return ()
    ledger = call.services.ledger
    await ledger.read_barrier(deadline=change_deadline(call.services))
    if len(apps) > 1:
        GATE.require(SEVERAL_APPS_LEVEL)
    if missing := apps - ledger.state.apps.keys():
        hint = "deploy it once yourself; that decides what the token may give it"
        raise MissingError(f"app {min(missing)[:80]!r} not found", hint=hint)
    return tuple(APP_SCOPE + app for app in sorted(apps))


async def revoke_token(call: Call) -> TokenRevoked:
    return await revoke_with_dependents(call, _id_of(call.path("id"), call.auth.records()))


async def revoke_with_dependents(call: Call, token_id: str) -> TokenRevoked:
    """Revoke a session, a browser sign-in, or an API token with the access that it has set up."""
    token = call.auth.records().get(token_id)
    if is_browser(token_id) or (token is not None and token.is_session):
        await revoke(call, token_id)
        return {"id": token_id}
    from daemon.api.access.dependents import ending  # an idle node does not load it

    async with ending(call, TOKEN_LABEL + token_id) as ended:
        await revoke(call, token_id)
    return {"id": token_id, "ended": ended} if ended else {"id": token_id}


async def list_dependents(call: Call) -> Dependents:
    from daemon.accounts.record import normal_name
    from daemon.api.access.dependents import find

    user, token = normal_name(call.query("user")), call.query("token")
    if bool(user) == bool(token):
        raise UsageError("give either the parameter 'user' or 'token'")
    label = USER_LABEL + user if user else TOKEN_LABEL + _id_of(token, call.auth.records())
    found = await find(call, label, is_removal=bool(user) and not call.is_set("reset"))
    return {"dependents": [each.document() for each in found]}


async def revoke(call: Call, token_id: str) -> None:
    """Revoke an API token or a browser sign-in."""
    temporary = call.auth.sign_ins.temporary.get(token_id)
    if temporary is not None:
        call.auth.sign_ins.forget(token_id)
        call.services.change_signal.notify()
        if temporary.may_store:  # it never reached the cluster state
            return
    try:
        await call.services.ledger.propose(RevokeApiToken(token_id), deadline=change_deadline(call.services))
    except MissingError as error:  # asked of the ledger: this node's copy may not know the token yet
        if temporary is None:
            raise MissingError(error.what, hint="see `freecloud auth tokens list`") from error
    call.auth.sign_ins.forget(token_id)


def _id_of(given: str, tokens: Mapping[str, ApiToken]) -> str:
    """The id that is meant by it, or by a name that one token alone has."""
    named = [token.token_id for token in tokens.values() if token.name == given]
    if given in tokens or not named:
        return given
    if len(named) > 1:
        raise UsageError(
            f"{len(named)} API tokens are named {given!r}", hint=f"use one of these ids: {', '.join(sorted(named))}"
        )
    return named[0]


OPERATIONS = (
    Operation("GET", "/v1/tokens", "admin", "List API tokens and browser sign-ins", list_tokens, Tokens),
    Operation(
        "POST",
        "/v1/tokens",
        "admin",
        "Create an API token, which is shown only once",
        create_token,
        NewToken,
        CREATE,
        adds=True,
    ),
    Operation(
        "DELETE",
        "/v1/tokens/{id}",
        "admin",
        "Revoke an API token or a browser sign-in",
        revoke_token,
        TokenRevoked,
        query=KEEP,
    ),
    Operation(
        "GET",
        "/v1/dependents",
        "admin",
        "List what ends with a user or an API token",
        list_dependents,
        Dependents,
        query=schema((), user="string", token="string", reset="boolean"),
    ),
)
