"""The API operations that sign a browser in, renew its access and sign it out."""

from __future__ import annotations

import secrets
from dataclasses import replace

import trio

from consensus.ledger.ledger_entries import PutApiToken, RevokeApiToken
from consensus.ledger.makers import is_revoked, token_of
from consensus.ledger.records import ApiToken
from daemon.api.access.anonymous_body import small_body
from daemon.api.access.tokens import revoke, token_document
from daemon.api.body import json_of
from daemon.api.operations import Call, Operation
from daemon.base.clock import deadline_in, when
from daemon.cluster.leader_wait import change_deadline
from daemon.dashboard.browser_keys import browser_name, check_signature, hex_field, key_hash
from daemon.documents.credentials import AccessToken, SignInLink, SignInNonce, Token, TokenRevoked
from daemon.web.auth import ANONYMOUS, SCOPES, principal_of, recorded_maker
from daemon.web.sign_ins import ACCESS_LIFE_S, CODE_LIFE_S, ID_PREFIX, NEW_LINK, Temporary, is_browser
from daemon.web.validation import schema
from mesh.errors import (
    FreecloudError,
    MissingError,
    NoQuorumError,
    OutcomeUnknown,
    RefusedError,
    UsageError,
)
from mesh.loop.clock import boottime

AGAIN = f"sign in again with your password, or {NEW_LINK}"
PREFIX = "/v1/sign-in/"
"""Starts the paths that need no token."""

SIGN_IN_LIFE_MS = 7 * 24 * 3600 * 1000
TEMPORARY_LIFE_MS = 3600 * 1000
CATCH_UP_S = 3.0
CATCH_UP_PAUSE_S = 0.05
PRUNED_MAX = 4
"""Expired sign-ins that each new one removes, so that they never fill the mesh's limit of tokens."""

LINK = schema((), scopes="string[]")
REDEEM = schema(("code", "public_key", "origin"), code="string", public_key="string", origin="string")
_PROOF_FIELDS = ("id", "public_key", "home_node", "home_origin", "origin", "nonce", "signature")
PROOF = schema(_PROOF_FIELDS, **dict.fromkeys(_PROOF_FIELDS, "string"))


async def create_link(call: Call) -> SignInLink:
    wanted = (await json_of(call, LINK)).get("scopes")
    if wanted is None:
        wanted = ["admin"]
    if not wanted or not set(wanted) <= set(SCOPES):
        raise UsageError("a sign-in needs one or more valid scopes", why=f"valid scopes: {', '.join(SCOPES)}")
    code = call.auth.sign_ins.create_code(tuple(sorted(set(wanted))), boottime(), call.principal.made_by)
    return {
        "url": f"{call.auth.origins.for_link(call.request)}/#code={code}",
        "scopes": [scope for scope in SCOPES if scope in wanted],
        "expires_in_s": CODE_LIFE_S,
    }


async def redeem_code(call: Call) -> AccessToken:
    fields = await small_body(call, REDEEM)
    secret_hash = new_key_hash(call, fields)
    made_by = call.auth.sign_ins.maker_of(fields["code"])
    try:
        scopes = call.auth.sign_ins.redeem_code(fields["code"], boottime())
    except RefusedError:
        call.auth.count_failure(call.request.scope, "sign-in links")
        raise
    now_ms = await call.services.leaders_clock.now_ms()
    name = browser_name(call.request.headers.get("user-agent", ""))
    record = ApiToken(ID_PREFIX + secrets.token_hex(4), name, secret_hash, scopes, now_ms, now_ms + TEMPORARY_LIFE_MS)
    tokens = call.services.ledger.state.tokens
    if is_revoked(made_by, tokens):
        raise RefusedError("this sign-in link is not valid", why="its creator was signed out", code="sign-in.code")
    if made_by:
        record = replace(record, user=tokens[made_by].user, maker=recorded_maker(principal_of(tokens[made_by])))
    if record.user:
        await _store_for_user(call, record, made_by, now_ms)
    else:
        call.auth.sign_ins.add_temporary(Temporary(record, may_store=True))
        await _store(call, record, now_ms)
    return await access_token(call, record.token_id)


async def _store_for_user(call: Call, record: ApiToken, made_by: str, now_ms: int) -> None:
    """Store the sign-in from a user's link as that user's. It is never temporary, because a removal must end it."""
    ledger, deadline = call.services.ledger, change_deadline(call.services)
    await _remove_expired(call, now_ms, deadline)
    entry = PutApiToken(record, SIGN_IN_LIFE_MS, made_by)
    await ledger.wait_index((await ledger.propose(entry, deadline=deadline)).index, deadline=deadline)


def new_key_hash(call: Call, fields: dict[str, str]) -> bytes:
    """Return the hash to store for the key of a browser that signs in at this node."""
    return _key_hash(call, hex_field(fields, "public_key", 32), call.services.identity.node_id, fields["origin"])


def _key_hash(call: Call, public_key: bytes, home_node: str, home_origin: str) -> bytes:
    domain = call.auth.origins.domain_of(home_origin)
    return key_hash(public_key, home_node, home_origin, domain.index if domain else 0)


async def create_nonce(call: Call) -> SignInNonce:
    return {"nonce": call.auth.sign_ins.create_nonce(boottime())}


async def renew_access(call: Call) -> AccessToken:
    fields = await small_body(call, PROOF)
    public_key, origin = hex_field(fields, "public_key", 32), fields["origin"]
    call.auth.sign_ins.check_nonce(fields["nonce"], boottime())
    check_signature(public_key, origin, fields["nonce"], hex_field(fields, "signature", 64))
    record = await _find_record(call, fields["id"], fields["home_node"])
    expected = _key_hash(call, public_key, fields["home_node"], fields["home_origin"])
    if not is_browser(record.token_id) or not secrets.compare_digest(record.secret_hash, expected):
        raise _ended()
    # Without this check, whoever answers at another address could have a browser sign this node's nonce.
    is_home = (fields["home_node"], fields["home_origin"]) == (call.services.identity.node_id, origin)
    if not is_home and not call.auth.origins.is_own(origin):
        raise RefusedError("the sign-in signature is for another node's address", code="sign-in.proof")
    now_ms = await call.services.leaders_clock.now_ms()
    if now_ms < record.expires_ms and call.services.ledger.leader is not None:
        await _store(call, record, now_ms)
    call.auth.sign_ins.check_nonce(fields["nonce"], boottime())  # again, because the steps above may have waited
    return await access_token(call, record.token_id, fields["nonce"])


async def show_session(call: Call) -> Token:
    record = call.auth.records().get(call.principal.token_id)
    if record is None:
        raise MissingError("this request was made without a token", why="the node's owner needs none")
    document = token_document(record)
    if call.principal.apps and (mesh := call.services.ledger.state.mesh):
        document["feature_level"] = mesh.feature_level
    return document


async def sign_out(call: Call) -> TokenRevoked:
    if not is_browser(call.principal.token_id):
        raise UsageError("only a browser can sign out", hint="revoke an API token with `freecloud auth tokens revoke`")
    await revoke(call, call.principal.token_id)
    return {"id": call.principal.token_id}


async def _store(call: Call, record: ApiToken, now_ms: int) -> None:
    """Move a temporary sign-in into the cluster state. If that fails, it stays valid at this node."""
    ledger, temporary = call.services.ledger, call.auth.sign_ins.temporary
    if record.token_id not in temporary or not temporary[record.token_id].may_store:
        return
    temporary[record.token_id] = Temporary(record, may_store=False)
    deadline = change_deadline(call.services)
    try:
        await _remove_expired(call, now_ms, deadline)
        entry = PutApiToken(replace(record, created_ms=0, expires_ms=0), SIGN_IN_LIFE_MS, token_of(record.maker))
        committed = await ledger.propose(entry, deadline=deadline)
    except FreecloudError as error:
        call.services.events.add("sign-in.temporary", f"{record.name} is signed in at this node only: {error}")
        if not isinstance(error, OutcomeUnknown) and record.token_id in temporary:
            temporary[record.token_id] = Temporary(record, may_store=True)
        return
    temporary.pop(record.token_id, None)
    await ledger.wait_index(committed.index, deadline=change_deadline(call.services))


async def _remove_expired(call: Call, now_ms: int, deadline: float) -> None:
    ledger = call.services.ledger
    expired = [key for key, record in ledger.state.tokens.items() if is_browser(key) and now_ms >= record.expires_ms]
    for record_id in expired[:PRUNED_MAX]:
        try:
            await ledger.propose(RevokeApiToken(record_id), deadline=deadline)
        except MissingError:
            continue  # another node removed it first


async def _find_record(call: Call, record_id: str, home_node: str) -> ApiToken:
    """Find a sign-in. Catch up with the leader before calling it revoked, because the browser then drops its key."""
    if record_id not in call.auth.records():
        await _catch_up(call)
    record = call.auth.records().get(record_id)
    if record is not None:
        return record
    if home_node not in call.services.ledger.state.members:
        raise RefusedError("this browser signed in to another mesh", hint=NEW_LINK, code="sign-in.foreign")
    raise _ended()


async def _catch_up(call: Call) -> None:
    """Wait for the newest cluster state. Anyone can cause this, so requests take turns at a bounded rate."""
    deadline = deadline_in(CATCH_UP_S)
    why = "too many unknown browsers are asking"
    with trio.move_on_at(deadline + CATCH_UP_PAUSE_S * 2):
        async with call.auth.catching_up:
            await trio.sleep(CATCH_UP_PAUSE_S)
            try:
                await call.services.ledger.read_barrier(deadline=deadline)
            except FreecloudError:  # its text names nodes, which an anonymous caller must not learn
                why = "this node does not know it and cannot reach the leader"
            else:
                return
    raise NoQuorumError("cannot verify this browser's sign-in", why=why, hint=f"try again, or {NEW_LINK}")


async def access_token(call: Call, record_id: str, nonce: str = "") -> AccessToken:
    now_ms = await call.services.leaders_clock.now_ms()
    record = call.auth.records().get(record_id)
    if record is None:
        raise _ended()
    if now_ms >= record.expires_ms:
        why = f"it was valid until {when(record.expires_ms)}"
        raise RefusedError("this browser's sign-in has expired", why=why, hint=AGAIN, code="sign-in.ended")
    return {
        "access_token": call.auth.sign_ins.create_access_token(record_id, boottime(), nonce),
        "expires_in_s": ACCESS_LIFE_S,
        "node_id": call.services.identity.node_id,
        "temporary": record_id in call.auth.sign_ins.temporary,
        "sign_in": token_document(record),
    }


def _ended() -> RefusedError:
    return RefusedError("this browser's sign-in was revoked or has expired", hint=AGAIN, code="sign-in.ended")


OPERATIONS = (
    Operation(
        "POST", "/v1/sign-in-links", "admin", "Create a link that signs a browser in", create_link, SignInLink, LINK
    ),
    Operation("POST", PREFIX + "redeem", ANONYMOUS, "Sign in with a link's code", redeem_code, AccessToken, REDEEM),
    Operation("POST", PREFIX + "nonce", ANONYMOUS, "Get a nonce for a browser to sign", create_nonce, SignInNonce),
    Operation(
        "POST", PREFIX + "renew", ANONYMOUS, "Get an access token for a signed nonce", renew_access, AccessToken, PROOF
    ),
    Operation("GET", "/v1/session", "read", "Show the caller's API token or browser sign-in", show_session, Token),
    Operation("DELETE", "/v1/session", "read", "Sign the calling browser out", sign_out, TokenRevoked),
)
