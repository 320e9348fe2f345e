"""What a relay changes in a session's bytes while the primary accepts no writes."""

import pytest

from query.attached.stalls import drop_read_write, explain_errors, parse_stall, stall_words
from query.errors import SqlError
from query.pgwire import replies
from query.pgwire.framing import HEAD

READ_ONLY = replies.error_response(SqlError("25006", "cannot execute INSERT", detail="More"))


def message(kind: str, body: bytes) -> bytes:
    return HEAD.pack(ord(kind), 4 + len(body)) + body


def query(text: str) -> bytes:
    return message("Q", text.encode() + b"\0")


def test_the_reason_is_added_to_the_message_of_a_refused_write():
    what = "cannot execute INSERT (PostgreSQL accepts no writes, because why; see `freecloud db postgres status`)"
    explained = replies.error_response(SqlError("25006", what, detail="More"))
    ready = message("Z", b"I")
    assert explain_errors(b"rest" + READ_ONLY + ready, 4, "why") == b"rest" + explained + ready


@pytest.mark.parametrize(
    ("answer", "start"),
    [
        (replies.error_response(SqlError("23505", "duplicate key")), 0),
        (message("D", READ_ONLY), 0),
        (READ_ONLY, len(READ_ONLY) + 10),
        (READ_ONLY[:-3], 0),
    ],
    ids=["another error", "a row", "the middle of a row", "an incomplete error"],
)
def test_other_bytes_are_forwarded_as_they_are(answer, start):
    assert explain_errors(answer, start, "why") == answer


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("BEGIN READ WRITE", "BEGIN"),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE READ WRITE", "BEGIN ISOLATION LEVEL SERIALIZABLE"),
        (
            "start transaction isolation level serializable, read write;",
            "start transaction isolation level serializable ;",
        ),
        ("begin read write deferrable", "begin deferrable"),
    ],
)
def test_a_transaction_cannot_begin_as_read_write(text, words):
    changed = drop_read_write(query(text))
    assert changed[: HEAD.size] == query(text)[: HEAD.size]
    assert changed[HEAD.size : -1].decode().split() == words.split()


@pytest.mark.parametrize(
    "request_bytes",
    [
        query("BEGIN READ ONLY"),
        query("BEGIN READ WRITE, DEFERRABLE"),
        query("BEGIN; SELECT 'BEGIN READ WRITE'"),
        b"Q\0\0\0\x63BEGIN READ WRITE\0",
    ],
)
def test_other_requests_are_forwarded_as_they_are(request_bytes):
    assert drop_read_write(request_bytes) == request_bytes


@pytest.mark.parametrize("stall", [("", ()), ("no replica answers", ()), ("no replica answers", (7, 4242))])
def test_a_stall_survives_the_socket(stall):
    assert parse_stall(stall_words(*stall)) == stall
