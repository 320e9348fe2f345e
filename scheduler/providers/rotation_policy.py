"""Decides when a hosting provider's token is due for rotation.

It needs only a credential's unencrypted metadata, so it works while the credential vault is locked.
"""

from __future__ import annotations

from scheduler.providers.catalog import Provider
from scheduler.providers.credential import ROTATE_AFTER_MS

REFRESH_AFTER_MS = 14 * 24 * 3600 * 1000
"""For OAuth logins. Vercel's refresh tokens expire after 30 days, and the keeper may be off for some of them."""

AUTO = "auto"
OFF = "off"  # the user opted out
REFUSED = "refused"  # the provider does not let this token create a working token
LEFTOVER = "leftover"  # like AUTO, but the user has yet to hear that the previous token was not revoked
CREATING, VERIFYING, REVOKING, DISCARDING = UNFINISHED = ("creating", "verifying", "revoking", "discarding")


def can_refresh(provider: Provider, kind: str) -> bool:
    return kind == "oauth" and provider.oauth in ("pkce", "device")


def is_automatic(provider: Provider, kind: str, state: str) -> bool:
    """Return whether a credential is rotated without the user's help."""
    return can_refresh(provider, kind) or (kind == "token" and provider.rotates and state not in (OFF, REFUSED))


def due_ms(provider: Provider, kind: str, state: str, issued_ms: int, *, is_exposed: bool = False) -> int | None:
    """Return the time from which rotation is due, or None if it never is. `is_exposed`: a keeper was removed."""
    if is_exposed or state in UNFINISHED:
        return 0
    if can_refresh(provider, kind):
        return issued_ms + REFRESH_AFTER_MS
    return None if state == OFF else issued_ms + ROTATE_AFTER_MS


def login_notice(provider: Provider) -> str:
    """Return the sentence for a user who stores a token at a provider that can rotate it."""
    return (
        f"after 30 days freecloud replaces this token with a new one and revokes it at {provider.title}; "
        "if you also use it elsewhere, log in with --no-rotate"
    )


def leftover_notice(provider: Provider) -> str:
    advice = f"unless you use it elsewhere, delete it at {provider.token_page}"
    return f"the previous {provider.title} token is still valid; {advice}"


def manual_advice(provider: Provider, kind: str) -> str:
    """Return the instructions for a credential that only the user can replace."""
    if kind == "oauth":
        return f"log in again with `freecloud auth login --provider {provider.name}`"
    return f"create a new token at {provider.token_page} and run `freecloud vault rotate {provider.name} --token -`"
