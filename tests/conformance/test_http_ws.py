"""The HTTP/1.1 and WebSocket cases of shared/data/http-ws at each of the `http_targets`: whole, byte by byte, and whole
on a connection that has had an answer before.

Format: SOURCES.md beside the data. A case of level MUST (or of our own policy) that fails is a bug; what is SHOULD or
MAY is held to as well, for the data allows every answer that the RFC allows.
"""

from __future__ import annotations

import base64
import hashlib
import json
import shutil
import tempfile
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trio

from daemon.config.home import Home
from mesh.http.http1 import ResponseReader
from mesh.http.limits import HttpLimits
from mesh.http.messages import PeerGone, ResponseHead, Signal
from tests.acceptance.test_authorization import ask
from tests.conformance.forwarded import whole_requests
from tests.conformance.http_targets import BUCKET, Door, transmit
from tests.e2e.cluster import cluster
from tests.tiers import missing_data

DATA = Path(__file__).resolve().parents[3] / "shared" / "data" / "http-ws"
if not DATA.is_dir():
    missing_data(f"conformance http-ws: no cases at {DATA}")

READER_LIMITS = HttpLimits()


def doors_for(case: dict[str, Any]) -> tuple[str, ...]:
    """What is to be refused needs no echo, and goes to the daemon itself. That refuses any handshake of a stranger."""
    if case["expect"] not in ("reject", "close"):
        return "relay", "https", "server", "tls"
    return "relay", "https", *(["server"] if case.get("kind") == "handshake" else []), "tls", "daemon"


def marks_for(door: str) -> list[pytest.MarkDecorator]:
    return [pytest.mark.deadline(60), *([pytest.mark.slow] if door == "daemon" else [])]


def cases(name: str, *, kind: str | None = None) -> Any:
    with (DATA / name).open() as file:
        found = [
            pytest.param(case, door, way, id=f"{case['id']}-{door}-{way}", marks=marks_for(door))
            for case in map(json.loads, file)
            if case.get("kind") == kind
            for door in doors_for(case)
            for way in ("whole", "bytewise", "warm")
        ]
    return pytest.mark.parametrize(("case", "door", "way"), found, indirect=["door"])


@dataclass(slots=True)
class Answer:
    head: ResponseHead
    length: int | None
    digest: str | None


@dataclass(slots=True)
class Told:
    """What came back: the answers, and whether the connection was closed after them."""

    answers: list[Answer]
    closed: bool


@pytest.fixture(scope="module")
def daemon() -> Iterator[Door]:
    folder = Path(tempfile.mkdtemp(prefix="fc-", dir="/tmp"))
    with cluster(folder) as made:
        node = made.add()
        token = node.client.post("/v1/tokens", {"name": "cases", "scopes": ["data"], "life_ms": 86_400_000})["token"]
        assert ask(node, "PUT", BUCKET, token=token).status == 200
        yield Door("daemon", int(node.addresses["http"].rpartition(":")[2]), token)
        assert "Traceback" not in Home(node.home).daemon_log.read_text()
    shutil.rmtree(folder, ignore_errors=True)


@pytest.fixture
def door(request: pytest.FixtureRequest) -> Door:
    found: Door = request.getfixturevalue("daemon") if request.param == "daemon" else Door(request.param)
    return found


def parts_of(case: dict[str, Any], kind: str, way: str, door: Door) -> list[bytes]:
    if f"{kind}_b64" in case:
        parts = [base64.b64decode(case[f"{kind}_b64"])]
    elif f"{kind}_zlib_b64" in case:
        parts = [zlib.decompress(base64.b64decode(case[f"{kind}_zlib_b64"]))]
    else:
        parts = [base64.b64decode(part) for part in case["parts_b64"]]
    parts[0] = door.addressed(parts[0])
    if way == "bytewise":
        whole = b"".join(parts)
        return [whole[at : at + 1] for at in range(len(whole))]
    return parts


async def collect(stream: trio.SocketStream, methods: list[str], count: int, *, to_the_end: bool) -> Told:
    """Read answers: as many as the case allows, or until the connection's end."""
    reader = ResponseReader(READER_LIMITS)
    answers: list[Answer] = []
    while to_the_end or len(answers) < count:
        method = methods[len(answers)] if len(answers) < len(methods) else "GET"
        try:
            head = await next_head(stream, reader, method)
        except PeerGone, trio.BrokenResourceError:
            return Told(answers, closed=True)
        if head is None:
            return Told(answers, closed=True)
        while (piece := reader.next_body()) is not Signal.END:
            if piece is Signal.NEED_DATA:
                reader.receive(await stream.receive_some(65536))
        length, digest = head.header(b"x-length"), head.header(b"x-digest")
        if head.status >= 200:
            answers.append(Answer(head, int(length) if length else None, digest.decode() if digest else None))
        if not head.keep_alive:
            to_the_end = True
    return Told(answers, closed=False)


async def next_head(stream: trio.SocketStream, reader: ResponseReader, method: str) -> ResponseHead | None:
    while True:
        head = reader.next_response(method)
        if isinstance(head, ResponseHead):
            return head
        if head is Signal.CLOSED:
            return None
        reader.receive(await stream.receive_some(65536))


def check_served(case: dict[str, Any], answers: list[Answer]) -> None:
    assert all(answer.head.status < 400 for answer in answers), [answer.head.status for answer in answers]
    for at, answer in enumerate(answers):
        if at < len(case.get("body_lengths", ())):
            assert answer.length == case["body_lengths"][at]
            assert answer.digest == case["bodies_sha256"][at]


async def is_open(stream: trio.SocketStream) -> bool:
    """Does the connection take another request?"""
    await transmit(stream, [b"GET /again HTTP/1.1\r\nHost: example.test\r\n\r\n"], trio.Event())
    told = await collect(stream, ["GET"], 1, to_the_end=False)
    return bool(told.answers)


@pytest.mark.nightly_except("-(server|daemon)-whole$", "-(relay|https)-warm$")
@cases("http1-cases.jsonl")
async def test_http1_case_is_answered_as_the_rfc_says(case: dict[str, Any], way: str, door: Door) -> None:
    expect = case["expect"]
    count = case["max_responses"]
    to_the_end = expect in ("reject", "close") or bool(case.get("close_after")) or "canary" in case
    sent = trio.Event()
    async with door.connected(way) as stream, trio.open_nursery() as nursery:
        parts = parts_of(case, "request", way, door)
        nursery.start_soon(lambda: transmit(stream, parts, sent, half_close=bool(case.get("half_close"))))
        told = await collect(stream, case.get("methods", []), count, to_the_end=to_the_end)
        served = [answer for answer in told.answers if answer.head.status < 400]
        assert len(told.answers) <= max(count, 1)
        if expect == "accept":
            assert len(served) == count
            check_served(case, told.answers)
            if case.get("close_after") is False:
                await sent.wait()
                assert await is_open(stream)
        elif expect in ("reject", "close"):
            assert not served and told.closed
        elif served:
            check_served(case, served)
        refused = [answer.head.status for answer in told.answers if answer.head.status >= 400]
        assert all(status in case.get("statuses", [400]) for status in refused), refused
        if "canary" in case:
            assert len(served) <= 1 and told.closed
        if door.is_ingress:
            reached = [target for said in door.forwarded for target in whole_requests(bytes(said))]
            assert len([target for target in reached if target not in (b"/warm", b"/again")]) == len(served), reached
        nursery.cancel_scope.cancel()  # last: a wait behind it would end the test, and pass it


@pytest.mark.nightly_except("-whole$")
@cases("websocket-cases.jsonl", kind="handshake")
async def test_websocket_handshake_is_answered_as_the_rfc_says(case: dict[str, Any], way: str, door: Door) -> None:
    async with door.connected(way) as stream:
        await transmit(stream, parts_of(case, "request", way, door), trio.Event())
        head = await next_head(stream, ResponseReader(READER_LIMITS), "GET")
        assert head is not None
        assert head.status in case["statuses"]
        if "accept_header" in case:
            assert head.header(b"sec-websocket-accept") == case["accept_header"].encode()
        for name in case.get("must_not", ()):
            assert head.header(name.encode()) is None
        if case.get("must_not_other_protocol"):
            assert head.header(b"sec-websocket-protocol") in (None, b"chat", b"superchat")


HANDSHAKE = (
    b"GET /ws HTTP/1.1\r\nHost: example.test\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)


@dataclass(slots=True)
class Frame:
    opcode: int
    payload: bytes


class Frames:
    """A plain reader of a server's frames: unmasked, no fragments (our server sends none)."""

    def __init__(self, stream: trio.SocketStream, first: bytes) -> None:
        self._stream = stream
        self._held = first

    async def next(self) -> Frame | None:
        """The next frame, None at the connection's end."""
        try:
            first, second = await self._take(2)
            assert first & 0x80 and not first & 0x70 and not second & 0x80
            length = second & 0x7F
            if length >= 126:
                length = int.from_bytes(await self._take(2 if length == 126 else 8), "big")
            return Frame(first & 0x0F, await self._take(length))
        except EOFError, trio.BrokenResourceError:
            return None

    async def _take(self, count: int) -> bytes:
        while len(self._held) < count:
            piece = await self._stream.receive_some(65536)
            if not piece:
                raise EOFError
            self._held += piece
        taken, self._held = self._held[:count], self._held[count:]
        return taken


async def expect_echo(frames: Frames, case: dict[str, Any]) -> None:
    """Echoes and pongs come, each kind in its order."""
    echoes = list(case.get("echo", ()))
    pongs = [base64.b64decode(pong) for pong in case.get("pongs_b64", ())]
    while echoes or pongs:
        frame = await frames.next()
        assert frame is not None, "the connection ended before everything was echoed"
        if frame.opcode == 10:
            assert frame.payload == pongs.pop(0)
            continue
        wanted = echoes.pop(0)
        assert frame.opcode == {"text": 1, "binary": 2}[wanted["op"]]
        assert (len(frame.payload), hashlib.sha256(frame.payload).hexdigest()) == (wanted["length"], wanted["sha256"])


async def close_codes(frames: Frames) -> tuple[list[int | None], bool]:
    """The codes of the close frames that come until the connection's end, and whether anything else came."""
    codes: list[int | None] = []
    other = False
    while (frame := await frames.next()) is not None:
        if frame.opcode == 8:
            codes.append(int.from_bytes(frame.payload[:2], "big") if frame.payload else None)
        else:
            other = True
    return codes, other


@pytest.mark.nightly_except("-whole$")
@cases("websocket-cases.jsonl", kind="frames")
async def test_websocket_frames_are_answered_as_the_rfc_says(case: dict[str, Any], way: str, door: Door) -> None:
    sent = trio.Event()
    async with door.connected(way) as stream, trio.open_nursery() as nursery:
        await stream.send_all(HANDSHAKE)
        reader = ResponseReader(READER_LIMITS)
        head = await next_head(stream, reader, "GET")
        assert head is not None and head.status == 101
        frames = Frames(stream, reader.take_rest())
        parts = parts_of(case, "frames", way, door)
        nursery.start_soon(lambda: transmit(stream, parts, sent, half_close=bool(case.get("half_close"))))
        if case["expect"] == "ok":
            await expect_echo(frames, case)
            if "then_send_b64" in case:
                await sent.wait()
                await transmit(stream, [base64.b64decode(case["then_send_b64"])], trio.Event())
        codes, other = await close_codes(frames)
        nursery.cancel_scope.cancel()
        if case["expect"] == "ok":
            assert not other, "something came after the close was due"
            assert len(codes) <= 1
            assert (codes[0] if codes else None) in case["close_codes"]
        else:
            assert all(code in case["close_codes"] for code in codes), codes
