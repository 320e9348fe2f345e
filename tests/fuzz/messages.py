"""Every message of every codec for the fuzzer: those of each method, of a joiner, of the ledger, of the disks."""

from __future__ import annotations

import copy
import random
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import msgpack

from mesh.errors import ProtocolError, UpgradeNeeded
from mesh.versioned import Codec
from storage.replication.chunk_calls import CHUNKS, ChunkNames
from tests.tools.declared import codecs
from tests.tools.examples import example_of

ODD: tuple[Any, ...] = (None, True, 0, -1, 2**64 - 1, 0.5, "", "x" * 200, b"", b"x" * 32, [], [[]], [None] * 3)
"""Something of each type, to stand where it may not."""

WORDS = (b"\x92", b"\xc0", b"\xdd\xff\xff\xff\xff", b"\xdb\0\1\0\0", b"\xcb\x7f\xf8\0\0\0\0\0\0", b"\x91" * 40)

CLASSES = tuple((codec, cls) for codec in codecs() for cls in codec.classes())
EXAMPLES = tuple(codec.encode(example_of(cls, codec)) for codec, cls in CLASSES)
MANY_LISTS = msgpack.packb([CHUNKS.kind_of(ChunkNames(())), 1, [[[]] * 4096] * 5])


def _kind_in(raw: bytes) -> bytes:
    """What stands where a message has its kind, as a short string of msgpack's."""
    return raw[2 : 2 + (raw[1] & 0x1F)] if len(raw) > 1 else b""


def _readers() -> dict[bytes, list[tuple[Codec, type]]]:
    found = defaultdict(list)
    for reader, example in zip(CLASSES, EXAMPLES, strict=True):
        found[_kind_in(example)].append(reader)
    return dict(found)


READERS = _readers()


def messages(raw: bytes) -> None:
    """To each codec that knows its kind, or else to some codec: as any message, and as the one that is awaited.

    Both come to the same, and what is accepted can be written and read again.
    """
    for codec, cls in READERS.get(_kind_in(raw)) or (CLASSES[len(raw) % len(CLASSES)],):
        message, awaited = _read(codec, raw, None), _read(codec, raw, cls)
        assert (awaited is not None) == (type(message) is cls)
        if awaited is not None:
            written = codec.encode(message)
            assert written == raw or codec.encode(codec.decode(written)) == written
            assert type(_read(codec, raw, codec.classes()[0])) in (codec.classes()[0], type(None))


def _read(codec: Codec, raw: bytes, expected: type | None) -> object:
    try:
        return codec.decode(raw, expected)
    except ProtocolError, UpgradeNeeded:
        return None


def places_in(tree: list[Any]) -> Iterator[tuple[list[Any], int]]:
    """Each list in an unpacked message with each of its indexes; of a row of equal values the first."""
    for at, value in enumerate(tree):
        if not isinstance(value, list):
            yield tree, at
        elif not at or value != tree[at - 1]:
            yield tree, at
            yield from places_in(value)


def with_other_values(raw: bytes, rng: random.Random) -> bytes:
    """Still msgpack, which most changes of bytes are not: values are replaced, dropped, doubled, or one less."""
    with suppress(ValueError, TypeError, IndexError, RecursionError):  # it was no list before, or is too deep a one
        tree = list(msgpack.unpackb(raw))
        for _ in range(rng.randint(1, 2)):
            within, at = tree, min(rng.randrange(8), len(tree) - 1)
            while isinstance(within[at], list) and within[at] and rng.random() < 0.85:
                within, at = within[at], rng.randrange(len(within[at]))
            value = within[at]
            match rng.randrange(6):
                case 0:
                    del within[at]
                case 1:
                    within.insert(at, value)
                case 2:
                    within[at] = msgpack.unpackb(rng.choice(EXAMPLES))
                case 3 if isinstance(value, int):
                    within[at] = abs(value - 1)
                case _:
                    within[at] = copy.deepcopy(rng.choice(ODD))
        return bytes(msgpack.packb(tree))
    return raw
