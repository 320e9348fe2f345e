"""`LightGcm` gives the bytes of `cryptography`, which wrote the stored data of earlier releases."""

from __future__ import annotations

import os

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from nacl.exceptions import CryptoError

from mesh.security import aes
from mesh.security.aes import SHORT_BYTES_MAX, TAG_BYTES, LightGcm

KEY, NONCE = bytes(range(32)), bytes(range(12))
SIZES = (0, 1, 200, SHORT_BYTES_MAX, SHORT_BYTES_MAX + 1)


@pytest.fixture(params=["this CPU", "one without AES"], autouse=True)
def cpu(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param != "this CPU":
        monkeypatch.setattr(aes, "_sodium_has_gcm", lambda: False)


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("associated", [b"", b"header"])
def test_both_libraries_agree(size: int, associated: bytes) -> None:
    plaintext = os.urandom(size)
    expected = AESGCM(KEY).encrypt(NONCE, plaintext, associated)
    assert LightGcm(KEY).encrypt(NONCE, plaintext, associated) == expected
    assert LightGcm(KEY).decrypt(NONCE, expected, associated) == plaintext


@pytest.mark.parametrize("size", SIZES)
def test_an_altered_message_is_refused(size: int) -> None:
    good = AESGCM(KEY).encrypt(NONCE, bytes(size), b"header")
    flipped = bytes([good[0] ^ 1]) + good[1:]
    for ciphertext, associated in ((flipped, b"header"), (good, b"other"), (good[: TAG_BYTES - 1], b"header")):
        with pytest.raises(CryptoError):
            LightGcm(KEY).decrypt(NONCE, ciphertext, associated)
