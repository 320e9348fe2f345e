"""Hashes passwords with Argon2id in a worker thread. Callers hold a turn of `Gate`, which bounds the memory."""

from __future__ import annotations

import unicodedata

import trio
from nacl.exceptions import InvalidkeyError
from nacl.pwhash import argon2id

from mesh.errors import UsageError

PASSES = 3
MEMORY_BYTES = 32 << 20
LENGTH_MIN = 12
LENGTH_MAX = 256


def check_new(password: str, name: str) -> None:
    if not LENGTH_MIN <= len(password) <= LENGTH_MAX:
        raise UsageError(f"a password must have {LENGTH_MIN} to {LENGTH_MAX} characters", code="auth.weak-password")
    if len(set(password.lower().replace(name, ""))) < 4:
        why = "it is little more than the user name or a repeated character"
        raise UsageError("this password is too easy to guess", why=why, code="auth.weak-password")


async def hash_password(password: str) -> str:
    return (await trio.to_thread.run_sync(argon2id.str, _encoded(password), PASSES, MEMORY_BYTES)).decode()


async def matches(password_hash: str, password: str) -> bool:
    """Check a password. Without a hash, do the same work, so that the time does not reveal which users exist."""
    if not password_hash:
        await hash_password(password)
        return False
    try:
        return await trio.to_thread.run_sync(argon2id.verify, password_hash.encode(), _encoded(password))
    except InvalidkeyError:
        return False


def _encoded(password: str) -> bytes:
    """Normalize, because keyboards compose accented letters in different ways (NIST SP 800-63B §5.1.1.2)."""
    return unicodedata.normalize("NFKC", password).encode()
