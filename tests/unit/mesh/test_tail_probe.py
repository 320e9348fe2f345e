"""When a link sends a probe behind its last frame."""

from __future__ import annotations

import pytest

from mesh.link.tail_probe import BUSY_S, LOSSY_S, WAIT_S_MIN, TailProbe
from mesh.machine import NO_DEADLINE
from mesh.transports.stream import Losses


def after(losses: Losses, *sent_at: float) -> TailProbe:
    probe = TailProbe()
    probe.observe(0.0, losses)
    for now in sent_at:
        probe.sent(now)
    return probe


@pytest.mark.parametrize(("rtt_s", "wait_s"), [(0.0001, WAIT_S_MIN), (0.08, 0.04)])
def test_one_probe_follows_the_last_frame_of_a_burst(rtt_s: float, wait_s: float) -> None:
    probe = after(Losses(1, rtt_s), 0.9998, 0.9999, 1.0)
    assert probe.next_deadline() == 1.0 + wait_s
    assert [probe.tick(now) for now in (1.0, 1.0 + wait_s, 2.0)] == [False, True, False]


def test_a_link_without_losses_and_one_at_rest_send_none() -> None:
    assert after(Losses(), 1.0, 1.001).next_deadline() == NO_DEADLINE
    assert after(Losses(1), 1.0, 1.0 + 1.5 * BUSY_S).next_deadline() == NO_DEADLINE


def test_losses_are_forgotten_until_there_is_another() -> None:
    probe = after(Losses(1))
    probe.observe(LOSSY_S, Losses(1))
    assert not probe.is_lossy
    probe.observe(LOSSY_S + 1, Losses(2))
    assert probe.is_lossy


@pytest.mark.parametrize(("lost", "is_lossy"), [((1, 0), False), ((2, 1), True), ((1, 2, 1), True), ((-5, -4), True)])
def test_a_packet_that_has_arrived_after_all_was_no_loss(lost: tuple[int, ...], is_lossy: bool) -> None:
    probe = TailProbe()
    for now, count in enumerate(lost):
        probe.observe(now, Losses(count))
    assert probe.is_lossy == is_lossy
