"""AES-GCM from `cryptography`, which is imported on first use.

The library takes 7 MB, and an idle node does without it: `LightGcm` leaves short messages to libsodium, which every
node has loaded for its signatures.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

from nacl.bindings import crypto_aead_aes256gcm_decrypt, crypto_aead_aes256gcm_encrypt
from nacl.exceptions import CryptoError, UnavailableError

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers import AEADEncryptionContext
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

TAG_BYTES = 16

SHORT_BYTES_MAX = 64 * 1024
"""A call of libsodium costs 3 µs more than one of `cryptography`, and its copies make long messages much slower."""


class LightGcm:
    """AES-256-GCM that loads `cryptography` only for a long message, or on a CPU without AES instructions.

    Both libraries produce the same bytes.
    """

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._loaded = None if _sodium_has_gcm() else gcm(key)

    def encrypt(self, nonce: bytes, plaintext: bytes, associated: bytes) -> bytes:
        if self._loaded is None and len(plaintext) <= SHORT_BYTES_MAX:
            return crypto_aead_aes256gcm_encrypt(bytes(plaintext), associated, nonce, self._key)
        return self._load().encrypt(nonce, plaintext, associated)

    def decrypt(self, nonce: bytes, ciphertext: bytes, associated: bytes) -> bytes:
        """Return the plaintext, or raise CryptoError if the message is not authentic."""
        if len(ciphertext) < TAG_BYTES:
            raise CryptoError("the message is shorter than its tag")
        if self._loaded is None and len(ciphertext) <= SHORT_BYTES_MAX + TAG_BYTES:
            return crypto_aead_aes256gcm_decrypt(bytes(ciphertext), bytes(associated), nonce, self._key)
        try:
            return self._load().decrypt(nonce, ciphertext, associated)
        except invalid_tag() as error:
            raise CryptoError("the message failed authentication") from error

    def _load(self) -> AESGCM:
        if self._loaded is None:
            self._loaded = gcm(self._key)
        return self._loaded


@cache
def _sodium_has_gcm() -> bool:
    try:
        crypto_aead_aes256gcm_encrypt(b"", None, bytes(12), bytes(32))
    except UnavailableError:
        return False
    return True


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
