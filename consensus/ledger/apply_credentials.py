"""Applying entries about API tokens, accounts, app secrets and proposers' sessions."""

from __future__ import annotations

from dataclasses import replace

from consensus.ledger.ledger_entries import (
    NO_SECRET,
    ChangeAccount,
    ChangeMaker,
    EndUnlistedLinks,
    OpenSession,
    PutApiToken,
    PutSecret,
    Refused,
    RemoveSecret,
    Result,
    RevokeApiToken,
    TransferAccess,
)
from consensus.ledger.ledger_facts import Context, Facts, conflict, done, missing, refused
from consensus.ledger.makers import descendants, is_revoked
from consensus.ledger.records import APP_SCOPE, ENDED_MS, SEVERAL_APPS_LEVEL, TOKEN_LABEL, USER_LABEL
from consensus.ledger.sessions import add_session
from mesh.errors import Kind

OLD_KEY = Refused(
    "key.old",
    Kind.CONFLICT.value,
    "this was sealed under an old key",
    "a node was removed, or joined, that changed the mesh's keys",
    "seal it anew",
)


def open_session(facts: Facts, entry: OpenSession, context: Context) -> Result:
    limits = facts.limits
    return done(add_session(facts.sessions, context, total_max=limits.sessions, per_node_max=limits.sessions_per_node))


def put_api_token(facts: Facts, entry: PutApiToken, context: Context) -> Result:
    if entry.token.token_id in facts.tokens:
        return conflict("this token exists already", entry.token.token_id)
    if is_revoked(entry.made_by, facts.tokens):
        return refused("token", "the session or token that asked for this was revoked")
    if len(facts.tokens) >= facts.limits.tokens:
        return _too_many_tokens(facts)
    token, life_ms = entry.token, entry.life_ms
    if life_ms:
        token = replace(token, created_ms=context.time_ms, expires_ms=context.time_ms + life_ms)
    facts.tokens[token.token_id] = token
    return done(entry.token.token_id)


def _too_many_tokens(facts: Facts) -> Refused:
    return refused("limit.tokens", f"the mesh has {facts.limits.tokens} API tokens", hint="revoke one that is not used")


def change_account(facts: Facts, entry: ChangeAccount, context: Context) -> Result:
    own = [token.token_id for token in facts.tokens.values() if entry.user and token.user == entry.user]
    revoked = [token_id for token_id in own if entry.revoke_all or token_id in entry.revoked]
    if entry.session is not None and entry.session.token_id in facts.tokens:
        return conflict("this token exists already", entry.session.token_id)
    if entry.session is not None and len(facts.tokens) - len(revoked) >= facts.limits.tokens:
        return _too_many_tokens(facts)
    if entry.secret is None:
        result = remove_secret(facts, RemoveSecret(entry.secret_name), context)
    else:
        result = put_secret(facts, PutSecret(entry.secret, entry.expected_mark), context)
    if isinstance(result, Refused):
        return result
    for token_id in revoked:
        del facts.tokens[token_id]
    if entry.revoke_all:
        _end_descendants(facts, USER_LABEL + entry.user)
    for invite in list(facts.invites.values()) if entry.revoke_all and entry.user else ():
        if invite.user == entry.user:
            facts.invites[invite.token_id] = replace(invite, voided=True)
    return result if entry.session is None else put_api_token(facts, PutApiToken(entry.session, entry.life_ms), context)


def revoke_api_token(facts: Facts, entry: RevokeApiToken, context: Context) -> Result:
    if facts.tokens.pop(entry.token_id, None) is None:
        return missing(f"no API token {entry.token_id}")
    _end_descendants(facts, TOKEN_LABEL + entry.token_id)
    return done()


def _end_descendants(facts: Facts, label: str) -> None:
    for token in descendants(facts.tokens.values(), label):
        facts.tokens[token.token_id] = replace(token, expires_ms=ENDED_MS)


def change_maker(facts: Facts, entry: ChangeMaker, context: Context) -> Result:
    if entry.is_invite and entry.token_id in facts.invites:
        facts.invites[entry.token_id] = replace(facts.invites[entry.token_id], maker=entry.maker)
    elif not entry.is_invite and entry.token_id in facts.tokens:
        facts.tokens[entry.token_id] = replace(facts.tokens[entry.token_id], maker=entry.maker)
    else:
        return missing(f"no invite {entry.token_id}" if entry.is_invite else f"no API token {entry.token_id}")
    return done()


def withdraw_app(facts: Facts, name: str) -> None:
    """Take a removed app out of every token and session, and revoke those that were only for it."""
    if facts.founded.feature_level < SEVERAL_APPS_LEVEL:
        return
    scope = APP_SCOPE + name
    for token in [each for each in facts.tokens.values() if scope in each.scopes]:
        if others := tuple(each for each in token.scopes if each != scope):
            facts.tokens[token.token_id] = replace(token, scopes=others)
        else:
            del facts.tokens[token.token_id]


def transfer_access(facts: Facts, entry: TransferAccess, context: Context) -> Result:
    if entry.successor not in facts.apps:
        return missing(f"no app {entry.successor}")
    old, new = APP_SCOPE + entry.app, APP_SCOPE + entry.successor
    for token in [each for each in facts.tokens.values() if old in each.scopes]:
        scopes = dict.fromkeys(new if each == old else each for each in token.scopes)
        facts.tokens[token.token_id] = replace(token, scopes=tuple(scopes))
    return done()


def end_unlisted_links(facts: Facts, entry: EndUnlistedLinks, context: Context) -> Result:
    facts.mesh = replace(facts.founded, unlisted_links_ms=0)
    return done()


def put_secret(facts: Facts, entry: PutSecret, context: Context) -> Result:
    secret = entry.secret
    known = facts.secrets.get(secret.name)
    if entry.expected_mark and entry.expected_mark != (NO_SECRET if known is None else known.mark):
        return conflict(f"the secret {secret.name} was not sealed anew", "it was set or removed meanwhile")
    if ("data", secret.generation) not in facts.keys:
        return conflict("the data key was rotated meanwhile", f"generation {secret.generation} is gone")
    if len(secret.ciphertext) > facts.limits.secret_bytes:
        return refused("limit.secret", f"a secret has at most {facts.limits.secret_bytes} bytes")
    if secret.name not in facts.secrets and len(facts.secrets) >= facts.limits.secrets:
        return refused("limit.secrets", f"the mesh has {facts.limits.secrets} secrets")
    facts.secrets[secret.name] = secret
    return done(secret.name)


def old_key_refusal(facts: Facts, generation: int) -> Refused | None:
    """Return a refusal if data was encrypted ("sealed") with an outdated or retired generation of the data key.

    Generation 0 means unencrypted, and always passes.
    """
    newest = facts.newest_key("data") if generation else None
    if not generation or (newest is not None and newest.generation == generation and not newest.retire):
        return None
    return OLD_KEY


def remove_secret(facts: Facts, entry: RemoveSecret, context: Context) -> Result:
    if facts.secrets.pop(entry.name, None) is None:
        return missing(f"no secret {entry.name}")
    return done()
