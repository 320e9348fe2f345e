"""Saves and restores API tokens."""

from __future__ import annotations

import base64
from collections.abc import Iterator

from consensus.ledger.ledger_entries import PutApiToken
from consensus.ledger.records import ApiToken
from daemon.backup.context import BackupContext
from daemon.backup.records import BackupRules, Fields, Record, Stage, Step, as_text
from daemon.backup.target import commit
from daemon.web.sign_ins import is_browser
from daemon.web.validation import schema


def _read(context: BackupContext) -> Iterator[Record]:
    """Save the API tokens. A browser's sign-in is tied to the address of an old node, and users sign in again."""
    state = context.core.ledger.state
    tokens = [token for _, token in sorted(state.tokens.items()) if not is_browser(token.token_id)]
    for token in (token for token in tokens if not token.is_session):
        times = {"created_ms": token.created_ms, "expires_ms": token.expires_ms}
        rights = {"secret_hash": as_text(token.secret_hash), "scopes": token.scopes}
        owner = {key: value for key, value in (("user", token.user), ("maker", token.maker)) if value}
        yield "token", {"id": token.token_id, "name": token.name, **rights, **times, **owner}


async def _restore(context: BackupContext, fields: Fields) -> list[str]:
    secret_hash = base64.b64decode(fields["secret_hash"], validate=True)
    times = fields["created_ms"], fields["expires_ms"]
    user, maker = fields.get("user") or "", fields.get("maker") or ""
    token = ApiToken(fields["id"], fields["name"], secret_hash, tuple(fields["scopes"]), *times, user, maker=maker)
    known = context.core.ledger.state.tokens.get(token.token_id)
    if known is None:
        await commit(context.core, PutApiToken(token))
    elif known != token:
        return [f"the API token {token.name!r} was not restored: a token of this mesh has its id"]
    return []


RULES = BackupRules(
    read={Stage.SETTINGS: _read},
    steps={
        "token": Step(
            _restore,
            schema(
                ("id", "name", "secret_hash", "scopes", "created_ms", "expires_ms"),
                user="string",
                maker="string",
                id="string",
                name="string",
                secret_hash="string",
                scopes="string[]",
                created_ms="integer",
                expires_ms="integer",
            ),
        )
    },
)
