"""Chunks: what is sealed comes back, equal contents have equal names, and nothing altered ever opens."""

from __future__ import annotations

import random
from dataclasses import replace
from types import SimpleNamespace

import pytest
from blake3 import blake3
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from hypothesis import given, settings
from hypothesis import strategies as st

from mesh.errors import DamagedError, UpgradeNeeded
from storage.chunks import chunks
from storage.chunks.chunks import (
    BLOCK_BYTES,
    CHUNK_BYTES,
    CIPHERTEXT_BYTES_MAX,
    OVERHEAD_BYTES,
    ChunkCipher,
    ChunkCutter,
    name_of,
)
from tests.tiers import sized

BUCKET = ChunkCipher(bytes(range(32)))
OTHER_BUCKET = ChunkCipher(bytes(range(1, 33)))

noise = st.builds(lambda seed, size: random.Random(seed).randbytes(size), st.integers(0, 99), st.integers(0, 70_000))
text = st.builds(lambda word, count: word * count, st.binary(min_size=1, max_size=40), st.integers(0, 2_000))
contents = st.one_of(st.binary(max_size=100), noise, text, st.builds(lambda one, two: one + two, noise, text))


@given(contents)
@settings(max_examples=sized(50, full=150), deadline=None)
def test_what_is_sealed_opens_and_is_named_by_its_ciphertext(content: bytes) -> None:
    encrypted = BUCKET.encrypt(content)
    assert BUCKET.decrypt(encrypted.ref, encrypted.ciphertext) == content
    assert encrypted.ref.name == name_of(encrypted.ciphertext) == blake3(encrypted.ciphertext).digest()
    assert encrypted.ref.tag == BUCKET.tag_of(content)
    assert (encrypted.ref.size_bytes, encrypted.ref.stored_bytes) == (len(content), len(encrypted.ciphertext))


@given(contents, contents)
@settings(max_examples=sized(30, full=100), deadline=None)
def test_equal_contents_have_equal_names_in_one_bucket_and_in_no_two(one: bytes, two: bytes) -> None:
    assert (BUCKET.encrypt(one).ref == BUCKET.encrypt(two).ref) == (one == two)
    assert BUCKET.encrypt(one) == ChunkCipher(bytes(range(32))).encrypt(one)
    there = OTHER_BUCKET.encrypt(one).ref
    assert there.name != BUCKET.encrypt(one).ref.name
    assert there.tag != BUCKET.encrypt(one).ref.tag


@given(contents)
@settings(max_examples=sized(15, full=50), deadline=None)
def test_another_buckets_key_opens_nothing(content: bytes) -> None:
    encrypted = BUCKET.encrypt(content)
    with pytest.raises(DamagedError):
        OTHER_BUCKET.decrypt(encrypted.ref, encrypted.ciphertext)


@pytest.mark.parametrize("content", [b"", b"short", b"a longer text. " * 90, random.Random(1).randbytes(700)])
def test_every_flipped_bit_is_noticed(content: bytes) -> None:
    encrypted = BUCKET.encrypt(content)
    for bit in range(8 * min(len(encrypted.ciphertext), 600)):
        altered = bytearray(encrypted.ciphertext)
        altered[-1 - bit // 8 if bit % 2 else bit // 8] ^= 1 << bit % 8
        with pytest.raises(DamagedError):
            BUCKET.decrypt(encrypted.ref, bytes(altered))


def test_what_is_too_short_too_long_or_another_chunk_is_noticed() -> None:
    encrypted, other = BUCKET.encrypt(b"one"), BUCKET.encrypt(b"two")
    for wrong in (b"", encrypted.ciphertext[:-1], encrypted.ciphertext + b"\0", other.ciphertext):
        with pytest.raises(DamagedError):
            BUCKET.decrypt(encrypted.ref, wrong)
    with pytest.raises(DamagedError):
        BUCKET.decrypt(replace(encrypted.ref, size_bytes=4), encrypted.ciphertext)
    with pytest.raises(DamagedError):
        BUCKET.decrypt(replace(encrypted.ref, stored_bytes=0), b"")


def test_what_repeats_takes_less_room_and_what_does_not_takes_no_more() -> None:
    assert BUCKET.encrypt(b"GET /index.html 200\n" * 50_000).ref.stored_bytes <= 2 * BLOCK_BYTES
    full = BUCKET.encrypt(random.Random(2).randbytes(CHUNK_BYTES))
    assert full.ref.stored_bytes == CIPHERTEXT_BYTES_MAX == CHUNK_BYTES + OVERHEAD_BYTES


@given(st.integers(0, CHUNK_BYTES))
@settings(max_examples=sized(10, full=30), deadline=None)
def test_lengths_tell_only_blocks(size: int) -> None:
    stored_bytes = BUCKET.encrypt(random.Random(3).randbytes(size)).ref.stored_bytes
    assert stored_bytes % BLOCK_BYTES == 0 or stored_bytes == CIPHERTEXT_BYTES_MAX
    assert 0 <= stored_bytes - size - OVERHEAD_BYTES < BLOCK_BYTES


def test_two_ways_to_pack_one_content_never_share_a_nonce(monkeypatch: pytest.MonkeyPatch) -> None:
    """They do share a key, and with the nonce too, both would be as good as told."""
    content = b"".join(b"line %d of a log\n" % number for number in range(9_000))
    first = BUCKET.encrypt(content)
    monkeypatch.setattr(chunks, "_LEVEL", 7)  # as good as another release of zstd
    second = BUCKET.encrypt(content)
    monkeypatch.setattr(chunks, "_RATIO_MAX", 0)
    third = BUCKET.encrypt(content)
    assert first.ref.tag == second.ref.tag == third.ref.tag
    assert len({encrypted.ciphertext[:12] for encrypted in (first, second, third)}) == 3
    for encrypted in (first, second, third):
        assert BUCKET.decrypt(encrypted.ref, encrypted.ciphertext) == content


def _sealed_by_hand(content: bytes, packed: bytes) -> bytes:
    """What somebody with the bucket's key could have made, well or badly."""
    key = blake3(BUCKET.tag_of(content), key=BUCKET._encryption_key).digest()
    return bytes(12) + AESGCM(key).encrypt(bytes(12), packed, None)


def test_a_frame_that_would_expand_beyond_its_chunk_is_never_expanded() -> None:
    import zstandard

    content = b"x" * 1000
    bomb = zstandard.ZstdCompressor().compress(bytes(1 << 30))
    unsaid = zstandard.ZstdCompressor(write_content_size=False).compress(content)
    for frame in (bomb, unsaid, b"no frame at all", b""):
        ciphertext = _sealed_by_hand(content, b"\x01" + len(frame).to_bytes(4, "little") + frame)
        ref = replace(BUCKET.encrypt(content).ref, stored_bytes=len(ciphertext))
        with pytest.raises(DamagedError):
            BUCKET.decrypt(ref, ciphertext)


def test_a_packing_of_a_newer_program_asks_for_an_upgrade() -> None:
    ciphertext = _sealed_by_hand(b"new", b"\x02\x03\0\0\0new")
    with pytest.raises(UpgradeNeeded):
        BUCKET.decrypt(replace(BUCKET.encrypt(b"new").ref, stored_bytes=len(ciphertext)), ciphertext)


def test_what_was_altered_before_it_was_packed_is_noticed() -> None:
    """Memory rots too: the tag was taken of one content, and another one was packed."""
    import zstandard

    frame = zstandard.ZstdCompressor().compress(b"gold")
    ciphertext = _sealed_by_hand(b"good", b"\x01" + len(frame).to_bytes(4, "little") + frame)
    with pytest.raises(DamagedError):
        BUCKET.decrypt(replace(BUCKET.encrypt(b"good").ref, stored_bytes=len(ciphertext)), ciphertext)


def test_a_tag_is_taken_of_the_bytes_that_are_sealed(monkeypatch: pytest.MonkeyPatch) -> None:
    """What memory alters on the way there is what the object is from then on, for its tag and for every reader."""
    content, room = bytearray(b"good"), chunks._packing_buffer

    def altering(size_bytes: int) -> memoryview:
        content[:] = b"gold"
        return room.of(size_bytes)

    monkeypatch.setattr(chunks, "_packing_buffer", SimpleNamespace(of=altering))
    encrypted = BUCKET.encrypt(content)
    assert encrypted.ref.tag == BUCKET.tag_of(b"gold")


@given(st.lists(st.integers(0, 3 * CHUNK_BYTES), max_size=5), st.integers(0, 99))
@settings(max_examples=sized(10, full=40), deadline=None)
def test_a_stream_is_cut_into_whole_chunks_and_a_rest(sizes: list[int], seed: int) -> None:
    rng = random.Random(seed)
    pieces = [rng.randbytes(size) for size in sizes]
    cutter = ChunkCutter()
    whole = [chunk for piece in pieces for chunk in cutter.add(piece)]
    rest = cutter.finish()
    assert all(len(chunk) == CHUNK_BYTES for chunk in whole)
    assert len(rest) < CHUNK_BYTES
    assert b"".join([*whole, rest]) == b"".join(pieces)
    assert cutter.finish() == b""
