"""The choice of path to one peer, in simulated time."""

from __future__ import annotations

import random
from itertools import pairwise
from math import inf

import pytest

from mesh.errors import RefusedError, UnreachableError
from mesh.peers.backoff import BACKOFF_S_MAX
from mesh.peers.direct_paths import is_private, path_to, why_skipped
from mesh.peers.path_finder import (
    RECONNECT_S_MAX,
    STABLE_S,
    UPGRADE_S,
    UPGRADE_S_MAX,
    WEBRTC,
    WEBRTC_DELAY_S,
    WEBRTC_RETRY_S_MAX,
    LinkFacts,
    PathFinder,
)
from mesh.peers.path_race import AWAITED_S, HEAD_START_S, RETRY_S, Path
from mesh.transports.kinds import Transport

TCP, OTHER_TCP, URL = path_to("192.168.1.10:6700"), path_to("192.168.1.11:6700"), path_to("wss://example.org")
RELAY, UNTRUSTED_RELAY = Path(Transport.RELAY, "trusted"), Path(Transport.RELAY, "hosted", untrusted=True)
HOUR_S = 3600.0


class Run:
    """A finder with a clock. Attempts at the paths in `refusing` fail at once; all others hang."""

    def __init__(self, *direct: Path, relays: tuple[Path, ...] = (), refusing: tuple[Path, ...] = ()) -> None:
        self.finder = PathFinder(random.Random(1), lambda: relays)
        self.finder.set_direct(direct)
        self.refusing = refusing
        self.now = 0.0
        self.started: list[tuple[float, Path]] = []
        self.cancelled: list[Path] = []
        self.failed_at: list[float] = []

    def until(self, end: float) -> None:
        while True:
            steps = self.finder.step(self.now)
            self.started += [(self.now, path) for path in steps.start]
            self.cancelled += steps.cancel
            self.failed_at += [self.now] * steps.search_failed
            refused = [path for path in steps.start if path in self.refusing]
            for path in refused:
                self.finder.finished(self.now, path, UnreachableError(f"{path.target} refused"))
            due = self.now if refused else self.finder.next_deadline(self.now)
            assert refused or due > self.now, "the driver would spin"
            self.now = min(due, end)
            if due > end:
                return

    def link(self, transport: Transport, *, dialled: bool = True, webrtc: bool = False, boot: bytes = b"") -> None:
        self.finder.link_opened(self.now, LinkFacts(transport, dialled, self.now, boot, webrtc))

    def times(self, path: Path) -> list[float]:
        return [at for at, started in self.started if started == path]


def test_paths_start_in_order_of_preference_and_a_black_hole_costs_only_its_head_start():
    run = Run(URL, TCP, relays=(UNTRUSTED_RELAY, RELAY))
    run.finder.search(0.0)
    run.until(3.0)
    assert [path for _, path in run.started] == [TCP, URL, RELAY, UNTRUSTED_RELAY]
    assert run.times(URL) == [HEAD_START_S]


def test_a_path_that_fails_lets_the_next_start_at_once():
    run = Run(TCP, URL, relays=(RELAY,), refusing=(TCP, URL))
    run.finder.search(0.0)
    run.until(0.0)
    assert run.started == [(0.0, TCP), (0.0, URL), (0.0, RELAY)]


def test_a_path_that_has_connected_gets_time_for_its_handshake():
    run = Run(TCP, relays=(RELAY,))
    run.finder.search(0.0)
    run.until(0.2)
    run.finder.connected(0.2, TCP)
    run.until(2 * HEAD_START_S)
    assert not run.times(RELAY)


def test_each_useless_relay_lets_one_more_be_asked_at_once():
    relays = tuple(Path(Transport.RELAY, str(number)) for number in range(6))
    run = Run(relays=(*relays, UNTRUSTED_RELAY), refusing=relays[:2])
    run.finder.search(0.0)
    run.until(0.0)
    assert [path for _, path in run.started] == list(relays[:5])


def test_a_link_cancels_worse_attempts_and_leaves_better_ones_running():
    run = Run(TCP, URL, relays=(RELAY,))
    run.finder.search(0.0)
    run.until(2.0)
    assert run.finder.may_handshake(URL)
    run.finder.finished(run.now, URL, None)
    run.link(Transport.WEBSOCKET)
    run.until(3.0)
    assert run.cancelled == [RELAY] and run.finder.may_handshake(TCP) and not run.failed_at


def test_only_one_attempt_per_transport_sends_its_hello_and_that_one_is_not_cancelled():
    run = Run(TCP, OTHER_TCP)
    run.finder.search(0.0)
    run.until(1.0)
    assert run.finder.may_handshake(OTHER_TCP) and not run.finder.may_handshake(TCP)
    run.link(Transport.TCP, dialled=False)
    run.until(2.0)
    assert run.cancelled == [TCP]


def test_a_relay_is_asked_again_while_a_black_hole_keeps_the_search_open():
    run = Run(TCP, relays=(RELAY,), refusing=(RELAY,))
    run.finder.search(0.0)
    run.until(4.0)
    assert run.times(RELAY) == [HEAD_START_S, HEAD_START_S + RETRY_S]


def test_addresses_and_relays_that_appear_during_a_search_join_it():
    run = Run(TCP)
    run.finder.search(0.0)
    run.until(1.0)
    run.finder.set_direct((OTHER_TCP,))
    run.finder.relay_appeared(RELAY)
    run.until(2.0)
    assert run.cancelled == [TCP] and run.times(OTHER_TCP) == [1.0] and run.times(RELAY)


def test_callers_stop_waiting_for_an_edge_that_holds_the_request_and_the_attempt_goes_on():
    run = Run(TCP, URL, refusing=(TCP,))
    run.finder.search(0.0)
    run.until(100.0)
    assert run.failed_at == [AWAITED_S] and not run.cancelled
    assert str(run.finder.last_error) == "wss://example.org has not responded yet"
    assert run.finder.may_handshake(URL)


def test_the_peers_own_refusal_ends_the_search():
    run = Run(TCP, relays=(RELAY, UNTRUSTED_RELAY))
    run.finder.search(0.0)
    run.until(HEAD_START_S)
    refusal = RefusedError("the peer rejected this node")
    run.finder.finished(run.now, RELAY, refusal, is_final=True)
    run.until(HOUR_S)
    assert run.finder.last_error is refusal and run.cancelled == [TCP] and not run.times(UNTRUSTED_RELAY)


def test_a_failed_search_backs_off_until_there_is_news_of_the_peer():
    run = Run(TCP, refusing=(TCP, OTHER_TCP))
    for news in (lambda: run.finder.set_direct((OTHER_TCP,)), lambda: run.finder.seen(0.0)):
        assert run.finder.search(0.0)
        run.until(0.0)
        assert not run.finder.search(0.01)
        news()
    assert run.finder.search(0.01)


def test_a_probe_for_another_node_asks_no_relay_and_does_not_hold_up_callers():
    run = Run(TCP, relays=(RELAY,), refusing=(TCP,))
    for _ in range(3):
        run.finder.probe(0.0)
        run.until(0.0)
    assert run.started == [(0.0, TCP)] and run.finder.search(0.0)


def test_a_tcp_link_needs_no_timer():
    run = Run(TCP, URL)
    run.finder.is_persistent = True
    run.link(Transport.TCP)
    run.until(0.0)
    assert not run.started and run.finder.next_deadline(0.0) == inf


def test_a_gateway_is_dialled_without_a_caller_and_less_often_the_longer_it_is_down():
    run = Run(URL, refusing=(URL,))
    run.finder.is_persistent = True
    run.until(HOUR_S)
    pauses = [(at, later - at) for at, later in pairwise(run.times(URL))]
    assert max(pause for at, pause in pauses if at < 60) <= BACKOFF_S_MAX
    assert pauses[-1][1] == pytest.approx(RECONNECT_S_MAX)


def test_a_gateway_that_is_away_for_five_seconds_is_dialled_again_within_ten():
    for seed in range(500):
        run = Run(URL, refusing=(URL,))
        run.finder._rng.seed(seed)
        run.finder.is_persistent = True
        run.until(10.0)
        assert run.times(URL)[-1] >= 5.0, seed


def test_the_end_that_accepts_a_relayed_link_dials_back_at_once():
    run = Run(TCP, relays=(RELAY,))
    run.link(Transport.RELAY, dialled=False)
    run.until(1.0)
    assert run.started == [(0.0, TCP)]


def test_a_pair_that_stays_relayed_becomes_quiet_even_if_datagrams_arrive():
    run = Run(TCP, refusing=(TCP, WEBRTC))
    run.link(Transport.RELAY, webrtc=True)
    for second in range(2 * int(HOUR_S)):
        run.finder.seen(run.now)
        run.until(second + 1)
    assert run.times(WEBRTC)[0] == WEBRTC_DELAY_S
    late = [path for at, path in run.started if at > HOUR_S]
    assert 0 < late.count(TCP) <= 3 * HOUR_S / UPGRADE_S_MAX
    assert HOUR_S / WEBRTC_RETRY_S_MAX <= late.count(WEBRTC) <= 2 * HOUR_S / WEBRTC_RETRY_S_MAX


def test_the_back_off_of_webrtc_outlives_the_relayed_link_but_not_a_restart_of_the_peer():
    run = Run(refusing=(WEBRTC,))
    run.link(Transport.RELAY, webrtc=True)
    run.until(HOUR_S)

    while run.times(WEBRTC)[-1] != run.now:
        run.until(run.finder.next_deadline(run.now))
    attempts = len(run.times(WEBRTC))
    for boot, more in ((b"", 0), (b"restarted", 1)):
        run.finder.link_closed(run.now, "the edge closed it")
        run.link(Transport.RELAY, webrtc=True, boot=boot)
        run.until(run.now + WEBRTC_DELAY_S)
        assert len(run.times(WEBRTC)) == attempts + more


def test_a_better_path_that_keeps_failing_is_tried_less_often_until_it_holds():
    run = Run(TCP, refusing=(TCP,))

    def pause_after(lived_s: float) -> float:
        run.link(Transport.TCP)
        run.until(run.now + lived_s)
        run.link(Transport.RELAY, dialled=False)
        return run.finder.next_deadline(run.now) - run.now

    pauses = [pause_after(4.0) for _ in range(6)]
    assert pauses[0] >= UPGRADE_S / 2 and pauses[-1] >= UPGRADE_S_MAX / 2
    assert pause_after(STABLE_S + 1) == 0


def test_a_silent_link_is_replaced_by_any_path_unless_it_answers_first():
    run = Run(TCP, relays=(RELAY,))
    run.link(Transport.TCP)
    run.finder.search(0.0)
    run.until(1.0)
    assert run.times(RELAY)
    run.finder.link_recovered()
    assert not run.finder.may_handshake(RELAY)
    run.until(HOUR_S)
    assert run.cancelled == [TCP, RELAY] and not run.failed_at


@pytest.mark.parametrize(
    "address",
    [
        *("127.0.0.1:1", "10.1.2.3:1", "192.168.1.10:1", "100.64.0.1:1", "169.254.1.1:1", "0.0.0.0:1"),
        *("[::1]:1", "[fd00::1]:1", "[::ffff:10.0.0.1]:1", "localhost:1", "NAS.local.:1", "ws://172.16.0.1"),
    ],
)
def test_a_hosted_node_skips_private_addresses(address):
    assert "private" in why_skipped(address, (), dial_private=False)
    assert not why_skipped(address, (), dial_private=True)


@pytest.mark.parametrize("address", ["11.77.1.2:6700", "wss://example.org", "[2600::1]:1", "not an address"])
def test_other_addresses_are_not_private(address):
    assert not is_private(address)
