"""Refusals are summed over all who refuse, and told once a minute, however many there are."""

from __future__ import annotations

from pathlib import Path
from typing import get_args

import pytest
import trio

from daemon.documents.status import RefusalKind
from daemon.local.refusals import SETTLING_S, TELL_EVERY_S, WHAT, Refusals
from mesh.errors import ExhaustedError, RefusedError, UsageError
from mesh.http.server import HttpStatistics
from mesh.link.frame_rate import BURST_MAX
from mesh.link.framing import HEADER_BYTES, FrameKind, encode_frame
from mesh.link.priorities import Priority
from mesh.transports.tcp import dial_tcp
from tests.unit.mesh.test_bulk_connections import linked, until


@pytest.mark.autojump
async def test_a_flood_is_one_event_a_minute_and_every_attempt_is_counted() -> None:
    told: list[tuple[str, str]] = []
    refusals = Refusals(lambda kind, text: told.append((kind, text.partition(":")[0])))
    elsewhere = 2
    refusals.ask(lambda: {"replay": elsewhere})
    refusals.add("origin")
    refusals.tell()
    assert told == [("refused.origin", "refused once"), ("refused.replay", "refused 2 times")]
    for _ in range(1000):
        refusals.add("origin")
        refusals.tell()
    assert len(told) == 2
    await trio.sleep(TELL_EVERY_S)
    refusals.tell()
    assert told[2:] == [("refused.origin", "refused 1000 times")]
    elsewhere = 3
    assert {kind: count for kind, count in refusals.counts().items() if count} == {"origin": 1001, "replay": 3}


@pytest.mark.autojump
async def test_whom_others_do_not_know_yet_is_no_alarm() -> None:
    told: list[str] = []
    refusals = Refusals(lambda kind, text: told.append(kind))
    refusals.add("stranger")
    refusals.newcomer()
    refusals.add("statement")
    refusals.add("replay")
    refusals.tell()
    await trio.sleep(SETTLING_S)
    refusals.tell()
    assert told == ["refused.replay"]
    refusals.add("stranger")
    refusals.tell()
    assert told == ["refused.replay", "refused.stranger"]


def test_a_mistake_is_no_attack() -> None:
    refusals = Refusals(lambda kind, text: None)
    refusals.add_error(UsageError("the field 'uses' is missing"))
    refusals.add_error(RefusedError("the last trusted member stays", code="member.last"))
    assert not any(refusals.counts().values())
    refusals.add_error(RefusedError("no token", code="token"))
    assert refusals.counts()["token"] == 1


def test_every_kind_has_its_words() -> None:
    assert tuple(WHAT) == get_args(RefusalKind)


async def test_limits_are_counted_by_their_codes_and_each_is_named_once_a_minute() -> None:
    told: list[str] = []
    refusals = Refusals(lambda kind, text: told.append(f"{kind}: {text}"))
    by_code = (("http.malformed", 1), ("limit.connections", 5), ("limit.head-time", 1))
    figures = HttpStatistics(
        0, 20, rejected=5, requests=9, refused=by_code, throttled=7, timed_out=3, disconnected=0, failed=0
    )
    refusals.ask_http(lambda: figures)
    for _ in range(2):
        refusals.add_error(ExhaustedError("it follows too much", code="limit.streams"))
        refusals.tell()
    assert refusals.limits_hit() == {
        "limit.connections": 5,
        "limit.head-time": 3,
        "limit.slow-lane": 7,
        "limit.streams": 2,
    }
    assert {kind: count for kind, count in refusals.counts().items() if count} == {"http": 9, "streams": 2}
    assert told[2:] == [
        "limit.hit: limit.connections was hit 5 times: open HTTP connections",
        "limit.hit: limit.head-time was hit 3 times: time to send a request's headers",
        "limit.hit: limit.streams was hit once: open streams of one token or share link",
    ]


@pytest.mark.parametrize(
    ("sent", "hit"),
    [(b"\xff" * HEADER_BYTES, {"limit.frame": 1}), (encode_frame(FrameKind.NOTICE, b"\0\xff"), {})],
    ids=["a length bomb", "a question that is none"],
)
async def test_a_bad_frame_on_a_live_link_is_counted_and_told(tmp_path: Path, sent: bytes, hit: dict[str, int]) -> None:
    told: list[str] = []
    refusals = Refusals(lambda kind, text: told.append(kind))
    async with linked(tmp_path) as (first, second):
        refusals.ask_links(second.peers, second.server)
        link = first.peers.link_to(second.id)
        assert link is not None
        link.mux._urgent.append(sent)
        link.wake()
        await until(lambda: refusals.counts()["frame"] == 1)
        refusals.tell()
        assert (told[0], refusals.limits_hit(), second.peers.linked()) == ("refused.frame", hit, frozenset())


async def test_a_call_too_many_is_counted_also_when_its_link_is_over(tmp_path: Path) -> None:
    refusals = Refusals(lambda kind, text: None)
    async with linked(tmp_path) as (first, second):
        refusals.ask_links(first.peers, first.server)
        link = first.peers.link_to(second.id)
        assert link is not None
        with pytest.raises(ExhaustedError, match="too many concurrent requests"):
            while True:
                link.open_stream(Priority.BULK, b"x")
        assert refusals.limits_hit() == {"limit.calls": 1}
        link.close("enough")
        await until(lambda: not first.peers.statistics().links)
        assert refusals.limits_hit() == {"limit.calls": 1}


async def test_who_speaks_no_tls_to_the_mesh_port_is_a_stranger(tmp_path: Path) -> None:
    refusals = Refusals(lambda kind, text: None)
    async with linked(tmp_path) as (node, _):
        refusals.ask_links(node.peers, node.server)
        stream = await dial_tcp(node.address)
        await stream.send_all(b"GET / HTTP/1.1\r\n\r\n")
        await until(lambda: refusals.counts()["stranger"] == 1)
        await stream.aclose()


@pytest.mark.parametrize("trusted", [False, True])
async def test_a_flood_of_empty_frames_costs_a_guest_its_link(tmp_path: Path, trusted: bool) -> None:
    refusals = Refusals(lambda kind, text: None)
    async with linked(tmp_path, first_is_trusted=trusted) as (first, second):
        refusals.ask_links(second.peers, second.server)
        link = first.peers.link_to(second.id)
        assert link is not None
        # By the link's own writer, which may have something to say at this moment, too.
        link.mux._urgent.append(encode_frame(FrameKind.PONG, bytes(8)) * 20 * BURST_MAX)
        assert await link.ping(20.0) == trusted
        await until(lambda: refusals.limits_hit() == ({} if trusted else {"limit.frame-rate": 1}))
