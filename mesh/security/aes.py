"""AES-GCM from `cryptography`, which is imported on first use.

The library takes 7 MB, and an untrusted node needs it only once it has an app or transfers files.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers import AEADEncryptionContext
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM


def gcm(key: bytes) -> AESGCM:
    """Return a cipher for whole messages."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    return AESGCM(key)


def gcm_encryptor(key: bytes, nonce: bytes) -> AEADEncryptionContext:
    """Return a context that encrypts one message in several steps."""
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

    return Cipher(algorithms.AES(key), modes.GCM(nonce)).encryptor()


def invalid_tag() -> type[Exception]:
    """Return the error of a failed decryption, for an `except` clause."""
    from cryptography.exceptions import InvalidTag

    return InvalidTag
