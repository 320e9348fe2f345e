"""Encodes an object's list of chunks as packed references, with indirect lists for large objects.

A long list of references is itself stored as a chunk. An index record therefore stays small for any object size, and
locating a range in a 5 TiB object reads only two lists.

    WITHIN    a ref and its chunk, inline in the record
    depth 0   refs ─► chunks
    depth 1   refs ─► lists of 8,192 refs ─► chunks                  (8 GiB per list)
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence

from mesh.errors import DamagedError
from storage.chunks.chunks import CHUNK_BYTES, ChunkRef, EncryptedChunk

_REF = struct.Struct(">32s32sII")

INLINE_REFS_MAX = 64
"""The most references in an index record: 64 MiB of contents, and 4.5 KiB of memory on every node."""

LIST_REFS = 8192
"""The references in one list chunk. They do not fill it, so that each list covers a round number of bytes."""


INLINE_OBJECT_BYTES_MAX = 8 * 1024
"""The largest object that is stored inline in the index. Every trusted node then has a copy, but an upload needs one
write instead of two in sequence. Larger objects would cost more Raft time than they save.
"""


def pack_refs(refs: Sequence[ChunkRef]) -> bytes:
    """Encode references in 72 bytes each."""
    return b"".join([_REF.pack(ref.name, ref.tag, ref.size_bytes, ref.stored_bytes) for ref in refs])


def unpack_refs(packed: bytes) -> tuple[ChunkRef, ...]:
    """Decode the result of `pack_refs`.

    Raises:
        DamagedError: The list is truncated.
    """
    if len(packed) % _REF.size:
        raise DamagedError("an object's chunk list is truncated")
    return tuple([ChunkRef(*fields) for fields in _REF.iter_unpack(packed)])


def pack_chunk(encrypted: EncryptedChunk) -> bytes:
    """Encode a chunk with its reference, for an inline object."""
    return pack_refs([encrypted.ref]) + encrypted.ciphertext


def unpack_chunk(packed: bytes) -> EncryptedChunk:
    """Decode the result of `pack_chunk`. Raises DamagedError if it is truncated."""
    if len(packed) <= _REF.size:
        raise DamagedError("an inline object is truncated")
    (ref,) = unpack_refs(packed[: _REF.size])
    return EncryptedChunk(ref, packed[_REF.size :])


def span_bytes(depth: int) -> int:
    """Return how many bytes of an object one reference at this depth covers. The last one may cover fewer."""
    return CHUNK_BYTES * int(LIST_REFS**depth)


def refs_in_range(refs: Sequence[ChunkRef], depth: int, first: int, end: int) -> Iterator[tuple[ChunkRef, int, int]]:
    """Yield the references that a byte range needs.

    Args:
        first, end: The range, relative to the start of the data that `refs` cover; `end` is exclusive.

    Yields:
        A reference, and the part of the range that it covers, relative to its own start.
    """
    span = span_bytes(depth)
    positions = range(first // span, min(len(refs), -(-end // span))) if first < end else ()
    for position in positions:
        start = position * span
        yield refs[position], max(0, first - start), min(span, end - start)
