"""Repeated messages and the keepalive of metered links."""

from __future__ import annotations

import pytest

from mesh.errors import ProtocolError
from mesh.link.framing import Frame, FrameKind
from mesh.link.keepalive import KeepAlive
from mesh.link.mux import Mux
from mesh.link.mux_events import UNRESPONSIVE_S, MuxConfig
from mesh.link.repeats import REPLAYED_S_MAX, TOPICS_MAX, Repeats
from mesh.peers.handshake import RELAYED_IDLE_S


def test_a_message_is_sent_once_and_replayed_until_it_changes_or_is_no_longer_offered() -> None:
    sender, receiver = Repeats(), Repeats()
    assert receiver.receive(0, sender.offer(0, 7, b"one", 1.0)) == b"one"
    assert sender.offer(1, 7, b"one", 1.0) is None
    assert [receiver.take_replays(now) for now in (0.5, 1, 1.5)] == [[], [b"one"], []]
    assert receiver.receive(2, sender.offer(2, 7, b"two", 1.0)) == b"two"
    assert (receiver.take_replays(3), sender.take_withdrawals(4)) == ([b"two"], [])
    (withdrawal,) = sender.take_withdrawals(sender.next_deadline())
    assert (receiver.receive(5, withdrawal), receiver.take_replays(99)) == (b"", [])


def test_both_ends_bound_the_topics_and_the_rate() -> None:
    sender, receiver = Repeats(), Repeats()
    for topic in range(TOPICS_MAX):
        receiver.receive(0, sender.offer(0, topic, b"x", 1.0))
    assert [sender.fits(*each) for each in ((0, b"x", 1), (99, b"x", 1), (0, b"x", 0), (0, bytes(1 << 14), 1))] == [
        True,
        *[False] * 3,
    ]
    for topic, message, every_s in ((99, b"x", 1.0), (0, b"x", 0.001), (0, b"\0a call", 1.0)):
        with pytest.raises(ProtocolError, match="invalid repeated message"):
            receiver.receive(0, Repeats().offer(0, topic, message, every_s))


def test_a_link_that_did_not_agree_to_repeats_neither_sends_nor_accepts_them() -> None:
    mux = Mux(MuxConfig(), dialled=True, now=0)
    assert not mux.repeat(0, 0, b"x", 1.0)
    with pytest.raises(ProtocolError, match="unexpected frame"):
        mux.receive(0, Frame(FrameKind.REPEAT, 0, 0, Repeats().offer(0, 0, b"x", 1.0)))


def measured(*, first: bool) -> KeepAlive:
    time = KeepAlive(MuxConfig(idle_s=RELAYED_IDLE_S), 0, pings_first=first)
    for now in range(3):
        time.receive_pong(now, time.tick(now))
        time.last_heard = now
    return time


@pytest.mark.parametrize("first", [True, False])
def test_an_idle_metered_link_counts_as_answering_until_a_ping_is_overdue(first: bool) -> None:
    time = measured(first=first)
    ping_at = time.next_deadline()
    assert ping_at >= time.last_heard + RELAYED_IDLE_S
    assert time.tick(ping_at) and time.silent_s(ping_at) < UNRESPONSIVE_S < time.silent_s(time.overdue_at())
    assert time.is_dead(time.last_heard + REPLAYED_S_MAX)


def test_a_send_into_silence_brings_the_ping_forward_but_a_reply_does_not() -> None:
    time = measured(first=True)
    assert not time.note_send(time.last_heard + 0.1)
    assert (time.note_send(10), time.note_send(10.2), time.next_deadline()) == (True, False, 11)
    assert time.tick(11) and not time.is_dead(15) and time.is_dead(16)
