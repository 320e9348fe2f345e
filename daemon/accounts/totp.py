"""Time-based one-time codes (RFC 6238), with the parameters that every authenticator app supports."""

from __future__ import annotations

import base64
import hmac
import re
import secrets

from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP

from mesh.errors import UsageError

STEP_S = 30


def new_key() -> str:
    return base64.b32encode(secrets.token_bytes(20)).decode()


def uri(key: str, name: str) -> str:
    return _generator(key).get_provisioning_uri(name, "freecloud")


def step_of(key: str, code: str, now_ms: int, *, after: int) -> int | None:
    """Return the time step of a code that is at most one step off and later than `after`; otherwise None."""
    generator, current, given = _generator(key), now_ms // 1000 // STEP_S, "".join(code.split()).encode()
    steps = [step for step in (current + 1, current, current - 1) if step > after]
    return next((step for step in steps if hmac.compare_digest(generator.generate(step * STEP_S), given)), None)


def _generator(key: str) -> TOTP:
    if not re.fullmatch(r"[A-Z2-7]{32}", key):
        raise UsageError("the authenticator key must be 32 base32 characters")
    return TOTP(base64.b32decode(key), 6, SHA1(), STEP_S)  # noqa: S303 (HMAC-SHA-1 is sound, and what the apps use)
