"""Messages are the same however their bytes are cut, and what is only announced takes no memory."""

from __future__ import annotations

import tracemalloc
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from query.errors import SqlError
from query.pgwire.framing import FatalError, MessageReader
from query.pgwire.messages import read_message
from query.pgwire.replies import message

LENGTHS = {ord("Q"): 1_000, ord("S"): 4}


def reader() -> MessageReader:
    return MessageReader(LENGTHS)


@given(
    st.lists(st.tuples(st.sampled_from(b"QS"), st.binary(max_size=4))),
    st.lists(st.integers(min_value=0, max_value=200)),
)
def test_messages_are_the_same_however_they_are_cut(said: list[tuple[int, bytes]], cuts: list[int]) -> None:
    raw = b"".join(message(bytes([kind]), body) for kind, body in said)
    edges = sorted({0, len(raw), *(cut for cut in cuts if cut < len(raw))})
    cut_reader, found = reader(), []
    for begin, end in pairwise(edges):
        cut_reader.receive(raw[begin:end])
        while (each := cut_reader.next()) is not None:
            found.append(each)
    assert found == said
    assert cut_reader.is_empty


def test_bytes_that_come_before_the_last_ones_were_read_are_kept() -> None:
    patient = reader()
    for piece in (message(b"Q", b"a") + b"Q\0", b"\0\0\5b", message(b"S", b"")):
        patient.receive(piece)
    assert [patient.next(), patient.next(), patient.next(), patient.next()] == [(81, b"a"), (81, b"b"), (83, b""), None]


@pytest.mark.parametrize("head", [b"Q\0\0\0\3", b"Q\xff\xff\xff\xff", b"Q\0\0\3\xed", b"S\0\0\0\x09", b"?\0\0\0\4"])
def test_a_message_that_cannot_be_is_refused_by_its_head(head: bytes) -> None:
    refusing = reader()
    refusing.receive(head)
    with pytest.raises(FatalError):
        refusing.next()


def test_what_is_announced_takes_no_memory() -> None:
    waiting = MessageReader({ord("Q"): 1 << 30})
    tracemalloc.start()
    waiting.receive(b"Q\x3f\xff\xff\xff" + bytes(1_000))
    assert waiting.next() is None
    assert tracemalloc.get_traced_memory()[1] < 20_000
    tracemalloc.stop()


@given(st.sampled_from(b"QPBDECHSdcfFpX"), st.binary(max_size=60))
def test_any_body_is_a_message_or_an_sql_error(kind: int, body: bytes) -> None:
    try:
        read_message(kind, body)
    except SqlError as error:
        assert error.sqlstate in ("08P01", "22021", "22023")


def test_a_long_message_is_not_copied_for_each_of_its_pieces() -> None:
    body, piece = bytes(4_000_000), 1_000
    raw, long = message(b"D", body), MessageReader({ord("D"): len(body)})
    long.receive(raw[: -3 * piece])
    assert long.next() is None
    tracemalloc.start()
    try:
        for at in (-3 * piece, -2 * piece):
            assert long.next() is None
            long.receive(raw[at : at + piece])
        assert tracemalloc.get_traced_memory()[1] < 1.5 * len(body)  # the buffer may grow once
    finally:
        tracemalloc.stop()
    long.receive(raw[-piece:])
    assert long.next() == (ord("D"), body)
