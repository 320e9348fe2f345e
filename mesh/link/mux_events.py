"""The configuration, events and reason codes of the stream multiplexer."""

from __future__ import annotations

from enum import Enum, IntEnum
from typing import NamedTuple

from mesh.dataclass import dataclass
from mesh.errors import ExhaustedError
from mesh.link.priorities import Priority

MESSAGE_BYTES_MAX = 1024 * 1024 + 1024
"""The maximum size of a message: 1 MiB of content plus its envelope."""


class ResetReason(IntEnum):
    """The reason for aborting a stream, as sent in a RESET frame."""

    CANCELLED = 1  # the side that reset it no longer wants it
    LIMIT = 2  # too many streams, or a message over its limit
    FAILED = 3  # a tunnel's handler failed
    PROTOCOL = 4  # the other side broke the protocol on this stream


class LinkEnd(Enum):
    """Why the mux wants the link closed."""

    SILENT = "silent"  # nothing arrived for too long
    FLOODED = "flooded"  # the peer triggers control frames and does not read them
    DRAINED = "drained"  # both sides sent GOAWAY and the last stream has ended


@dataclass(frozen=True, slots=True)
class MuxConfig:
    """The size limits and timeouts of a link. docs/design/mesh.md explains why some are large.

    The windows and the stream limit are part of the protocol, and must be equal at both ends.
    """

    initial_window_bytes: int = 32 * 1024  # a stream's initial window, which bounds the memory of an unread stream
    stream_window_bytes: int = 256 * 1024  # the limit to which a window grows while read, for high-latency paths
    window_growth_bytes: int = 16 * 1024 * 1024  # the total window growth of all streams of one priority
    priority_window_bytes: int = 48 * 1024 * 1024  # per priority; large enough that slow readers block no other stream
    streams_max: int = 1280  # opened by one side: its own calls, plus large responses to as many of the peer's
    oneways_max: int = 1024  # one-way messages queued per priority
    oneway_bytes_max: int = 8 * 1024 * 1024  # their total size per priority
    urgent_frames_max: int = 4096  # queued control frames; an overflow means that the peer is not reading
    keepalive_s: float = 1.75  # the silence before a ping, which is sent at the next whole second
    measure_every_s: float = 10.0  # round trips are measured at least this often, busy or not
    silence_s: float = 6.0  # the silence after which the link is dead: about three keepalive intervals
    stall_s: float = 1.0  # a timer this late means that this node stalled, so the silence is discounted
    idle_s: float = 0.0  # on a metered link, replaces `keepalive_s` while this node has nothing to send
    may_repeat: bool = False  # both ends are trusted and know REPEAT frames


UNRESPONSIVE_S = 3.0
"""A peer that has been silent for longer than this has failed to answer a keepalive ping."""


@dataclass(frozen=True, slots=True)
class StreamOpened:
    stream: int
    priority: Priority
    header: bytes


class StreamData(NamedTuple):
    """A frame of data has arrived. This event is a tuple because tuples are cheap to create."""

    stream: int
    payload: bytes
    more: bool  # the message continues in the next frame
    end: bool  # the peer sends nothing further on this stream


@dataclass(frozen=True, slots=True)
class StreamReset:
    stream: int
    reason: int  # a ResetReason, or an unknown value from a newer version


@dataclass(frozen=True, slots=True)
class StreamWritable:
    """The stream's send queue has emptied."""

    stream: int


class OneWayReceived(NamedTuple):
    """A one-way message has arrived. This event is a tuple because tuples are cheap to create."""

    priority: Priority
    payload: bytes


@dataclass(frozen=True, slots=True)
class GoawayReceived:
    """The peer has sent GOAWAY, and opens no more streams on this link."""


@dataclass(frozen=True, slots=True)
class CloseWanted:
    reason: LinkEnd


MuxEvent = StreamOpened | StreamData | StreamReset | StreamWritable | OneWayReceived | GoawayReceived | CloseWanted


@dataclass(frozen=True, slots=True)
class MuxStatistics:
    streams: int
    queued_bytes: int
    rtt_s: float  # the minimum of recent samples; inf before the first one
    draining: bool


def too_many_calls(limit: int) -> ExhaustedError:
    """Build the error for a call that exceeds the link's concurrency limit."""
    return ExhaustedError(
        "too many concurrent requests on one connection", why=f"the limit is {limit}", code="limit.calls"
    )
