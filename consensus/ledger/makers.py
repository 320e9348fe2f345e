"""Follows API tokens and browser sign-ins from their makers."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from consensus.ledger.records import ENDED_MS, TOKEN_LABEL, ApiToken


def descendants(tokens: Collection[ApiToken], label: str) -> list[ApiToken]:
    """List the tokens that have this maker, and those that they made in turn. Each comes after its maker."""
    by_maker: dict[str, list[ApiToken]] = {}
    for token in tokens:
        for each in token.maker.split():
            by_maker.setdefault(each, []).append(token)
    found: dict[str, ApiToken] = {}
    waiting = [label]
    while waiting:
        for token in by_maker.pop(waiting.pop(), ()):
            found.setdefault(token.token_id, token)
            waiting.append(TOKEN_LABEL + token.token_id)
    return list(found.values())


def token_of(maker: str) -> str:
    """Return the id of the API token among a maker's labels, or ""."""
    return next((each.removeprefix(TOKEN_LABEL) for each in maker.split() if each.startswith(TOKEN_LABEL)), "")


def is_revoked(token_id: str, tokens: Mapping[str, ApiToken]) -> bool:
    """Check whether the token that made something was revoked or has ended with its own maker. "" is no token."""
    return bool(token_id) and (token_id not in tokens or tokens[token_id].expires_ms == ENDED_MS)
