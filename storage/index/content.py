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
"""In the record itself: 64 MiB of contents, 4.5 KiB of memory on every node."""

LIST_REFS = 8192
"""In one chunk of references, which is full of them but for a third: a round number of bytes each stands for."""


WITHIN_BYTES_MAX = 8 * 1024
"""Of an object that lies in the index. Every trusted node has that, but one write does instead of two, one after the
other; the next larger ones would take more of the ledger's time than they save."""


def pack_refs(refs: Sequence[ChunkRef]) -> bytes:
    """72 bytes each."""
    return b"".join([_REF.pack(ref.name, ref.tag, ref.size_bytes, ref.stored_bytes) for ref in refs])


def unpack_refs(packed: bytes) -> tuple[ChunkRef, ...]:
    """What `pack_refs` wrote.

    Raises:
        DamagedError: It is cut short.
    """
    if len(packed) % _REF.size:
        raise DamagedError("an object's chunk list is truncated")
    return tuple([ChunkRef(*fields) for fields in _REF.iter_unpack(packed)])


def pack_chunk(sealed: EncryptedChunk) -> bytes:
    """A chunk and what opens it, for a record that holds both."""
    return pack_refs([sealed.ref]) + sealed.ciphertext


def unpack_chunk(packed: bytes) -> EncryptedChunk:
    """What `pack_chunk` wrote. Raises DamagedError if it is cut short."""
    if len(packed) <= _REF.size:
        raise DamagedError("an inline object is truncated")
    (ref,) = unpack_refs(packed[: _REF.size])
    return EncryptedChunk(ref, packed[_REF.size :])


def reach_bytes(depth: int) -> int:
    """How much of an object one reference at this depth stands for; the last one may stand for less."""
    return CHUNK_BYTES * int(LIST_REFS**depth)


def within(refs: Sequence[ChunkRef], depth: int, first: int, end: int) -> Iterator[tuple[ChunkRef, int, int]]:
    """The references that a range needs.

    Args:
        first, end: Of the range, in bytes from the beginning of what `refs` stand for; `end` is not part of it.

    Yields:
        A reference, and the part of the range that lies in it, in bytes from its own beginning.
    """
    reach = reach_bytes(depth)
    places = range(first // reach, min(len(refs), -(-end // reach))) if first < end else ()
    for place in places:
        start = place * reach
        yield refs[place], max(0, first - start), min(reach, end - start)
