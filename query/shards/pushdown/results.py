"""Keep the result rows of pushed-down subqueries as msgpack, which takes a tenth of the memory of Python objects."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from io import BytesIO

import msgpack

from query.context import interrupts
from query.prepared import Row
from query.shards.pushdown.partial_aggregates import NotPushable

RESULT_BYTES_MAX = 16 * 1024 * 1024
"""The limit for the rows of one holder, and for those of all holders together."""


def too_large() -> NotPushable:
    return NotPushable(f"the partial results are larger than {RESULT_BYTES_MAX} bytes")


def packed(rows: Iterable[Row]) -> bytes:
    """Pack the rows one after another. Raises `NotPushable` if they exceed the limit."""
    pack, result, limit = msgpack.Packer().pack, bytearray(), RESULT_BYTES_MAX
    for row in interrupts.checked(rows):
        result += pack(row)
        if len(result) > limit:
            raise too_large()
    return bytes(result)


def unpacked(results: Iterable[bytes]) -> Iterator[Row]:
    for result in results:
        yield from msgpack.Unpacker(BytesIO(result), use_list=False)
