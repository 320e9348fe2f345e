"""Splits files into chunks, and compresses, encrypts and names each chunk.

    plaintext ── keyed hash ──▶ tag ── keyed hash ──▶ chunk key
        └── zstd, if it shrinks ──▶ AES-256-GCM ──▶ ciphertext ── BLAKE3 ──▶ name

A node without the key can verify a ciphertext against its name, but learns neither its content nor whether two buckets
hold the same data. Under one bucket key, equal contents have equal tags, so chunks are deduplicated within a bucket.

The layout of a ciphertext, with sizes in bytes:

    nonce 12 | encrypted: packing 1, payload length 4, the plaintext or a zstd frame, zeroes | GCM tag 16

The zeroes pad it to whole file system blocks, which costs no space and reveals less about the compressed size. Two
kinds of chunk are not padded: a full incompressible chunk, which has nothing to hide, and a chunk stored inline in the
object index, whose readers may know every length.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from typing import TYPE_CHECKING

from blake3 import blake3

from mesh.dataclass import dataclass
from mesh.errors import DamagedError, UpgradeNeeded
from mesh.security import aes
from storage.chunks.buffers import ChunkBuffer, SmallCompressor

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

CHUNK_BYTES = 1024 * 1024
"""The plaintext size of a chunk. Garage and Ceph's gateway use 1 and 4 MiB; more would make range reads costly."""

KEY_BYTES = 32
NAME_BYTES = 32
TAG_BYTES = 32
BLOCK_BYTES = 4096

_NONCE_BYTES = 12
_HEADER = struct.Struct("<BI")
_GCM_TAG_BYTES = 16
OVERHEAD_BYTES = _NONCE_BYTES + _HEADER.size + _GCM_TAG_BYTES
CIPHERTEXT_BYTES_MAX = CHUNK_BYTES + OVERHEAD_BYTES
"""The largest ciphertext. It fits in a bulk message between members."""

_packing_buffer, _ciphertext_buffer = ChunkBuffer(), ChunkBuffer()
_small = SmallCompressor()

_LEVEL = 1
"""The zstd level. Level 3 takes five times as long and saves only about 5% more."""

_SAMPLE_BYTES = 4096
_RATIO_MAX = 15 / 16
"""The ratio that compression must reach. A smaller saving is not worth each reader's time to decompress."""


Plain = bytes | memoryview
"""A chunk's immutable plaintext. It may be a view, because slicing the header off a MiB of bytes would copy it."""


class Packing(IntEnum):
    """Whether a chunk's plaintext is compressed before encryption. Stored in one byte: never renumber."""

    PLAIN = 0
    ZSTD = 1


@dataclass(frozen=True, slots=True)
class ChunkRef:
    """The object index's reference to a chunk: enough to locate it, decrypt it and detect duplicates."""

    name: bytes  # BLAKE3 of the ciphertext
    tag: bytes  # keyed hash of the plaintext; shown only to readers of the bucket
    size_bytes: int  # of the plaintext
    stored_bytes: int  # of the ciphertext


@dataclass(frozen=True, slots=True)
class EncryptedChunk:
    ref: ChunkRef
    ciphertext: bytes


class ChunkCipher:
    """Encrypts and decrypts the chunks of one bucket. Stateless and thread-safe.

    Equal contents get equal names only under the same zstd release, because another release may compress them
    differently. To test contents for equality, compare tags and never names.

    Args:
        key: The bucket's key, 32 bytes.
    """

    def __init__(self, key: bytes) -> None:
        assert len(key) == KEY_BYTES
        # Three keys, each for one purpose: with one key for all, a chunk whose plaintext is the tag of another one
        # would have that one's key as its tag.
        self._tag_key = _derived(key, "freecloud storage v1: tag of a chunk")
        self._encryption_key = _derived(key, "freecloud storage v1: key of a chunk")
        self._nonce_key = _derived(key, "freecloud storage v1: nonce of a chunk")

    def tag_of(self, plaintext: bytes | memoryview) -> bytes:
        """Return the keyed hash of a plaintext, which identifies equal contents in a bucket before encryption."""
        return blake3(plaintext, key=self._tag_key).digest()

    def encrypt(self, plaintext: bytes, *, block_bytes: int = BLOCK_BYTES) -> EncryptedChunk:
        """Compress, encrypt and name a chunk.

        Args:
            plaintext: At most `CHUNK_BYTES`.
            block_bytes: The ciphertext is padded to a multiple of this.
        """
        assert len(plaintext) <= CHUNK_BYTES
        frame = _compressed(plaintext)
        packing, body = (Packing.PLAIN, plaintext) if frame is None else (Packing.ZSTD, frame)
        stored_bytes = _padded_bytes(OVERHEAD_BYTES + len(body), block_bytes)
        packed = _packing_buffer.of(stored_bytes - _NONCE_BYTES - _GCM_TAG_BYTES)
        end = _HEADER.size + len(body)
        _HEADER.pack_into(packed, 0, packing, len(body))
        packed[_HEADER.size : end] = body
        packed[end:] = bytes(len(packed) - end)
        # Hash the very bytes that are encrypted, so that a reader of an uncompressed chunk need not check the tag.
        tag = self.tag_of(packed[_HEADER.size : end] if frame is None else plaintext)
        # The key belongs to this content alone, so any nonce would do, if a content were always packed alike. It is
        # not: another release of zstd makes other bytes of it, and two texts under one key and one nonce give both
        # away. So the nonce is a keyed hash of what is encrypted (as in SIV); for a plain one the tag already is that.
        # There is nothing to bind as associated data: bucket, content and purpose are all in the key.
        nonce = blake3(bytes((packing,)) + (frame or tag), key=self._nonce_key).digest(length=_NONCE_BYTES)
        view = _ciphertext_buffer.of(stored_bytes)
        view[:_NONCE_BYTES] = nonce
        self._cipher(tag).encrypt_into(nonce, packed, None, view[_NONCE_BYTES:])
        ciphertext = bytes(view)
        return EncryptedChunk(ChunkRef(name_of(ciphertext), tag, len(plaintext), stored_bytes), ciphertext)

    def decrypt(self, ref: ChunkRef, ciphertext: bytes | bytearray) -> Plain:
        """Decrypt a chunk, and verify that it is the plaintext that `ref` identifies.

        The name is not checked here: the fetch did that, and GCM and the tag prove more.

        Raises:
            DamagedError: The ciphertext was altered, or was encrypted with another key.
            UpgradeNeeded: A newer version compressed the chunk.
        """
        if len(ciphertext) != ref.stored_bytes or len(ciphertext) < OVERHEAD_BYTES or ref.size_bytes > CHUNK_BYTES:
            raise damaged(ref.name, f"it has {len(ciphertext)} bytes")
        view = memoryview(ciphertext)
        buffer = bytearray(len(view) - _NONCE_BYTES - _GCM_TAG_BYTES)
        try:
            self._cipher(ref.tag).decrypt_into(view[:_NONCE_BYTES], view[_NONCE_BYTES:], None, buffer)
        except aes.invalid_tag() as error:
            raise damaged(ref.name, "decryption failed") from error
        packed = memoryview(buffer).toreadonly()
        packing, length = _HEADER.unpack_from(packed)
        body = packed[_HEADER.size : _HEADER.size + length]
        if packing == Packing.PLAIN:
            if length != ref.size_bytes:
                raise damaged(ref.name, "its contents do not match its name")
            return body  # GCM has authenticated them, under a key that belongs to these bytes alone
        if packing == Packing.ZSTD:
            plaintext = _decompressed(ref, body)
        else:
            raise UpgradeNeeded(
                f"chunk {ref.name.hex()} was compressed by a newer version of freecloud", hint="upgrade this node"
            )
        # This detects corruption in the uploading node's memory between hashing and compression.
        if len(plaintext) != ref.size_bytes or self.tag_of(plaintext) != ref.tag:
            raise damaged(ref.name, "its contents do not match its name")
        return plaintext

    def _cipher(self, tag: bytes) -> AESGCM:
        return aes.gcm(blake3(tag, key=self._encryption_key).digest())


class ChunkCutter:
    """Splits a stream of arbitrary writes into chunks.

    It holds less than one chunk between two calls.
    """

    def __init__(self) -> None:
        self._buffers: list[memoryview] = []
        self._held_bytes = 0

    def add(self, data: bytes) -> list[bytes]:
        """Return the chunks that these bytes complete, in order."""
        chunks: list[bytes] = []
        rest = memoryview(data)
        while self._held_bytes + len(rest) >= CHUNK_BYTES:
            missing_bytes = CHUNK_BYTES - self._held_bytes
            self._hold(rest[:missing_bytes])
            rest = rest[missing_bytes:]
            chunks.append(self.finish())
        self._hold(rest)
        return chunks

    def finish(self) -> bytes:
        """Return the remaining bytes as the last, shorter chunk, which may be empty."""
        if len(self._buffers) == 1 and type(whole := self._buffers[0].obj) is bytes and len(whole) == self._held_bytes:
            chunk = whole  # avoids a copy
        else:
            chunk = b"".join(self._buffers)
        self._buffers.clear()
        self._held_bytes = 0
        return chunk

    def _hold(self, data: memoryview) -> None:
        if data:
            self._buffers.append(data)
            self._held_bytes += len(data)


def name_of(ciphertext: bytes | bytearray) -> bytes:
    """Return the name of an encrypted chunk. This needs no key."""
    return blake3(ciphertext).digest()


def damaged(name: bytes, why: str) -> DamagedError:
    """Return the error for a corrupt copy of a chunk. Another copy may be intact."""
    return DamagedError(f"chunk {name.hex()} is damaged", why=why, code="damaged.chunk")


def misnamed(name: bytes) -> DamagedError:
    """Return the error for bytes whose hash differs from the name under which they are to be stored."""
    return damaged(name, "its checksum does not match")


def _derived(key: bytes, purpose: str) -> bytes:
    return blake3(key, derive_key_context=purpose).digest()


def _padded_bytes(size_bytes: int, block_bytes: int) -> int:
    """Round up to whole blocks, but not beyond the size of a full incompressible chunk."""
    return min(-(-size_bytes // block_bytes) * block_bytes, CIPHERTEXT_BYTES_MAX)


def _compressed(plaintext: bytes) -> bytes | None:
    """Return a zstd frame, or None if the saving is too small, as for images, videos and archives."""
    import zstandard  # imported late, so that a node without files does not load it

    if _small.compressor is None:
        _small.compressor = zstandard.ZstdCompressor(level=_LEVEL, write_content_size=True)
    compressor = _small.compressor
    if len(plaintext) > 4 * _SAMPLE_BYTES:
        # Samples from the start, middle and end predict the ratio in a hundredth of the time.
        last = len(plaintext) - _SAMPLE_BYTES
        sample = b"".join(plaintext[start : start + _SAMPLE_BYTES] for start in (0, last // 2, last))
        if len(compressor.compress(sample)) > len(sample) * _RATIO_MAX:
            return None
        compressor = zstandard.ZstdCompressor(level=_LEVEL, write_content_size=True)
    frame = compressor.compress(plaintext)
    return frame if len(frame) <= len(plaintext) * _RATIO_MAX else None


def _decompressed(ref: ChunkRef, frame: memoryview) -> bytes:
    import zstandard

    # The decompressor allocates the size that the frame declares, so that size is checked first.
    try:
        if zstandard.frame_content_size(frame) != ref.size_bytes:
            raise damaged(ref.name, "its decompressed size is wrong")
        return zstandard.ZstdDecompressor().decompress(frame, max_output_size=ref.size_bytes)
    except zstandard.ZstdError as error:
        raise damaged(ref.name, "decompression failed") from error
