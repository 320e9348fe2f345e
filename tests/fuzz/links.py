"""What comes before any message, for the fuzzer: the frames of a link up to its mux, the calls of a line, an invite."""

from __future__ import annotations

import base64
import random
from contextlib import suppress
from dataclasses import replace

from mesh.errors import InviteRefused, ProtocolError
from mesh.link.bulk_conn import read_call
from mesh.link.framing import END, MORE, PAYLOAD_BYTES_MAX, Frame, FrameDecoder, FrameKind, encode_frame
from mesh.link.mux import Mux
from mesh.link.mux_events import UNRESPONSIVE_S, MuxConfig, MuxEvent, OneWayReceived, ResetReason, StreamData
from mesh.link.priorities import Priority
from mesh.link.unary import parse_message
from mesh.names import MeshId
from mesh.security import invite
from mesh.security.invite import InvitePin, InviteToken, decode_token, encode_token

CONFIG = MuxConfig(
    initial_window_bytes=16,
    stream_window_bytes=64,
    window_growth_bytes=64,
    priority_window_bytes=40,
    streams_max=3,
    oneways_max=2,
    urgent_frames_max=3,
)
"""So small that a few frames meet each bound."""

METERED = replace(CONFIG, may_repeat=True, idle_s=30.0)
"""For a link whose first frame is a REPEAT."""

DIALLED, RETIRED, DEAF, SLOW = 1, 2, 4, 8
LONG = bytes(PAYLOAD_BYTES_MAX + 1)
ENDLESS = (Frame(FrameKind.NOTICE, MORE, 0, LONG[1:]),) * 70
"""More than any message may be, and than any input is: a word stands for it."""


def frames(raw: bytes) -> None:
    """What a peer sends to a mux, behind a byte that says how their link stands. What the mux answers is frames."""
    how = raw[0] if raw else 0
    decoder, arrived = FrameDecoder(), list[Frame]()
    with suppress(ProtocolError):
        for piece in (raw[1:4], raw[4:]):
            arrived += decoder.feed(piece)
    if not arrived:
        return
    config = METERED if arrived[0].kind == FrameKind.REPEAT else CONFIG
    mux, sent, now = Mux(config, dialled=bool(how & DIALLED), now=0.0), b"", 0.0
    ended = {ours := mux.open_stream(Priority.CONTROL, b"ours")}
    mux.send(ours, bytes(30), end=True)
    if how & RETIRED:
        mux.drain()
    with suppress(ProtocolError):
        for frame in arrived:
            if not how & DEAF and mux.has_frames():
                sent += mux.take_frames(100)
            for each in ENDLESS if frame.payload == b"endless" else (frame,):
                mux.receive(now, each)
            for event in mux.take_events():
                _act_on(mux, event, ended)
            for _ in range(how >> 4 if how & SLOW else 0):
                mux.tick(now := now + (3.0 if how & DEAF else 0.5))
                _repeat_heartbeats(mux, now, frame.payload)
            assert mux.keepalive.overdue_at() >= mux.keepalive.last_heard + UNRESPONSIVE_S
    assert mux.statistics().streams <= CONFIG.streams_max + 1
    peer = FrameDecoder()
    list(peer.feed(sent + mux.take_frames(1 << 20)))
    assert not peer.remainder()


def _repeat_heartbeats(mux: Mux, now: float, message: bytes) -> None:
    """Offer a message now and then, so that it is also withdrawn, and replay the peer's."""
    if now % 2 == 0 and mux.repeat(now, 1, b"\1" + message, 0.1) and mux.repeats is not None:
        mux.keepalive.note_send(now)
    mux.tick_repeats(now)
    assert mux.keepalive.silent_s(now) <= now - mux.keepalive.last_heard


def _act_on(mux: Mux, event: MuxEvent, ended: set[int]) -> None:
    """As the users of a link do; the first byte of what came says which of them."""
    if isinstance(event, OneWayReceived):
        if event.payload[0] == 0:
            parse_message(event.priority, event.payload, 0.0)
        mux.send_oneway(event.priority, LONG if event.payload == b"long" else event.payload)
    elif isinstance(event, StreamData):
        number, wish = event.stream, event.payload[:1]
        if wish == b"s":
            mux.minimize_buffering(number)
        if wish != b"u":
            mux.consumed(number, len(event.payload))
        if wish == b"r":
            mux.reset(number, ResetReason.FAILED)
        elif wish == b"f":
            mux.finish(number)
        elif number not in ended:
            mux.send(number, LONG if wish == b"l" else event.payload * 2, more=event.more, end=event.end)
            mux.watch_writable(number)
        if wish == b"f" or event.end:
            ended.add(number)


def _open(stream: int) -> bytes:
    return encode_frame(FrameKind.OPEN, b"header", stream=stream, flags=Priority.CONTROL)


def _data(payload: bytes, stream: int = 1, flags: int = 0) -> bytes:
    return encode_frame(FrameKind.DATA, payload, stream=stream, flags=flags | Priority.CONTROL)


def _window(stream: int, credit: int) -> bytes:
    return encode_frame(FrameKind.WINDOW, credit.to_bytes(4, "big"), stream=stream, flags=Priority.CONTROL)


def _notice(payload: bytes, flags: int = 0) -> bytes:
    return encode_frame(FrameKind.NOTICE, payload, flags=flags | Priority.CONTROL)


def _repeat(message: bytes, every_ms: int = 100) -> bytes:
    return encode_frame(FrameKind.REPEAT, bytes(4) + every_ms.to_bytes(2, "big") + message)


FRAMES = (
    *(_repeat(b"beat"), _repeat(b""), _repeat(b"beat", 1)),
    *(_open(stream) for stream in (1, 2, 3, 5, 7)),
    *(_data(payload) for payload in (b"echo" * 4, b"spare" * 3, b"unread" * 2, b"reset", b"finish", b"long")),
    *(_data(b"echo", stream, flags) for stream in (1, 2, 3) for flags in (MORE, END)),
    *(_window(stream, 16) for stream in (0, 1, 2)),
    *(encode_frame(FrameKind.RESET, b"\1", stream=stream) for stream in (1, 2)),
    *map(_notice, (b"long", b"\0\1\0\0\0\7\0\0\3\xe8\4echorequest", b"\0\2\0\0\0\7\0answer", b"\0\3\0\0\0\7")),
    _notice(b"notice", MORE),
    *(encode_frame(kind, (1).to_bytes(8, "big")) for kind in (FrameKind.PING, FrameKind.PONG, FrameKind.HELLO)),
    encode_frame(FrameKind.GOAWAY),
)
LINKS = (
    *(bytes((how,)) + _open(1) + _data(b"echo") for how in (0, DIALLED, RETIRED, DEAF, SLOW + 0x50, SLOW + 0xF0)),
    bytes((DEAF + SLOW + 0x10,)) + _notice(b"notice") * 3,
    b"\0" + _notice(b"endless"),
    *(bytes((how + SLOW + 0xF0,)) + _repeat(b"beat") * 2 + _repeat(b"") for how in (0, RETIRED, DEAF)),
)


def with_other_frames(raw: bytes, rng: random.Random) -> bytes:
    """Whole frames come and go: most changes of bytes end a link at the next header."""
    found = []
    with suppress(ProtocolError):
        for kind, flags, stream, payload in FrameDecoder().feed(raw[1:]):
            found.append(encode_frame(kind, payload, stream=stream, flags=flags))
    for _ in range(rng.randint(1, 3)):
        at = rng.randint(0, len(found))
        found[at : at + rng.randint(0, 1)] = [rng.choice(FRAMES)]
    return raw[:1] + b"".join(found)


def line_calls(raw: bytes) -> None:
    try:
        _, _, request = read_call(memoryview(raw))
    except ProtocolError:
        return
    assert len(request) < len(raw)


def tokens(raw: bytes) -> InviteToken | None:
    """A token's text; or, if it begins as no text does, its body, which gets the right length and checksum here."""
    if raw[:1] > b"\x7f":
        framed = len(raw).to_bytes(2, "big") + raw
        raw = b"fc1_" + base64.urlsafe_b64encode(framed + invite._checksum(framed)).rstrip(b"=")
    try:
        token = decode_token(raw.decode("utf-8", "replace"))
    except InviteRefused:
        return None
    assert decode_token(encode_token(token)) == token
    return token


TOKEN = InviteToken(
    MeshId("a" * 26), "0123456789abcdef", bytes(16), (InvitePin(bytes(32), bytes(32), ("198.51.100.7:6700",)),)
)
WITH_GATEWAY = invite._TOKEN.encode(replace(TOKEN, gateways=("wss://a.example",)))
TOKENS = (encode_token(TOKEN).encode(), invite._TOKEN.encode(TOKEN), WITH_GATEWAY, WITH_GATEWAY[:-1] + b"/")
