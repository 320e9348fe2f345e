"""The messages of member processes, which must stay readable across an upgrade."""

from __future__ import annotations

import msgpack
import pytest

from mesh.errors import ProtocolError
from scheduler.volumes.member import control, messages
from scheduler.volumes.member.commit_note import NAME, CommitNote
from scheduler.volumes.member.control import Duty, Failure, FollowerStatus, Status
from scheduler.volumes.store.frames import FrameId


def test_a_status_survives_unknown_and_missing_fields():
    status = Status(control.PRIMARY, "a", 7, 3, FrameId(3, 9), followers=(FollowerStatus("b", synced=9),))
    fields = control.unpack(control.pack(status=status))["status"]
    fields["later"] = fields["followers"][0]["later"] = 1
    del fields["damage"]
    assert control.read_status(fields) == status


def test_a_control_message_of_another_version_is_refused():
    assert control.read_duty(control.unpack(control.pack(duty=Duty(2, ("b",))))["duty"]) == Duty(2, ("b",))
    for packet in (msgpack.packb({"version": control.VERSION + 1}), b"\x01", b"\xc1"):
        with pytest.raises(Failure, match="control message"):
            control.unpack(packet)


def test_stream_messages_are_read_in_any_pieces_and_may_have_further_fields():
    sent = [messages.Append(4, b"frame"), messages.Ack(None, True, False, 1.5)]
    decoder, received = messages.Decoder(), []
    for byte in b"".join(map(messages.encode, sent)) + msgpack.packb((2, 8, "later")):
        decoder.feed(bytes([byte]))
        if (message := decoder.next_message()) is not None:
            received.append(message)
    assert received == [*sent, messages.Start(8)]


@pytest.mark.parametrize(
    "data",
    [b"\xc1", b"\x05", msgpack.packb((99,)), msgpack.packb((2,)), bytes(messages.BUFFER_BYTES_MAX + 1)],
    ids=["invalid", "number", "unknown kind", "missing field", "too large"],
)
def test_a_malformed_stream_is_an_error_of_the_protocol(data):
    decoder = messages.Decoder()
    with pytest.raises(ProtocolError):
        decoder.feed(data)
        decoder.next_message()


def test_a_missing_or_damaged_commit_note_reads_as_zero(tmp_path):
    note = CommitNote(tmp_path)
    assert note.read() == 0
    note.write(1234)
    assert note.read() == 1234
    (tmp_path / NAME).write_bytes(b"\x01" + (tmp_path / NAME).read_bytes()[1:])
    assert note.read() == 0
