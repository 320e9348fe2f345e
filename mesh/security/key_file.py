"""Passphrase encryption of a node's key file. The decrypted key exists only in memory.

Without a passphrase the file is plain text with mode 0600, so that the node can restart unattended. With one, it holds
a format marker, an Argon2id salt and the PEM text encrypted with XSalsa20-Poly1305, all in base64.

OpenSSL loads a certificate and key only from a path. The decrypted text is therefore put into an anonymous in-memory
file (memfd) of this process, which is opened through /proc and never written to disk.
"""

from __future__ import annotations

import base64
import os
import secrets
import textwrap
from pathlib import Path

from mesh.errors import DamagedError, RefusedError
from mesh.loop.linux_calls import memory_file

BEGIN = "-----BEGIN FREECLOUD SEALED KEY-----"
END = "-----END FREECLOUD SEALED KEY-----"
_MAGIC = b"fck1"
SALT_BYTES = 16
OPERATIONS = 3
MEMORY_BYTES = 32 * 1024 * 1024
"""The memory cost of Argon2id. With three passes it takes 0.1 s at each start, and it fits on a small host."""

PASSPHRASE_BYTES_MAX = 4096


def is_encrypted(text: str) -> bool:
    return text.startswith(BEGIN)


def encrypt(text: str, passphrase: bytes) -> str:
    """Encrypt the key file's text with a passphrase."""
    from nacl.secret import SecretBox

    salt = secrets.token_bytes(SALT_BYTES)
    ciphertext = SecretBox(_key(passphrase, salt)).encrypt(text.encode("ascii"))
    body = base64.b64encode(_MAGIC + salt + bytes(ciphertext)).decode()
    return "\n".join([BEGIN, *textwrap.wrap(body, 64), END, ""])


def decrypt(text: str, passphrase: bytes, path: Path) -> str:
    """Decrypt the key file's text with a passphrase.

    Raises:
        RefusedError: The passphrase is missing or wrong.
        DamagedError: The file is malformed.
    """
    from nacl.exceptions import CryptoError
    from nacl.secret import SecretBox

    if not passphrase:
        raise RefusedError(
            f"{path} is protected by a passphrase",
            why="no passphrase was given",
            hint="set FREECLOUD_PASSPHRASE_FILE, or the systemd credential freecloud-passphrase",
            code="key.passphrase",
        )
    try:
        raw = base64.b64decode("".join(text.removeprefix(BEGIN).removesuffix(END + "\n").split()), validate=True)
    except ValueError as error:
        raise DamagedError(f"{path} is not a valid key file", why=str(error)) from error
    if not raw.startswith(_MAGIC):
        raise DamagedError(f"{path} is not a valid key file", why="unknown format")
    salt, ciphertext = raw[len(_MAGIC) :][:SALT_BYTES], raw[len(_MAGIC) + SALT_BYTES :]
    try:
        return SecretBox(_key(passphrase, salt)).decrypt(ciphertext).decode("ascii")
    except (CryptoError, ValueError, TypeError) as error:
        raise RefusedError(
            f"cannot decrypt {path}",
            why="the passphrase is wrong, or the file was modified",
            hint="check FREECLOUD_PASSPHRASE_FILE, or restore the file from a backup",
            code="key.passphrase",
        ) from error


def in_memory(text: str) -> Path:
    """Put text into an anonymous in-memory file, and return a path that is valid only within this process."""
    descriptor = memory_file("freecloud-key")
    rest = text.encode("ascii")
    while rest:
        rest = rest[os.write(descriptor, rest) :]
    return Path(f"/proc/self/fd/{descriptor}")


def _key(passphrase: bytes, salt: bytes) -> bytes:
    from nacl.pwhash import argon2id

    return argon2id.kdf(32, passphrase, salt, opslimit=OPERATIONS, memlimit=MEMORY_BYTES)
